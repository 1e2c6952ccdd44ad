import { dirname } from "node:path";
import type { FileHandle, FileSystem } from "../../base/file-system.ts";
import type { Access } from "../../log/format/entry.ts";
import type { Directories } from "./files/directories.ts";
import { PRIVATE_DIRECTORY, PRIVATE_FILE, type FileAccess } from "./files/file-access.ts";
import type { LocalFolders } from "./files/local-folders.ts";
import { removeNamed, STAGED_NAME } from "./files/own-folders.ts";
import { isDenied } from "./files/unreadable-files.ts";

/**
 * The folder `.metamaster/staging/`. It holds new files until they are renamed into place, and
 * files that were moved aside until the next state is saved. So no temporary file is ever in a
 * database's directory.
 */
export class Staging {
  readonly #fs: FileSystem;
  readonly #folder: string;
  readonly #access: FileAccess;
  #next = 0;
  #ready = false;

  constructor(fs: FileSystem, folders: LocalFolders, access: FileAccess) {
    this.#access = access;
    this.#fs = fs;
    this.#folder = folders.staging;
  }

  /**
   * Creates and opens an empty file in the staging folder, with access for this user only. The
   * caller closes it, and sets its permissions and owner before moving it into place.
   */
  async create(): Promise<{ readonly path: string; readonly file: FileHandle }> {
    const path = await this.nextPath();
    return { path, file: await this.#fs.open(path, "createExclusive", PRIVATE_FILE) };
  }

  /**
   * Returns an unused path in the staging folder. On first use it creates the folder, and removes
   * what was staged earlier.
   */
  async nextPath(): Promise<string> {
    if (!this.#ready) await this.clear();
    return `${this.#folder}/staged-${this.#next++}`;
  }

  /**
   * Atomically creates or replaces a file with these bytes, permissions and owner. The file gets a
   * new inode and is synced, but its name is durable only after `directories.sync`. If the rename
   * is denied but the old file already has these bytes, that file stays with its inode, permissions
   * and owner.
   */
  async replace(
    directories: Directories,
    path: string,
    bytes: Uint8Array,
    access: Access,
  ): Promise<void> {
    const { path: staged, file } = await this.create();
    try {
      await file.write(bytes, 0);
      await this.#access.apply(staged, access);
      await file.sync();
    } finally {
      await file.close();
    }

    await directories.ensure(dirname(path));
    try {
      await this.#fs.rename(staged, path);
    } catch (error) {
      // A denied rename is harmless if the file already has these bytes. That happens if root has
      // created the directory while this member was primary: the next primary ships the same bytes
      // again, because its copy has another owner.
      if (!isDenied(error) || !(await this.#holds(path, bytes))) throw error;
    }
    directories.markChanged(dirname(path));
  }

  /** Returns whether the file exists and has exactly these bytes. */
  async #holds(path: string, bytes: Uint8Array): Promise<boolean> {
    if ((await this.#fs.stat(path))?.size !== bytes.length) return false;
    return Buffer.compare(await this.#fs.readFile(path, bytes.length), bytes) === 0;
  }

  /**
   * Moves a file or directory into the staging folder. Its inode stays in use until `clear`, so no
   * new file can be mistaken for it. Throws `PathBlocked` if one of its parent directories is a
   * symbolic link.
   */
  async displace(directories: Directories, path: string): Promise<void> {
    await directories.ensure(dirname(path));
    await this.#fs.rename(path, await this.nextPath());
    directories.markChanged(dirname(path));
    directories.forget(path);
  }

  /**
   * Deletes everything that was staged or moved aside, and creates the staging folder if it is
   * missing.
   */
  async clear(): Promise<void> {
    await removeNamed(this.#fs, this.#folder, STAGED_NAME);
    await this.#fs.makeDirectory(this.#folder, PRIVATE_DIRECTORY);
    this.#ready = true;
  }
}
