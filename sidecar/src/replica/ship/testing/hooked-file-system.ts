import type {
  DirectoryEntry,
  DiskSpace,
  FileHandle,
  FileMark,
  FileStat,
  FileSystem,
  OpenMode,
  Owner,
  Watch,
} from "../../../base/file-system.ts";

export type FileCall = "stat" | "list" | "open" | "readFile" | "link" | "unlink";

/** A file system on which the test may do something, or fail, just before a call. */
export class HookedFileSystem implements FileSystem {
  readonly #fs: FileSystem;
  before: (call: FileCall, path: string) => Promise<void> | void = () => undefined;
  /** Runs before each `markNow`. */
  beforeNow: (path: string) => void = () => undefined;
  /** Links and watches made so far. */
  links = 0;

  constructor(fs: FileSystem) {
    this.#fs = fs;
  }

  async stat(path: string): Promise<FileStat | undefined> {
    await this.before("stat", path);
    return await this.#fs.stat(path);
  }

  markNow(path: string): FileMark | undefined {
    this.beforeNow(path);
    return this.#fs.markNow(path);
  }

  async list(path: string): Promise<DirectoryEntry[]> {
    await this.before("list", path);
    return await this.#fs.list(path);
  }

  async open(path: string, mode: OpenMode, permissions?: number): Promise<FileHandle> {
    await this.before("open", path);
    return await this.#fs.open(path, mode, permissions);
  }

  async readFile(path: string, maxBytes: number): Promise<Uint8Array> {
    await this.before("readFile", path);
    return await this.#fs.readFile(path, maxBytes);
  }

  async writeFileAtomic(path: string, bytes: Uint8Array, permissions?: number): Promise<void> {
    await this.#fs.writeFileAtomic(path, bytes, permissions);
  }

  async link(existing: string, created: string): Promise<void> {
    await this.before("link", existing);
    this.links++;
    await this.#fs.link(existing, created);
  }

  async rename(from: string, to: string): Promise<void> {
    await this.#fs.rename(from, to);
  }

  async unlink(path: string): Promise<void> {
    await this.before("unlink", path);
    await this.#fs.unlink(path);
  }

  async makeDirectory(path: string, permissions?: number): Promise<void> {
    await this.#fs.makeDirectory(path, permissions);
  }

  async setAccess(path: string, permissions: number, owner?: Owner): Promise<void> {
    await this.#fs.setAccess(path, permissions, owner);
  }

  async removeTree(path: string): Promise<void> {
    await this.#fs.removeTree(path);
  }

  async syncDirectory(path: string): Promise<void> {
    await this.#fs.syncDirectory(path);
  }

  async space(path: string): Promise<DiskSpace> {
    return await this.#fs.space(path);
  }

  watch(directories: readonly string[], onChange: () => void): Watch {
    return this.#fs.watch(directories, onChange);
  }
}
