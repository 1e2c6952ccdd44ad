import { hasCode } from "../../base/errors.ts";
import { shipDefaults } from "../../replica/ship/ship-config.ts";
import { COMPARED_CHUNKS_MAX } from "../../replica/ship/source/extra-file-changes.ts";
import { WriteLists, type WriteListDeps } from "../../replica/ship/source/write-list.ts";

/**
 * Finds extra files that are too large to compare at each barrier. Such a file is protected only if
 * the preloaded library records all writes to it in a write list.
 */
export class LargeFiles {
  readonly #deps: WriteListDeps;
  readonly #dataDirectory: string;
  readonly #lists: WriteLists;

  constructor(deps: WriteListDeps, dataDirectory: string, writeListDirectory: string) {
    this.#deps = deps;
    this.#dataDirectory = dataDirectory;
    this.#lists = new WriteLists(deps, writeListDirectory);
  }

  /**
   * Returns those of `paths` that are too large to compare and have no complete write list. It
   * creates and reads the lists, so call it regularly with the files that the master has written.
   */
  async checkWriteLists(paths: readonly string[]): Promise<string[]> {
    const unlisted = [];
    for (const path of paths) {
      const isUnlisted = await this.#checkWriteList(path).catch((error: unknown) => {
        if (hasCode(error, "FileNotFound")) return false;
        throw error;
      });
      if (isUnlisted) unlisted.push(path);
    }
    return unlisted;
  }

  /**
   * Creates or reads the write list of a large file. Returns true if that list is missing or
   * incomplete, and false for a small file.
   */
  async #checkWriteList(path: string): Promise<boolean> {
    const { fs } = this.#deps;
    const { chunkBytes } = shipDefaults;
    const local = `${this.#dataDirectory}/${path}`;
    const stat = await fs.stat(local);
    if (stat?.kind !== "file" || stat.size <= COMPARED_CHUNKS_MAX * chunkBytes) return false;

    const list = await this.#lists.getOrCreate({ path, local, stat });
    const handle = await fs.open(local, "read");
    try {
      return (await list?.plan({ handle, chunkBytes, size: stat.size })) === undefined;
    } finally {
      await handle.close();
    }
  }
}
