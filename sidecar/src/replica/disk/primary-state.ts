import type { ReplicatedPath, Position } from "../../log/format/entry.ts";
import { saveCoveredManifests, type ManifestPositions } from "./database/covered-manifests.ts";
import { fileIdentity } from "./disk-file-set.ts";
import type { ReplicatedFile, FileSet } from "../../log/format/file-set.ts";
import { StateStore, type LocalState, identitiesIn } from "./local-state.ts";
import type { ReplicaDeps } from "./replica-deps.ts";
import type { FileStat } from "../../base/file-system.ts";

/** Whether the shipper knows that the file with this `stat` has the content of `file`. */
export type IsShipped = (path: ReplicatedPath, file: ReplicatedFile, stat: FileStat) => boolean;

/**
 * Saves a newer file set in the state of a primary, which `prepareForOpen` has written. The next
 * start then compares the disk with the log from there on, and reads only the entries after it.
 */
export class PrimaryState {
  readonly #replica: Pick<ReplicaDeps, "fs" | "layout" | "folders">;
  readonly #store: StateStore;
  #saved: LocalState | undefined;

  constructor(replica: Pick<ReplicaDeps, "fs" | "layout" | "folders">, store: StateStore) {
    this.#replica = replica;
    this.#store = store;
  }

  /**
   * Saves to `.metamaster/covered` that the log at `at` has all rows of the MANIFESTs up to these
   * positions. Throws the errors of the file system. Calls must not overlap.
   */
  saveCovered(at: Position & { claim: Position }, manifests: ManifestPositions): Promise<void> {
    return saveCoveredManifests(this.#replica, at, manifests);
  }

  /**
   * Updates the primary's state file with a newer file set, with `shippedThroughMs`, and with the
   * identities of the tables and chunked files that `isShipped` confirms. Does nothing if the disk
   * has no readable state of a primary. Throws the errors of the file system. Calls must not
   * overlap.
   */
  async save(fileSet: FileSet, shippedThroughMs: number, isShipped: IsShipped): Promise<void> {
    const { fs, layout } = this.#replica;
    if (this.#saved === undefined) {
      const found = await this.#store.read();
      // Without a state, the next start compares all files with the log.
      if (found.found !== "state" || found.state.role !== "primary") return;
      this.#saved = found.state;
    }

    const identities = identitiesIn(fileSet, this.#saved);
    for (const [path, file] of fileSet.files) {
      // Ask again for each chunked file, because the shipper may have learned of writes that its
      // modification time doesn't show.
      if (file.kind === "chunked") identities.delete(path);
      else if (file.kind !== "table" || identities.has(path)) continue;
      const stat = await fs.stat(layout.toLocal(path));
      if (stat !== undefined && isShipped(path, file, stat)) {
        identities.set(path, fileIdentity(stat));
      }
    }

    this.#saved = { ...this.#saved, fileSet, identities, shippedThroughMs };
    await this.#store.write(this.#saved);
  }
}
