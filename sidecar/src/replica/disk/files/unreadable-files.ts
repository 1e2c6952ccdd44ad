/**
 * Decides which unreadable files are left out of the replication.
 *
 * An unrelated file that this process may not read, such as root's `nohup.out`, must not stop the
 * writes. But leaving out a file that the log has would remove it on all members, and leaving out a
 * database would lose its writes. In these two cases reading fails as usual, and a primary then
 * hands over.
 */
import { posix } from "node:path";
import { hasCode } from "../../../base/errors.ts";
import type { FileStat, FileSystem } from "../../../base/file-system.ts";
import { isWithin } from "../../../base/glob.ts";
import type { ReplicatedPath } from "../../../log/format/entry.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import { EXTRA_FILES, type ExtraFile } from "./extra-files.ts";
import { directoriesOf, type DatabaseLocation } from "./layout.ts";

const OWNER_READS = 0o400;

/** The files and directories that the log has. */
export type LoggedFiles = ReadonlyMap<ReplicatedPath, { readonly kind: string }>;

/** A file or directory that this process may not read. */
export interface UnreadableFile extends ExtraFile {
  /** The `FileDenied` error of the attempt to read it. */
  readonly error: Error;
}

/** Finds the files and directories that this process may not read. */
export class UnreadableFiles {
  readonly #fs: FileSystem;
  /**
   * The combinations of type, permissions and owner that were readable. A data directory has only a
   * few.
   */
  readonly #readable = new Set<string>();

  constructor(fs: FileSystem) {
    this.#fs = fs;
  }

  /**
   * Returns whether a file with the same type, owner and permissions was readable before, so that
   * this one needs no test.
   */
  isKnownReadable(stat: FileStat): boolean {
    return this.#readable.has(accessOf(stat));
  }

  /**
   * Tries to read a file or a directory. Returns it with the error if its permissions forbid that,
   * or else undefined. Remembers a success for `isKnownReadable`.
   */
  async tryToRead(file: ExtraFile): Promise<UnreadableFile | undefined> {
    const error = await readError(this.#fs, file.local, file.stat.kind);
    if (error === undefined) this.#readable.add(accessOf(file.stat));
    // The code that reads the file meets any other error again, and knows what it means.
    return isDenied(error) ? { ...file, error } : undefined;
  }

  /** Throws the error of the first of these files that may be a database, or a part of one. */
  async checkNoDatabase(
    files: readonly UnreadableFile[],
    databases: readonly DatabaseLocation[],
  ): Promise<void> {
    // RocksDB writes CURRENT whenever it opens a database, so its owner is the master's user.
    const [first] = databases;
    const masterUid = first && (await this.#fs.stat(`${first.path}/CURRENT`))?.owner.uid;

    for (const { local, stat, error } of files) {
      if (directoriesOf(databases).some((directory) => isWithin(local, directory))) throw error;
      const mayBeOfMaster = masterUid === undefined || masterUid === stat.owner.uid;
      const mayBeOfDatabase =
        stat.kind === "directory" || parseFileName(posix.basename(local)) !== undefined;
      if (mayBeOfMaster && mayBeOfDatabase && (stat.permissions & OWNER_READS) !== 0) throw error;
    }
  }
}

/** Whether the permissions of a directory keep this process from reading it. */
export async function isUnreadableDirectory(fs: FileSystem, path: string): Promise<boolean> {
  return isDenied(await readError(fs, path, "directory"));
}

/** Returns the error of an attempt to read a file or a directory, or undefined if it succeeds. */
async function readError(fs: FileSystem, path: string, kind: FileStat["kind"]): Promise<unknown> {
  try {
    if (kind === "directory") {
      await fs.list(path);
      // Looking up any name in it needs another permission than listing it.
      await fs.stat(`${path}/CURRENT`);
    } else {
      await (await fs.open(path, "read")).close();
    }
    return undefined;
  } catch (error) {
    return error;
  }
}

/**
 * Returns whether missing permissions (EACCES) have caused an error, and not a read-only file
 * system, for example.
 */
export function isDenied(error: unknown): error is Error {
  return hasCode(error, "FileDenied") && error.details["errno"] === "EACCES";
}

/** Whether the log has this file, or a file in this directory. */
export function isLogged({ path, stat }: ExtraFile, logged: LoggedFiles): boolean {
  const replicatedPath = `${EXTRA_FILES}/${path}`;
  if (stat.kind !== "directory") return logged.has(replicatedPath);
  for (const [other, { kind }] of logged) {
    if (kind !== "directory" && isWithin(replicatedPath, other)) return true;
  }
  return false;
}

/** Returns a key of a file's type, permissions and owner. */
function accessOf({ kind, permissions, owner }: FileStat): string {
  return `${kind} ${permissions} ${owner.uid} ${owner.gid}`;
}
