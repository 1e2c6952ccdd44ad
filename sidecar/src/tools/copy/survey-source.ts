import { constants, type BigIntStats } from "node:fs";
import { open } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { crc32 } from "node:zlib";
import { hasCode, MetaMasterError } from "../../base/errors.ts";
import type { DirectoryEntry, FileSystem } from "../../base/file-system.ts";
import { findWalDirectory, looksLikeDatabase } from "../../replica/disk/files/find-database.ts";
import { newestOptions, parseFileName } from "../../rocksdb/file-names.ts";
import { flushesWalManually, OPTIONS_BYTES_MAX } from "../../rocksdb/options-file.ts";
import { BATCH_SIZE, inodeKey, unlessMissing, walkTree, type TreeEntry } from "./walk-tree.ts";

/** The unit in which ext4 and XFS allocate space. */
export const BLOCK_BYTES = 4096;

/** Adds up the sizes of the entries of a tree. A file with several hard links counts once. */
export class TreeSize {
  /** The sum of the files' lengths. */
  bytes = 0;
  /** The number of regular files and symbolic links, with each hard link. */
  files = 0;
  /** The space that a copy needs on a disk: whole blocks, and no holes. */
  diskBytes = 0;
  /** The number of inodes that a copy needs. */
  inodes = 0;
  /**
   * A checksum of the files' paths, lengths and modification times, which doesn't depend on the
   * order of the walk.
   */
  fingerprint = 0;
  /** The latest modification time of a regular file. */
  newestMs = 0;
  readonly #linked = new Set<string>();

