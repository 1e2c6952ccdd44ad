import { dirname } from "node:path";
import type { FileHandle, FileSystem } from "../../base/file-system.ts";
import type { Access } from "../../log/format/entry.ts";
import type { Directories } from "./files/directories.ts";
import { PRIVATE_FILE, type FileAccess } from "./files/file-access.ts";
import type { LocalFolders } from "./files/local-folders.ts";
import { removeNamed, STAGED_NAME } from "./files/own-folders.ts";
import { isDenied } from "./files/unreadable-files.ts";

/**
 * Keeps new files until they are renamed into place, and displaced files until the next state is
 * saved. So no temporary file is ever in a database's directory.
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

  /** The caller sets the access before it moves the file into place. */
  async create(): Promise<{ readonly path: string; readonly file: FileHandle }> {
    const path = await this.name();
    return { path, file: await this.#fs.open(path, "createExclusive", PRIVATE_FILE) };
  }

  /** An unused path. */
  async name(): Promise<string> {
    if (!this.#ready) await this.clear();
    return `${this.#folder}/staged-${this.#next++}`;
  }

  /** Replaces a file atomically. It gets a new inode. */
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
      // Root may have made the directory while this member was primary. The next primary then ships
      // the same bytes again, because its copy has another owner.
      if (!isDenied(error) || !(await this.#holds(path, bytes))) throw error;
    }
    directories.changed(dirname(path));
  }

  async #holds(path: string, bytes: Uint8Array): Promise<boolean> {
    if ((await this.#fs.stat(path))?.size !== bytes.length) return false;
    return Buffer.compare(await this.#fs.readFile(path, bytes.length), bytes) === 0;
  }

  /**
   * Moves a file or directory aside. Its inode stays in use until `clear`, so no new file can be
   * mistaken for it. Throws `PathBlocked` if a symbolic link leads to it.
   */
  async displace(directories: Directories, path: string): Promise<void> {
    await directories.ensure(dirname(path));
    await this.#fs.rename(path, await this.name());
    directories.changed(dirname(path));
    directories.forget(path);
  }

  async clear(): Promise<void> {
    await removeNamed(this.#fs, this.#folder, STAGED_NAME);
    await this.#fs.makeDirectory(this.#folder);
    this.#ready = true;
  }
}
