import { MetaMasterError, hasCode } from "../../base/errors.ts";
import type { FileStat, FileSystem } from "../../base/file-system.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import { checkBlobFile, hasBlobMagic } from "../../rocksdb/table/check-blob-file.ts";
import { checkTable, FOOTER_BYTES, hasTableMagic } from "../../rocksdb/table/check-table.ts";
import { READ_BYTES_MAX, type TableCheck } from "../../rocksdb/table/table-check.ts";
import { identityOf } from "./file-digests.ts";

/** Describes the table or blob file that `findTableDamage` should verify. */
export interface CheckedTable {
  /** RocksDB's name of the file, such as `000012.sst` or `000013.blob`. */
  readonly name: string;
  /**
   * The database uses only block-based tables, so a file without a known magic number is damaged.
   */
  readonly isBlockBased: boolean;
}

/**
 * The result of `findTableDamage`, which is empty for an intact file. Each reason is a clause, such
 * as "the footer fails its checksum".
 */
export interface TableDamage {
  readonly damage?: string;
  /** Why a part of the file could not be verified. */
  readonly unchecked?: string;
}

/**
 * Verifies a table or blob file against RocksDB's own checksums, and returns why it is damaged or
 * could not be verified, or `{}`. An unfinished file and EIO count as damage. Throws `FileNotFound`
 * if the file is gone, and `FileChanged` (transient) if it changes during the check.
 */
export async function findTableDamage(
  fs: FileSystem,
  path: string,
  { name, isBlockBased }: CheckedTable,
  signal: AbortSignal,
): Promise<TableDamage> {
  let check: TableCheck;
  try {
    check = await checkFile(fs, path, name, signal);
  } catch (error) {
    if (hasCode(error, "FileSystemFailure") && error.details["errno"] === "EIO") {
      return { damage: "the disk can't read the file (EIO)" };
    }
    throw error;
  }

  if (check.kind === "intact") return {};
  if (check.kind === "damaged") return { damage: check.reason };
  if (check.kind === "unchecked") return { unchecked: check.reason };
  const reason = "the file doesn't end with a magic number of RocksDB";
  return isBlockBased ? { damage: reason } : { unchecked: reason };
}

/**
 * Returns whether a table or blob file of `size` bytes ends in a footer with RocksDB's magic
 * number. RocksDB writes the footer last. Throws `FileNotFound`.
 */
export async function hasFooter(fs: FileSystem, path: string, size: number): Promise<boolean> {
  if (size < FOOTER_BYTES) return false;
  const file = await fs.open(path, "read");
  try {
    const tail = new Uint8Array(FOOTER_BYTES);
    await file.read(tail, size - FOOTER_BYTES);
    return path.endsWith(".blob") ? hasBlobMagic(tail) : hasTableMagic(tail);
  } finally {
    await file.close();
  }
}

/**
 * Verifies the checksums of a file as a table or a blob file, depending on `name`, and returns the
 * result. Throws `FileChanged` or `FileNotFound` if the file changes or disappears meanwhile.
 */
async function checkFile(
  fs: FileSystem,
  path: string,
  name: string,
  signal: AbortSignal,
): Promise<TableCheck> {
  const file = await fs.open(path, "read");
  try {
    const stat = await file.stat();
    const buffer = new Uint8Array(Math.min(READ_BYTES_MAX, stat.size));
    const read = async (offset: number, length: number): Promise<Uint8Array> => {
      const bytes = buffer.subarray(0, length);
      if ((await file.read(bytes, offset)) < length) {
        throw changedOrDeletedError(path, await fs.stat(path));
      }
      return bytes;
    };
    const verify = parseFileName(name)?.type === "blob" ? checkBlobFile : checkTable;
    const check = await verify({ size: stat.size, read }, signal);

    // To delete a file slowly, RocksDB renames and then truncates it (file/delete_scheduler.cc).
    const now = await fs.stat(path);
    if (now === undefined || identityOf(now) !== identityOf(stat)) {
      throw changedOrDeletedError(path, now);
    }
    return check;
  } finally {
    await file.close();
  }
}

/**
 * Builds the error for a file that changed while it was read: `FileNotFound` if `now` is undefined,
 * or else `FileChanged`.
 */
function changedOrDeletedError(path: string, now: FileStat | undefined): MetaMasterError {
  const details = { path };
  if (now === undefined) {
    return new MetaMasterError("FileNotFound", `${path} was deleted while it was read.`, {
      details,
    });
  }
  return new MetaMasterError("FileChanged", `${path} changed while it was read.`, { details });
}
