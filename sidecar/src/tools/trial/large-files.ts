import { hasCode } from "../../base/errors.ts";
import { shipDefaults } from "../../replica/ship/ship-config.ts";
import { COMPARED_CHUNKS_MAX } from "../../replica/ship/source/extra-file-changes.ts";
import { WriteLists, type WriteListDeps } from "../../replica/ship/source/write-list.ts";

/** Finds the files that a barrier could neither compare whole nor by a list of their writes. */
export class LargeFiles {
  readonly #deps: WriteListDeps;
  readonly #dataDirectory: string;
  readonly #lists: WriteLists;

  constructor(deps: WriteListDeps, dataDirectory: string, writeListDirectory: string) {
    this.#deps = deps;
    this.#dataDirectory = dataDirectory;
    this.#lists = new WriteLists(deps, writeListDirectory);
  }

  /** Call it regularly with the files that the master has written. Each may get a list. */
  async unlisted(paths: readonly string[]): Promise<string[]> {
    const unlisted = [];
    for (const path of paths) {
      const isUnlisted = await this.#isUnlisted(path).catch((error: unknown) => {
        if (hasCode(error, "FileNotFound")) return false;
        throw error;
      });
      if (isUnlisted) unlisted.push(path);
    }
    return unlisted;
  }

  async #isUnlisted(path: string): Promise<boolean> {
    const [{ fs }, { chunkBytes }] = [this.#deps, shipDefaults];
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
