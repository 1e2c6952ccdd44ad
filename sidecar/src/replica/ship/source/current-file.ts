import { MetaMasterError, hasCode } from "../../../base/errors.ts";
import type { FileStat, FileSystem } from "../../../base/file-system.ts";
import { CURRENT_BYTES_MAX, parseCurrent } from "../../../rocksdb/file-names.ts";
import type { ManifestStat } from "./cut.ts";

const TRIES_MAX = 20;

/** Finds the MANIFEST that a database uses. Reads CURRENT again only if it was replaced. */
export class CurrentFile {
  readonly #fs: FileSystem;
  readonly #directory: string;
  #known: { readonly stat: FileStat; readonly name: string } | undefined;

  constructor(fs: FileSystem, directory: string) {
    this.#fs = fs;
    this.#directory = directory;
  }

  /**
   * Undefined without a CURRENT file: there is no database. Throws `CurrentFileInvalid` and
   * `ManifestMissing` (corrupt).
   */
  async mark(): Promise<ManifestStat | undefined> {
    let name = "";
    for (let attempt = 1; attempt <= TRIES_MAX; attempt++) {
      const named = await this.#name();
      if (named === undefined) return undefined;
      name = named;
      const stat = await this.#fs.stat(`${this.#directory}/${name}`);
      if (stat !== undefined) return { name, size: stat.size, inode: stat.inode };
      // It was replaced between the two calls.
      this.#known = undefined;
    }
    throw new MetaMasterError(
      "ManifestMissing",
      `${this.#directory}/CURRENT names ${name}, but there is no such file.`,
      { details: { directory: this.#directory, manifest: name } },
    );
  }

  async #name(): Promise<string | undefined> {
    const path = `${this.#directory}/CURRENT`;
    const stat = await this.#fs.stat(path);
    if (stat === undefined) return undefined;
    if (this.#known !== undefined && sameInode(this.#known.stat, stat)) return this.#known.name;
    try {
      const { name } = parseCurrent(await this.#fs.readFile(path, CURRENT_BYTES_MAX), path);
      const after = await this.#fs.stat(path);
      if (after !== undefined && sameInode(after, stat)) this.#known = { stat, name };
      return name;
    } catch (error) {
      // It was replaced: the next attempt reads the new one.
      if (hasCode(error, "FileNotFound")) return "CURRENT";
      throw error;
    }
  }
}

function sameInode(left: FileStat, right: FileStat): boolean {
  return (
    left.inode === right.inode && left.modifiedNs === right.modifiedNs && left.size === right.size
  );
}