  add({ kind, path, stat }: TreeEntry): void {
    if (kind === "Leave") return;
    if (kind !== "Enter") {
      this.files++;
      this.fingerprint = (this.fingerprint + crc32(`${path} ${stat.size} ${stat.mtimeNs}`)) >>> 0;
    }
    if (kind === "File" && stat.nlink > 1n) {
      if (this.#linked.has(inodeKey(stat))) return;
      this.#linked.add(inodeKey(stat));
    }

    this.inodes++;
    if (kind === "Enter") this.diskBytes += BLOCK_BYTES;
    if (kind !== "File") return;
    const stored = hasHoles(path, stat) ? allocatedBytes(stat) : Number(stat.size);
    this.diskBytes += Math.ceil(stored / BLOCK_BYTES) * BLOCK_BYTES;
    this.bytes += Number(stat.size);
    this.newestMs = Math.max(this.newestMs, Number(stat.mtimeMs));
  }
}

/**
 * Returns whether a file is sparse. RocksDB's files never are: if they take less space than their
 * length, the file system has compressed them, and a copy may need the full length.
 */
export function hasHoles(path: string, stat: BigIntStats): boolean {
  return allocatedBytes(stat) < stat.size && parseFileName(basename(path)) === undefined;
}

function allocatedBytes({ blocks }: BigIntStats): number {
  return Number(blocks) * 512;
}

/**
 * Walks the old volumes below `from`, adds everything to `size`, and returns the directories of the
 * RocksDB databases, relative to `from` and sorted. It changes nothing, so the master may run.
 *
 * Throws `CopySourceInvalid` if there is no database, `FileDenied` if a file can't be read, and
 * `UsageInvalid` if it meets one of `targetDirectories`, which holds results of `inodeKey`.
 */
export async function surveySource(
  from: string,
  size: TreeSize,
  targetDirectories: ReadonlySet<string>,
  signal: AbortSignal,
): Promise<string[]> {
  const databases: string[] = [];
  // For each directory that the walk is in, one of RocksDB's files of each type.
  const samples = new Map<string, Map<string, DirectoryEntry>>();
  const unchecked: string[] = [];
  const checkAllReadable = (): Promise<unknown> =>
    Promise.all(unchecked.splice(0).map((path) => checkReadable(path)));

  try {
    for await (const entry of walkTree(from, signal)) {
      const { kind, path, stat } = entry;
      size.add(entry);
      if (kind === "Enter") {
        if (targetDirectories.has(inodeKey(stat))) throw overlapError(join(from, path));
        samples.set(path || ".", new Map());
      } else if (kind === "Leave") {
        const directory = path || ".";
        if (isRocksDb(samples.get(directory) ?? new Map())) databases.push(directory);
        samples.delete(directory);
      } else if (kind === "File") {
        unchecked.push(join(from, path));
        if (unchecked.length >= BATCH_SIZE) await checkAllReadable();
        const name = basename(path);
        const type = parseFileName(name)?.type;
        if (type !== undefined) samples.get(dirname(path))?.set(type, { name, kind: "file" });
      }
    }
    await checkAllReadable();
  } catch (error) {
    if (!hasCode(error, "FileDenied")) throw error;
    throw new MetaMasterError("FileDenied", error.message, {
      cause: error,
      hint: "Let the master's user read it, or remove it if the master doesn't need it.",
      details: error.details,
    });
  }

  if (databases.length > 0) return databases.toSorted();
  throw new MetaMasterError("CopySourceInvalid", `There is no RocksDB database below ${from}.`, {
    details: { path: from },
  });
}

/** Returns whether a directory with these files, one of each type, is a RocksDB database. */
function isRocksDb(samples: ReadonlyMap<string, DirectoryEntry>): boolean {
  // LevelDB has CURRENT, LOCK and a MANIFEST too, but neither of these files.
  const hasOwnFile = samples.has("identity") || samples.has("options");
  return hasOwnFile && looksLikeDatabase([...samples.values()]);
}

/**
 * Throws `WalElsewhere` if a member with the data directory `from` would not find the `wal_dir` of
 * one of the databases. A member doesn't see the master's mounts, and looks for a folder whose path
 * is an ending of `wal_dir`.
 */
export async function checkWalDirectories(
  fs: FileSystem,
  from: string,
  databases: readonly string[],
): Promise<void> {
  // A member also accepts its data directory itself as `wal_dir`, but that path is unknown here.
  if ((await fs.list(from)).some(({ name }) => parseFileName(name)?.type === "wal")) return;

  const deps = { fs, dataDirectory: from, isExcluded: () => false };
  for (const database of databases) {
    const entries = await fs.list(join(from, database)).catch((error: unknown) => {
      if (hasCode(error, "FileNotFound")) return [];
      throw error;
    });
    // Without LOCK it is a copy that no master has opened, and a member ignores its `wal_dir`.
    if (!entries.some(({ name }) => name === "LOCK")) continue;

    const wals = await findWalDirectory(deps, database === "." ? "" : database, entries);
    if (wals === undefined || !("elsewhere" in wals)) continue;
    throw new MetaMasterError(
      "WalElsewhere",
      `The database ${database} has its WALs in ${wals.elsewhere}, and the adopted volumes have no folder with WALs whose path is an ending of that.`,
      {
        hint: "Set the master's `wal_dir` to a directory on an adopted volume, and use no symbolic link in it.",
        details: { database, directory: wals.elsewhere },
      },
    );
  }
}

/**
 * Throws `MasterUnsuited` if one of the databases below `from` was last opened with
 * `manual_wal_flush`, whose writes `durability: OnReply` can't protect.
 */
export async function checkWalFlushes(
  fs: FileSystem,
  from: string,
  databases: readonly string[],
): Promise<void> {
  for (const database of databases) {
    const options = await readNewestOptions(fs, join(from, database));
    if (options === undefined || !flushesWalManually(options)) continue;
    throw new MetaMasterError(
      "MasterUnsuited",
      `The database ${database} has manual_wal_flush, so the master may reply before it writes to the WAL. \`durability: OnReply\` can't protect such writes.`,
      { details: { database } },
    );
  }
}

/**
 * Returns the newest OPTIONS file of an opened database. Returns undefined if there is none, or if
 * the running master has just removed it.
 */
async function readNewestOptions(
  fs: FileSystem,
  directory: string,
): Promise<Uint8Array | undefined> {
  try {
    const entries = await fs.list(directory);
    const name = newestOptions(entries);
    // Without LOCK it is a copy that no master has opened.
    if (name === undefined || !entries.some((each) => each.name === "LOCK")) return undefined;
    return await fs.readFile(join(directory, name), OPTIONS_BYTES_MAX);
  } catch (error) {
    if (hasCode(error, "FileNotFound")) return undefined;
    throw error;
  }
}

/** Opens a file for reading and closes it again. A file that has vanished is no error. */
async function checkReadable(path: string): Promise<void> {
  const file = await unlessMissing("read", path, open(path, constants.O_RDONLY));
  await file?.close();
}

function overlapError(path: string): MetaMasterError {
  return new MetaMasterError("UsageInvalid", `${path} is part of both --source and --to.`, {
    hint: "Give --to a new volume.",
  });
}
