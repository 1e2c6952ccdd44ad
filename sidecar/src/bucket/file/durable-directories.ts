import { constants } from "node:fs";
import { lstat, mkdir, open } from "node:fs/promises";
import { dirname } from "node:path";
import { errnoOf } from "../../base/system/node-file-errors.ts";
import { followFolder, subfolderMode, type FolderAccess } from "./folder-access.ts";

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
 * Gives a subfolder the access that follows from the bucket's folder. Leaves a symbolic link alone,
 * because it could lead anywhere.
 */
async function setAccess(directory: string, access: FolderAccess): Promise<void> {
  if (!(await lstat(directory)).isDirectory()) return;
  const flags = constants.O_RDONLY | constants.O_DIRECTORY | constants.O_NOFOLLOW;
  const handle = await open(directory, flags);
  try {
    await followFolder(handle, access);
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
   * that the next call does nothing. New and existing folders get the permissions that follow from
   * `access`, which is that of the root.
   */
  async ensure(directory: string, access: FolderAccess): Promise<void> {
    if (this.#known.has(directory)) return;
    const parent = dirname(directory);
    await this.ensure(parent, access);
    try {
      await mkdir(directory, subfolderMode(access));
    } catch (error) {
      if (errnoOf(error) !== "EEXIST") throw error;
    }
    await setAccess(directory, access);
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
