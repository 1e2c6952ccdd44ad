import { constants } from "node:fs";
import { mkdir, open, stat } from "node:fs/promises";
import { dirname } from "node:path";
import { errnoOf } from "../../base/system/node-file-errors.ts";

/** Makes the names in `directory` survive a power failure. */
export async function syncDirectory(directory: string): Promise<void> {
  const handle = await open(directory, constants.O_RDONLY | constants.O_DIRECTORY);
  try {
    await handle.sync();
  } finally {
    await handle.close();
  }
}

/** Members that run as another user must be able to write in a folder that root has created. */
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

  async ensure(directory: string): Promise<void> {
    if (this.#known.has(directory)) return;
    const parent = dirname(directory);
    await this.ensure(parent);
    try {
      await mkdir(directory);
      // A share may refuse this, and then maps root to another user.
      if (process.geteuid?.() === 0) await inheritAccess(directory).catch(() => undefined);
    } catch (error) {
      if (errnoOf(error) !== "EEXIST") throw error;
    }
    await syncDirectory(parent);
    this.#known.add(directory);
  }

  /** Call it after ENOENT: another program has removed a folder. */
  forget(): void {
    this.#known.clear();
    this.#known.add(this.#root);
  }
}
