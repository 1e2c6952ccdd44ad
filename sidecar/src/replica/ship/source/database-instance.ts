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
 * Tells a database that the master has removed from one that has lost files. Some masters remove a
 * database and rebuild it from a journal or a snapshot. They close it first, and they remove all of
 * its files. Hard links keep the two files that show this.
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
   * Remembers the files that it doesn't know yet, or with `again` all that exist. `isSame` tells
   * whether the directory still has the database that was checked: the master may have put the next
   * one in its place.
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
        // The next round tries again, and it reports a disk that fails.
        if (!(error instanceof MetaMasterError)) throw error;
      }
    }
  }

  async forget(): Promise<void> {
    for (const [name, inode] of this.#inodes)
      await this.#deps.links.drop(INSTANCES, this.#linkName(name, inode));
    this.#inodes.clear();
    this.#held = undefined;
  }

  /**
   * True if the master has closed this database and has removed it. Undefined if neither file was
   * seen.
   */
  async wasRemoved(): Promise<boolean | undefined> {
    const { fs, isLocked, clock } = this.#deps;
    const witness = NAMES.find((name) => this.#inodes.has(name));
    if (witness === undefined) return undefined;
    if (await this.#isInPlace(witness)) return false;
    // No master removes these links, but `rm -rf` of the whole data directory does.
    for (const [name, inode] of this.#inodes)
      if ((await fs.stat(this.#linkOf(name)))?.inode !== inode) return false;
    // `forget` may have run in the meantime.
    if (!this.#inodes.has("LOCK")) return this.#inodes.has(witness);
    // This LOCK may have been seen after the removal. Then the new database has an IDENTITY.
    if (await this.#isInPlace("LOCK"))
      return (await fs.stat(`${this.#location.path}/IDENTITY`)) !== undefined;
    if (isLocked(this.#linkOf("LOCK"))) {
      this.#held ??= { firstMs: clock.monotonicMs(), lastMs: 0 };
      this.#held.lastMs = clock.monotonicMs();
      return false;
    }
    // Otherwise the master has given up a database that another program had removed.
    const wasLeftOpen =
      this.#held !== undefined && this.#held.lastMs - this.#held.firstMs > CLOSE_MS;
    return !wasLeftOpen && (await fs.stat(this.#linkOf("LOCK"))) !== undefined;
  }

  /** Whether its LOCK is gone too, and `wasRemoved` has never found that held since. */
  async isLockGone(): Promise<boolean> {
    return (
      this.#held === undefined && !(this.#inodes.has("LOCK") && (await this.#isInPlace("LOCK")))
    );
  }

  /** Does this directory have the LOCK of the database now? */
  async hasMovedTo(directory: string): Promise<boolean> {
    const stat = await this.#deps.fs.stat(`${directory}/LOCK`);
    return stat !== undefined && stat.inode === this.#inodes.get("LOCK");
  }

  async #isInPlace(name: Name): Promise<boolean> {
    const stat = await this.#deps.fs.stat(`${this.#location.path}/${name}`);
    return stat?.inode === this.#inodes.get(name);
  }

  #linkOf(name: Name): string {
    return this.#deps.links.pathOf(INSTANCES, this.#linkName(name, this.#inodes.get(name)));
  }

  #linkName(name: Name, inode = 0n): string {
    return `${this.#location.name}.${name}.${inode}`;
  }
}
