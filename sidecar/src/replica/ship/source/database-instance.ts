import { MetaMasterError } from "../../../base/errors.ts";
import type { DatabaseLocation } from "../../disk/files/layout.ts";
import { Links, INSTANCES } from "./links.ts";
import type { FileSystem } from "../../../base/file-system.ts";

export interface DatabaseInstanceDeps {
  readonly fs: FileSystem;
  readonly links: Links;
  /** Does a process hold RocksDB's lock on this file? */
  readonly isLocked: (path: string) => boolean;
}

const NAMES = ["IDENTITY", "LOCK"] as const;
type Name = (typeof NAMES)[number];

/**
 * Tells a database that the master has removed from one that has lost files. Some masters remove a
 * database and rebuild it from a journal or a snapshot. They close it first, and they remove all of
 * its files. Hard links keep the two files that show this.
 */
export class DatabaseInstance {
  readonly #location: DatabaseLocation;
  readonly #deps: DatabaseInstanceDeps;
  readonly #inodes = new Map<Name, bigint>();

  constructor(location: DatabaseLocation, deps: DatabaseInstanceDeps) {
    this.#location = location;
    this.#deps = deps;
  }

  /** Remembers the files that exist and that it doesn't know yet. */
  async remember(): Promise<void> {
    const { fs, links } = this.#deps;
    for (const name of NAMES) {
      const path = `${this.#location.path}/${name}`;
      if (this.#inodes.has(name) || (await fs.stat(path))?.kind !== "file") continue;
      try {
        const stat = await fs.stat(await links.make(INSTANCES, this.#linkName(name), path));
        if (stat !== undefined) this.#inodes.set(name, stat.inode);
      } catch (error) {
        // The next round tries again, and it reports a disk that fails.
        if (!(error instanceof MetaMasterError)) throw error;
      }
    }
  }

  async forget(): Promise<void> {
    for (const name of this.#inodes.keys())
      await this.#deps.links.drop(INSTANCES, this.#linkName(name));
    this.#inodes.clear();
  }

  /**
   * True if the master has closed this database and has removed it. Undefined if neither file was
   * seen.
   */
  async wasRemoved(): Promise<boolean | undefined> {
    const { fs, links, isLocked } = this.#deps;
    const witness = NAMES.find((name) => this.#inodes.has(name));
    if (witness === undefined) return undefined;
    if (await this.#isInPlace(witness)) return false;
    if (!this.#inodes.has("LOCK")) return true;
    // This LOCK may have been seen after the removal. Then the new database has an IDENTITY.
    if (await this.#isInPlace("LOCK"))
      return (await fs.stat(`${this.#location.path}/IDENTITY`)) !== undefined;
    return !isLocked(links.pathOf(INSTANCES, this.#linkName("LOCK")));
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

  #linkName(name: Name): string {
    return `${this.#location.name}.${name}`;
  }
}
