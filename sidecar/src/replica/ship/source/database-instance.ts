import type { Clock } from "../../../base/clock.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import type { DatabaseLocation } from "../../disk/files/layout.ts";
import { Links, INSTANCES } from "./links.ts";
import type { FileSystem } from "../../../base/file-system.ts";

export interface DatabaseInstanceDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
  readonly links: Links;
  /** Does a process hold RocksDB's lock on this file? */
  readonly isLocked: (path: string) => boolean;
}

const NAMES = ["IDENTITY", "LOCK"] as const;
type Name = (typeof NAMES)[number];
/** A master that removes a database before it closes it does so within this time. */
const CLOSE_MS = 300;

/**
 * Distinguishes a database that the master has removed on purpose from one that has lost files.
 *
 * Some masters remove a database and rebuild it from a journal or a snapshot. They close it first,
 * and remove all of its files. Then IDENTITY is gone or is another file, and no process holds the
 * old LOCK. This class keeps hard links to both files, so that it can check them after a removal.
 */
export class DatabaseInstance {
  readonly #location: DatabaseLocation;
  readonly #deps: DatabaseInstanceDeps;
  readonly #inodes = new Map<Name, bigint>();
  /** When a process was first and last seen to hold the LOCK although it was removed. */
  #held: { readonly firstMs: number; lastMs: number } | undefined;

  constructor(location: DatabaseLocation, deps: DatabaseInstanceDeps) {
    this.#location = location;
    this.#deps = deps;
  }

  /**
   * Creates hard links to the database's IDENTITY and LOCK, and records their inodes. A file that
   * is already recorded is only updated if `again` is set. A failure to create a link is ignored.
   *
   * `isSame` must confirm that the directory still holds the database that the caller has checked,
   * because the master may have put another one in its place.
   */
  async remember(isSame: () => Promise<boolean>, again = false): Promise<void> {
    const { fs, links } = this.#deps;
    for (const name of NAMES) {
      const known = this.#inodes.get(name);
      if (known !== undefined && !again) continue;
      const path = `${this.#location.path}/${name}`;
      const stat = await fs.stat(path);
      if (stat?.kind !== "file" || stat.inode === known) continue;

      const link = this.#linkName(name, stat.inode);
      try {
        const linked = await fs.stat(await links.make(INSTANCES, link, path));
        const isKept = linked?.inode === stat.inode && (await isSame());
        if (isKept) this.#inodes.set(name, stat.inode);
        if (isKept && name === "LOCK") this.#held = undefined;
        await links.drop(INSTANCES, isKept ? this.#linkName(name, known) : link);
      } catch (error) {
        // The next round of shipping tries again, and also reports a failing disk.
        if (!(error instanceof MetaMasterError)) throw error;
      }
    }
  }

  /** Deletes the hard links to IDENTITY and LOCK, and clears all that was recorded about them. */
  async forget(): Promise<void> {
    for (const [name, inode] of this.#inodes) {
      await this.#deps.links.drop(INSTANCES, this.#linkName(name, inode));
    }
    this.#inodes.clear();
    this.#held = undefined;
  }

  /**
   * Checks whether the master has closed this database and removed it. Returns undefined if neither
   * IDENTITY nor LOCK was ever recorded. If a process still holds the removed LOCK, this records
   * the time for later checks, and returns false.
   */
  async detectRemoval(): Promise<boolean | undefined> {
    const { fs, isLocked, clock } = this.#deps;
    const witness = NAMES.find((name) => this.#inodes.has(name));
    if (witness === undefined) return undefined;
    if (await this.#isInPlace(witness)) return false;

    // No master removes these links, but `rm -rf` of the whole data directory does.
    for (const [name, inode] of this.#inodes) {
      if ((await fs.stat(this.#linkOf(name)))?.inode !== inode) return false;
    }

    // `forget` may have run in the meantime.
    if (!this.#inodes.has("LOCK")) return this.#inodes.has(witness);
    // The recorded LOCK may already be that of a new database, which then has an IDENTITY too.
    if (await this.#isInPlace("LOCK")) {
      return (await fs.stat(`${this.#location.path}/IDENTITY`)) !== undefined;
    }

    if (isLocked(this.#linkOf("LOCK"))) {
      this.#held ??= { firstMs: clock.monotonicMs(), lastMs: 0 };
      this.#held.lastMs = clock.monotonicMs();
      return false;
    }

    // If the database stayed open long after its removal, another program has removed it, and the
    // master has only given up since.
    const wasLeftOpen =
      this.#held !== undefined && this.#held.lastMs - this.#held.firstMs > CLOSE_MS;
    return !wasLeftOpen && (await fs.stat(this.#linkOf("LOCK"))) !== undefined;
  }

  /** Returns true if this database's recorded LOCK file (the same inode) is now in `directory`. */
  async hasMovedTo(directory: string): Promise<boolean> {
    const stat = await this.#deps.fs.stat(`${directory}/LOCK`);
    return stat !== undefined && stat.inode === this.#inodes.get("LOCK");
  }

  /** Returns true if the file of this name in the database's directory has the recorded inode. */
  async #isInPlace(name: Name): Promise<boolean> {
    const stat = await this.#deps.fs.stat(`${this.#location.path}/${name}`);
    return stat?.inode === this.#inodes.get(name);
  }

  /** Returns the path of the hard link to the recorded IDENTITY or LOCK. */
  #linkOf(name: Name): string {
    return this.#deps.links.pathOf(INSTANCES, this.#linkName(name, this.#inodes.get(name)));
  }

  /** Returns the file name of the sidecar's hard link to one of the database's files. */
  #linkName(name: Name, inode = 0n): string {
    return `${this.#location.name}.${name}.${inode}`;
  }
}
