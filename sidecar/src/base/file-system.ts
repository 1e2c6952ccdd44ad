/**
 * The operating system's file system, or the simulator's, which loses unsynced bytes at a crash.
 *
 * Paths are absolute or relative to the process. For a missing file `stat` returns undefined, and
 * every other call throws `FileNotFound`. The other errors, all with `details.path`: `DiskFull`
 * (transient) for ENOSPC and EDQUOT, `FileDenied` (invalid) for EACCES, EPERM and EROFS,
 * `CrossDevice` (invalid) for EXDEV, `FileExists` (conflict) for EEXIST, and `FileSystemFailure`
 * (transient) for the rest.
 *
 * A symbolic link has the kind `link` and is never opened (`FileDenied`). Links in its parent path
 * are followed.
 */
export interface FileSystem {
  stat(path: string): Promise<FileStat | undefined>;
  /** Entries of a directory, sorted by name. */
  list(path: string): Promise<DirectoryEntry[]>;
  /**
   * `read` needs an existing file, `readWrite` creates a missing one, `createExclusive` fails if it
   * exists. A new file gets exactly `permissions`, regardless of the umask. Throws
   * `FileSystemFailure` for anything but a regular file.
   */
  open(
    path: string,
    mode: "read" | "readWrite" | "createExclusive",
    permissions?: number,
  ): Promise<FileHandle>;
  /** The whole content. Throws `FileTooLarge` (invalid) above `maxBytes`. */
  readFile(path: string, maxBytes: number): Promise<Uint8Array>;
  /**
   * After a crash the file has its old or its new content, never a mixture. Writes
   * `<path>.<unique>.tmp`, syncs it, renames it and syncs the directory. A crash may leave the
   * temporary file.
   */
  writeFileAtomic(path: string, bytes: Uint8Array, permissions?: number): Promise<void>;
  /** Creates a hard link. Both paths must be on one file system. */
  link(existing: string, created: string): Promise<void>;
  /** Replaces a file at `to`. Does nothing if both are links to the same file. */
  rename(from: string, to: string): Promise<void>;
  /** No error if absent. */
  unlink(path: string): Promise<void>;
  /** Creates the parents too, all with `permissions` (0755). No error if it exists. */
  makeDirectory(path: string, permissions?: number): Promise<void>;
  /**
   * Sets the permissions (0o777) and the owner of a file or directory. In between it is never more
   * open than before or afterwards. Throws `FileDenied` if this process may not do it.
   */
  setAccess(path: string, permissions: number, owner?: Owner): Promise<void>;
  /** Removes a directory with its content. No error if absent. */
  removeTree(path: string): Promise<void>;
  /** Makes new, renamed and removed names in the directory survive a power failure. */
  syncDirectory(path: string): Promise<void>;
  /** Measures the space of the file system that has `path`. */
  space(path: string): Promise<DiskSpace>;
  /**
   * Calls `onChange` soon after a change directly in one of the directories. It may call without a
   * change, and combines the changes of a burst. It is only a hint: correctness never depends on
   * it. Missing directories are ignored.
   */
  watch(directories: readonly string[], onChange: () => void): Watch;
}

export interface DiskSpace {
  /** What an unprivileged user can still write. */
  readonly freeBytes: number;
  readonly sizeBytes: number;
}

export interface Watch {
  close(): void;
}

/** The numbers of the user and the group that own a file. */
export interface Owner {
  readonly uid: number;
  readonly gid: number;
}

export interface FileStat {
  readonly size: number;
  /** Nanoseconds since 1970. */
  readonly modifiedNs: bigint;
  /** When the file was created, if that is known. */
  readonly bornNs?: bigint | undefined;
  readonly inode: bigint;
  readonly device: bigint;
  readonly links: number;
  /** Permission bits, e.g. 0o644. */
  readonly permissions: number;
  readonly owner: Owner;
  readonly kind: EntryKind;
}

/** `other`: a socket, a pipe or a device. */
export type EntryKind = "file" | "directory" | "link" | "other";

export interface DirectoryEntry {
  readonly name: string;
  readonly kind: EntryKind;
}

export interface FileHandle {
  /** Reads up to `target.length` bytes at `position`; fewer only at the end of the file. */
  read(target: Uint8Array, position: number): Promise<number>;
  /** Writes all of `bytes` at `position`. After an error (`DiskFull`), a part may be written. */
  write(bytes: Uint8Array, position: number): Promise<void>;
  truncate(size: number): Promise<void>;
  /** `Data` may leave out times, permissions and owner, which saves a commit of the journal. */
  sync(what?: "Data"): Promise<void>;
  stat(): Promise<FileStat>;
  close(): Promise<void>;
}
