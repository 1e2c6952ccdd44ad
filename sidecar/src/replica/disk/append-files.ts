import { dirname } from "node:path";
import { Mutex } from "../../base/concurrency/mutex.ts";
import type { FileHandle, FileSystem } from "../../base/file-system.ts";
import { isZeros } from "../../log/format/chunks.ts";
import type { Directories } from "./files/directories.ts";
import { PRIVATE_FILE, type FileAccess } from "./files/file-access.ts";
import type { Staging } from "./staging.ts";
import { isDenied } from "./files/unreadable-files.ts";

const OPEN_MAX = 64;
const COPY_BYTES = 256 * 1024;

/**
 * Writes WALs, MANIFESTs and chunked files in place. A file with a second hard link is copied
 * first, because the other name may belong to a backup or a checkpoint.
 */
export class AppendFiles {
  readonly #fs: FileSystem;
  readonly #directories: Directories;
  readonly #staging: Staging;
  readonly #access: FileAccess;
  /** The open handles by path, with the most recently used one last. */
  readonly #open = new Map<string, FileHandle>();
  readonly #opening = new Mutex();
  readonly #unsynced = new Set<string>();
  #copies = 0;

  constructor(fs: FileSystem, directories: Directories, staging: Staging, access: FileAccess) {
    this.#access = access;
    this.#fs = fs;
    this.#directories = directories;
    this.#staging = staging;
  }

  /**
   * Returns how many files were replaced by a copy, because they had a second hard link or another
   * owner.
   */
  get copies(): number {
    return this.#copies;
  }

  /**
   * Writes bytes at `offset`, also over existing ones, without a sync. Creates a missing file with
   * access for this user only, so the caller must set its permissions and owner.
   */
  async write(path: string, offset: number, bytes: Uint8Array): Promise<void> {
    const file = await this.#openFile(path);
    this.#unsynced.add(path);
    await file.write(bytes, offset);
  }

  /** Writes bytes at `offset`, unless the file already has them there. Returns true if it wrote. */
  async writeIfDifferent(path: string, offset: number, bytes: Uint8Array): Promise<boolean> {
    const file = await this.#openFile(path);
    const there = new Uint8Array(bytes.length);
    const got = await file.read(there, offset);
    if (got === bytes.length && Buffer.compare(there, bytes) === 0) return false;
    this.#unsynced.add(path);
    await file.write(bytes, offset);
    return true;
  }

  /**
   * Shortens the file to `size` bytes if it is longer, and returns its former size. Creates an
   * empty file if it is missing.
   */
  async truncate(path: string, size: number): Promise<number> {
    // A file that needs no change isn't opened, because it may belong to another user.
    const stat = this.#open.has(path) ? undefined : await this.#fs.stat(path);
    if (stat?.kind === "file" && stat.size === size && stat.links === 1) return size;

    const file = await this.#openFile(path);
    const { size: before } = await file.stat();
    if (before <= size) return before;
    this.#unsynced.add(path);
    await file.truncate(size);
    return before;
  }

  /**
   * Sets the file's size in bytes, by truncating it or extending it with a hole. Creates the file
   * if it is missing.
   */
  async resize(path: string, size: number): Promise<void> {
    if ((await this.truncate(path, size)) >= size) return;
    const file = await this.#openFile(path);
    this.#unsynced.add(path);
    await file.truncate(size);
  }

