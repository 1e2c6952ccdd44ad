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
   * Returns the name, size and inode of the MANIFEST that CURRENT refers to. Returns undefined if
   * there is no CURRENT file, and so no database. Throws `CurrentFileInvalid` or `ManifestMissing`
   * (both of the kind `corrupt`).
   */
  async statManifest(): Promise<ManifestStat | undefined> {
    let name = "";
    for (let attempt = 1; attempt <= TRIES_MAX; attempt++) {
      const named = await this.#readManifestName();
      if (named === undefined) return undefined;
      name = named;
      const stat = await this.#fs.stat(`${this.#directory}/${name}`);
      if (stat !== undefined) return { name, size: stat.size, inode: stat.inode };
      // The master may have replaced the MANIFEST since CURRENT was read.
      this.#known = undefined;
    }

    throw new MetaMasterError(
      "ManifestMissing",
      `${this.#directory}/CURRENT names ${name}, but there is no such file.`,
      { details: { directory: this.#directory, manifest: name } },
    );
  }

  /**
   * Returns the MANIFEST name that CURRENT contains, or undefined if there is no CURRENT. Caches
   * the name until the file changes. If CURRENT vanishes just before it is read, this returns
   * "CURRENT" in place of a name, so that the caller tries again.
   */
  async #readManifestName(): Promise<string | undefined> {
    const path = `${this.#directory}/CURRENT`;
    const stat = await this.#fs.stat(path);
    if (stat === undefined) return undefined;
    if (this.#known !== undefined && isSameFileVersion(this.#known.stat, stat)) {
      return this.#known.name;
    }

    try {
      const { name } = parseCurrent(await this.#fs.readFile(path, CURRENT_BYTES_MAX), path);
      const after = await this.#fs.stat(path);
      if (after !== undefined && isSameFileVersion(after, stat)) this.#known = { stat, name };
      return name;
    } catch (error) {
      // CURRENT has vanished since the `stat`. If the caller finds no file of this name either, it
      // tries again.
      if (hasCode(error, "FileNotFound")) return "CURRENT";
      throw error;
    }
  }
}

/** Returns true if the inode, the modification time and the size are all the same. */
function isSameFileVersion(left: FileStat, right: FileStat): boolean {
  return (
    left.inode === right.inode && left.modifiedNs === right.modifiedNs && left.size === right.size
  );
}
