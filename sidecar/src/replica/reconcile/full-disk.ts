import type { FileSet } from "../../log/format/file-set.ts";
import { comparePosition } from "../../log/log-positions.ts";
import { removeLinks } from "../disk/files/own-folders.ts";
import { fileSetAt } from "../restore/file-set-at.ts";
import { planSpace, removeReplaced, type SpacePlan } from "../restore/restore-room.ts";
import { replayFrom, type RestoreDeps } from "../restore/restore.ts";

const END = { kind: "end" } as const;

/**
 * Works out whether the files at the end of the log fit on a full disk once the files that they
 * replace are deleted. It deletes files but writes none, so it needs no free space.
 *
 * A standby can need more space than the primary, because it downloads a compaction's new tables
 * before a checkpoint lets it delete the old ones.
 */
export class FullDisk {
  readonly #deps: RestoreDeps;
  /**
   * The last known file set at the end of the log. With it, a member that waits for disk space
   * reads each entry only once.
   */
  #end: FileSet | undefined;

  constructor(deps: RestoreDeps) {
    this.#deps = deps;
  }

  /**
   * Deletes leftover hard links, and then the files that the log has replaced, if that lets a
   * restore fit. Deletes nothing if the disk may have data that the log lacks. Call it after a
   * restore has failed before it could free space itself, while no follower uses the disk. The
   * local state may still list the deleted files, which `rollBack` notices.
   */
  async makeRoom(signal: AbortSignal): Promise<void> {
    const room = await this.removeLinksAndMeasure(signal);
    if (room !== undefined && wouldRestoreHelp(room)) {
      await removeReplaced(this.#deps.replica, room, signal);
    }
  }

  /**
   * Deletes the hard links that a killed primary left in `.metamaster/links/`, and then measures
   * how much disk space a restore to the end of the log needs and can free. Returns undefined and
   * deletes nothing if the disk may have data that the log lacks.
   */
  async removeLinksAndMeasure(signal: AbortSignal): Promise<SpacePlan | undefined> {
    const { replica, store } = this.#deps;
    const found = await store.read();
    if (found.found !== "state" || found.state.role === "primary") return undefined;
    const saved = found.state.fileSet;
    if ((await comparePosition(replica.reader, saved.position, signal)) === "lost") {
      return undefined;
    }
    const end = await this.#readEnd(saved, signal);
    if (end.files.size === 0 || end.position.slot < saved.position.slot) return undefined;

    // By now the log or a quarantine has the rows of the linked files.
    await removeLinks(replica.fs, replica.folders);
    return await planSpace(replica, end, saved);
  }

  /**
   * Computes and caches the file set at the end of the log. Continues from the cached file set
   * unless there is a newer snapshot.
   */
  async #readEnd(saved: FileSet, signal: AbortSignal): Promise<FileSet> {
    const { replica, snapshots } = this.#deps;
    const fileSet = this.#end;
    const { slot } = (fileSet ?? saved).position;
    this.#end = undefined;
    this.#end =
      fileSet === undefined || (await snapshots.list(signal, slot)).some((each) => each > slot)
        ? await fileSetAt(this.#deps, END, signal, { saved })
        : await replayFrom(replica, undefined, { fileSet, errorIfTrimmed: undefined }, END, signal);
    return this.#end;
  }
}

/** Returns whether a restore would not fit even after deleting the files that it replaces. */
export function isTooSmall({ needed, free, replacedBytes }: SpacePlan): boolean {
  return needed > free + replacedBytes;
}

/** Returns whether a restore would free disk space by deleting replaced files, and then fit. */
export function wouldRestoreHelp(room: SpacePlan): boolean {
  return room.replacedBytes !== 0 && !isTooSmall(room);
}
