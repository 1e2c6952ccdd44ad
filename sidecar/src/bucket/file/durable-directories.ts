import { constants } from "node:fs";
import { mkdir, open, stat } from "node:fs/promises";
import { dirname } from "node:path";
import { errnoOf } from "../../base/system/node-file-errors.ts";

/** Calls fsync on `directory`, so that the names in it survive a power failure. */
export async function syncDirectory(directory: string): Promise<void> {
  const handle = await open(directory, constants.O_RDONLY | constants.O_DIRECTORY);
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}

/**
 * Gives `directory` the owner, group and mode of its parent. Members that run as another user must
 * be able to write in a folder that root has created.
 */
async function inheritAccess(directory: string): Promise<void> {
  const { uid, gid, mode } = await stat(dirname(directory));
  const flags = constants.O_RDONLY | constants.O_DIRECTORY | constants.O_NOFOLLOW;
  const handle = await open(directory, flags);
  try {
    await handle.chown(uid, gid);
    await handle.chmod(mode & 0o7777);
  } finally {
    await handle.close();
  }
}

/**
 * Creates folders below an existing root so that they survive a power failure. A folder that
 * another process created may not be on the disk yet, so every process syncs each parent once.
 */
export class DurableDirectories {
  readonly #root: string;
  readonly #known = new Set<string>();

  constructor(root: string) {
    this.#root = root;
    this.#known.add(root);
  }

  /**
   * Creates `directory` and its missing parents, and syncs their names to disk. Remembers them, so
   * that the next call does nothing. If this process is root, a new folder gets the owner and mode
   * of its parent.
   */
  async ensure(directory: string): Promise<void> {
    if (this.#known.has(directory)) return;
    const parent = dirname(directory);
    await this.ensure(parent);
    try {
      await mkdir(directory);
      // A network share may refuse this. Such a share maps root to another user anyway.
      if (process.geteuid?.() === 0) await inheritAccess(directory).catch(() => undefined);
    } catch (error) {
      if (errnoOf(error) !== "EEXIST") throw error;
    }
    await syncDirectory(parent);
    this.#known.add(directory);
  }

  /**
   * Forgets which folders exist, so that `ensure` creates them again. Call it after ENOENT, which
   * shows that another program has removed a folder.
   */
  forget(): void {
    this.#known.clear();
    this.#known.add(this.#root);
  }
}