  /**
   * Fills `target` from `offset` on, up to the end of the file. It opens the file as `write` does,
   * so it creates a missing file.
   */
  async read(path: string, offset: number, target: Uint8Array): Promise<void> {
    await (await this.#openFile(path)).read(target, offset);
  }

  /**
   * Closes the file's handle, and drops the file from the next `sync`. Must be called when the file
   * at `path` is replaced or removed.
   */
  async forget(path: string): Promise<void> {
    const file = this.#open.get(path);
    this.#open.delete(path);
    this.#unsynced.delete(path);
    await file?.close();
  }

  /**
   * Renames a file that was written here, so that the next `sync` covers it under its new name. A
   * file at `to` is replaced, and must not be open.
   */
  async rename(from: string, to: string): Promise<void> {
    await this.#directories.ensure(dirname(to));
    await this.#fs.rename(from, to);
    this.#directories.markChanged(dirname(to));

    const file = this.#open.get(from);
    this.#open.delete(from);
    if (file !== undefined) this.#open.set(to, file);
    if (this.#unsynced.delete(from)) this.#unsynced.add(to);
  }

  /** Makes all writes so far durable. */
  async sync(): Promise<void> {
    for (const path of this.#unsynced) {
      // Opening a file that was removed in the meantime would create it again.
      if (this.#open.has(path) || (await this.#fs.stat(path)) !== undefined) {
        await (await this.#openFile(path)).sync();
      }
      this.#unsynced.delete(path);
    }
  }

  /** Closes all open handles, without syncing them. */
  async close(): Promise<void> {
    const open = [...this.#open.values()];
    this.#open.clear();
    for (const file of open) await file.close();
  }

  /**
   * Returns a cached or new handle for reading and writing. Files are opened one at a time, so that
   * parallel callers get the same handle. Otherwise each of them could replace the file by a copy
   * of its own, and only the writes to the last copy would survive.
   */
  async #openFile(path: string): Promise<FileHandle> {
    return (
      this.#useCached(path) ??
      (await this.#opening.runExclusive(
        async () => this.#useCached(path) ?? (await this.#openAndCache(path)),
      ))
    );
  }

  /** Returns the file's handle if it is open, and marks it as the most recently used one. */
  #useCached(path: string): FileHandle | undefined {
    const known = this.#open.get(path);
    if (known === undefined) return undefined;
    this.#open.delete(path);
    this.#open.set(path, known);
    return known;
  }

  /**
   * Opens a file, and caches its handle. Creates a missing file and its directories, and replaces a
   * file that has a second hard link or another owner with a copy. Beyond `OPEN_MAX` handles, it
   * closes the least recently used one.
   */
  async #openAndCache(path: string): Promise<FileHandle> {
    await this.#directories.ensure(dirname(path));
    const stat = await this.#fs.stat(path);
    if (stat === undefined) this.#directories.markChanged(dirname(path));
    else if (stat.links > 1) await this.#replaceByCopy(path);

    // Only root can open a read-only file for writing, so make it writable until it is open.
    const permissions = stat?.permissions ?? PRIVATE_FILE;
    const writable = permissions | PRIVATE_FILE;
    if (writable !== permissions) await this.#access.apply(path, { permissions: writable });
    const file = await this.#fs
      .open(path, "readWrite", PRIVATE_FILE)
      .catch(async (error: unknown) => {
        if (stat?.kind !== "file" || !isDenied(error)) throw error;
        // Another user has created the file while this member was primary.
        await this.#replaceByCopy(path);
        await this.#access.apply(path, { permissions: writable });
        return await this.#fs.open(path, "readWrite");
      });
    this.#open.set(path, file);
    if (writable !== permissions) await this.#access.apply(path, { permissions });

    if (this.#open.size > OPEN_MAX) await this.#closeOldest();
    return file;
  }

  /**
   * Replaces a file by a copy, and counts that in `copies`. Writes then don't reach the file's
   * other hard links, and this process can write it even if another user owned it.
   */
  async #replaceByCopy(path: string): Promise<void> {
    await breakLink(this.#fs, this.#staging, this.#directories, path, this.#access);
    this.#copies++;
  }

  async #closeOldest(): Promise<void> {
    for (const [path, file] of this.#open) {
      // A later sync through another handle covers the writes of this one, so `#unsynced` stays.
      this.#open.delete(path);
      await file.close();
      return;
    }
  }
}

/** Replaces `path` with a copy that has an inode of its own. Other hard links keep the old one. */
export async function breakLink(
  fs: FileSystem,
  staging: Staging,
  directories: Directories,
  path: string,
  access: FileAccess,
): Promise<void> {
  const source = await fs.open(path, "read");
  try {
    const { size, permissions, owner } = await source.stat();
    const copy = await staging.create();
    try {
      const slice = new Uint8Array(Math.min(COPY_BYTES, size));
      for (let offset = 0; offset < size;) {
        const got = await source.read(slice, offset);
        if (got === 0) break;
        if (!isZeros(slice.subarray(0, got))) await copy.file.write(slice.subarray(0, got), offset);
        offset += got;
      }
      await copy.file.truncate(size);
      await access.apply(copy.path, { permissions, owner });
      await copy.file.sync();
    } finally {
      await copy.file.close();
    }
    await fs.rename(copy.path, path);
    directories.markChanged(dirname(path));
  } finally {
    await source.close();
  }
}
