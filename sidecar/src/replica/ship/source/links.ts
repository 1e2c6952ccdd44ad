import { MetaMasterError, hasCode } from "../../../base/errors.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import { PRIVATE_DIRECTORY } from "../../disk/files/file-access.ts";
import type { Layout } from "../../disk/files/layout.ts";
import { Mutex } from "../../../base/concurrency/mutex.ts";
import { isLinkName, removeOwn } from "../../disk/files/own-folders.ts";

const LINKS_FOLDER = ".metamaster/links";

/** The folder for the links to each database's IDENTITY and LOCK. See `DatabaseInstance`. */
export const INSTANCES = "@instances";

/** The disk space that is in use only because the sidecar retains files. */
export interface RetainedBytes {
  /** Links and copies of WALs that are not completely shipped. */
  readonly wals: number;
  /** Links of tables and other files that checkpoints in progress need. */
  readonly tables: number;
}

/**
 * Hard links that retain a file's bytes after the master deletes it. A link takes no space while
 * the original exists. They are in `<data>/.metamaster/links/`, in one flat folder for each
 * database and `@extra` for extra files.
 */
export class Links {
  readonly #fs: FileSystem;
  readonly #root: string;
  readonly #paths = new Set<string>();
  /** How many checkpoints need each link, by its path. */
  readonly #users = new Map<string, number>();
  /** Makes it one atomic step to create or delete a link and to count its users. */
  readonly #mutex = new Mutex();

  constructor(fs: FileSystem, layout: Layout) {
    this.#fs = fs;
    this.#root = `${layout.dataDirectory}/${LINKS_FOLDER}`;
  }

  /** Returns the absolute path of a link, whether it exists or not. */
  pathOf(folder: string, file: string): string {
    return `${this.#root}/${folder}/${file}`;
  }

  /** Returns true if this link is registered. Does not look at the disk. */
  has(folder: string, file: string): boolean {
    return this.#paths.has(this.pathOf(folder, file));
  }

  /**
   * Creates the shared folders, and deletes the links of an earlier run, except those that `keep`
   * selects. Registers the kept links, and returns their names by folder.
   */
  async prepare(
    keep: (folder: string, file: string) => boolean,
  ): Promise<ReadonlyMap<string, readonly string[]>> {
    const kept = new Map<string, string[]>();
    for (const folder of ["@extra", INSTANCES]) await this.addFolder(folder);

    for (const { name: folder, kind } of await this.#fs.list(this.#root)) {
      if (kind !== "directory") continue;
      const path = `${this.#root}/${folder}`;
      for (const { name, kind: entryKind } of await this.#fs.list(path).catch(unlessDenied)) {
        if (entryKind !== "file" || !isLinkName(folder, name)) continue;
        if (keep(folder, name)) {
          this.#paths.add(`${path}/${name}`);
          kept.set(folder, [...(kept.get(folder) ?? []), name]);
        } else {
          await this.#fs.unlink(`${path}/${name}`);
        }
      }
      if (!folder.startsWith("@")) await this.removeFolder(folder);
    }
    return kept;
  }

  /**
   * Creates a folder for links, unless it exists. It is private, because a link would otherwise
   * lead around the permissions of the file's directory.
   */
  async addFolder(folder: string): Promise<void> {
    await this.#fs.makeDirectory(`${this.#root}/${folder}`, PRIVATE_DIRECTORY);
  }

  /** Deletes a folder for links, unless it still has registered links. */
  async removeFolder(folder: string): Promise<void> {
    const path = `${this.#root}/${folder}`;
    if (![...this.#paths].some((each) => each.startsWith(`${path}/`))) {
      await removeOwn(this.#fs, path, (file) => isLinkName(folder, file.slice(path.length + 1)));
    }
  }

  /**
   * Creates and registers a hard link to `original`, and returns the link's path. Replaces a link
   * of the same name to another file. Throws `FileNotFound` if `original` doesn't exist, and
   * `CrossDevice` if it is on another file system.
   */
  async make(folder: string, file: string, original: string): Promise<string> {
    const path = this.pathOf(folder, file);
    try {
      await this.#fs.link(original, path);
    } catch (error) {
      if (hasCode(error, "CrossDevice")) throw crossDevice(original, this.#root, error);
      if (!hasCode(error, "FileExists")) throw error;
      const [there, wanted] = await Promise.all([this.#fs.stat(path), this.#fs.stat(original)]);
      if (wanted !== undefined && there?.inode !== wanted.inode) {
        await this.#fs.unlink(path);
        await this.#fs.link(original, path);
      }
    }
    this.#paths.add(path);
    return path;
  }

  /**
   * Returns the path of a reference-counted hard link to `original`, and creates the link if
   * necessary. Each caller must call `release`. A link that is in use is shared, even if the master
   * has deleted the original.
   *
   * Set `mayDiffer` if `original` may be another file by now. The link is then checked, and
   * replaced if necessary.
   */
  acquire(folder: string, file: string, original: string, mayDiffer: boolean): Promise<string> {
    return this.#mutex.runExclusive(async () => {
      const path = this.pathOf(folder, file);
      const users = this.#users.get(path) ?? 0;
      if (users === 0 || mayDiffer || !this.#paths.has(path)) {
        await this.make(folder, file, original);
      }
      this.#users.set(path, users + 1);
      return path;
    });
  }

  /** Gives up one reference from `acquire`, and deletes the link if that was the last one. */
  release(folder: string, file: string): Promise<void> {
    return this.#mutex.runExclusive(async () => {
      const path = this.pathOf(folder, file);
      const users = (this.#users.get(path) ?? 1) - 1;
      if (users > 0) {
        this.#users.set(path, users);
        return;
      }
      this.#users.delete(path);
      await this.drop(folder, file);
    });
  }

  /** Registers the copy of a recycled WAL in the folder, to be counted and deleted like a link. */
  adopt(folder: string, file: string): void {
    this.#paths.add(this.pathOf(folder, file));
  }

  /** Deletes a registered link from the disk. Does nothing if the link isn't registered. */
  async drop(folder: string, file: string): Promise<void> {
    const path = this.pathOf(folder, file);
    if (!this.#paths.has(path)) return;
    await this.#fs.unlink(path);
    this.#paths.delete(path);
  }

  /** Measures the bytes that stay on the disk only because of these links and copies. */
  async retainedBytes(): Promise<RetainedBytes> {
    const bytes = { wals: 0, tables: 0 };
    for (const path of this.#paths) {
      const stat = await this.#fs.stat(path);
      if (stat?.links === 1) bytes[this.#users.has(path) ? "tables" : "wals"] += stat.size;
    }
    return bytes;
  }
}

/**
 * Returns an empty listing for a `FileDenied` error, and rethrows any other error. An unreadable
 * folder can't be one that the shipper has created.
 */
function unlessDenied(error: unknown): [] {
  if (hasCode(error, "FileDenied")) return [];
  throw error;
}

/** Builds the error for a file that can't be linked because it is on another file system. */
function crossDevice(path: string, root: string, cause: unknown): MetaMasterError {
  return new MetaMasterError(
    "CrossDevice",
    `${path} is on another file system than ${root}, so no hard link can retain its files until they are shipped.`,
    { cause, details: { path, links: root } },
  );
}
