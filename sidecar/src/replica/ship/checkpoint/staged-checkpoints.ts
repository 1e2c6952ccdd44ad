/**
 * A RocksDB checkpoint consists of extra files, and later writes may refer to it or delete what it
 * replaces. So those writes must wait for its upload. But RocksDB builds a checkpoint in a
 * directory whose name ends with `.tmp`, and nothing relies on it until it has its final name. Such
 * a checkpoint is "staged". It stays out of the cuts until its tables are uploaded.
 */
import { basename, dirname } from "node:path/posix";
import { SMALL_FILE_BYTES_MAX, type ImagePath } from "../../../log/format/entry.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import {
  EXTRA_FILES,
  type ExtraFile,
  type ExtraFileListing,
} from "../../disk/files/extra-files.ts";
import type { Cut } from "../source/cut.ts";
import type { ShippedImage } from "../source/shipped-image.ts";

const STAGED_SUFFIX = ".tmp";

/** Returns whether the file is a table or a blob file that is too large to be shipped inline. */
export function isLargeTable({ path, stat }: ExtraFile): boolean {
  return stat.kind === "file" && stat.size > SMALL_FILE_BYTES_MAX && hasTableName(path);
}

/** Returns whether the log has an extra file or a directory at this file's path. */
export function isInLog({ path }: ExtraFile, shipped: ShippedImage): boolean {
  return shipped.files.has(imagePathOf(path));
}

/**
 * Returns the directories of the staged checkpoints in a cut. Returns none if the master has
 * removed a database or another checkpoint, because a staged checkpoint may be the replacement.
 */
export function stagedDirectories(cut: Cut, shipped: ShippedImage): ReadonlySet<string> {
  const candidates = cut.extraFiles.filter(({ path }) => isInStagedDirectory(path));
  const directories = [...Map.groupBy(candidates, ({ path }) => dirname(path))]
    .filter(([, files]) => looksLikeCheckpoint(files))
    .map(([directory]) => directory);
  return new Set(directories.length === 0 || hasRemovedData(cut, shipped) ? [] : directories);
}

/** Returns whether these files of one directory are a RocksDB checkpoint, or the beginning of one. */
function looksLikeCheckpoint(files: ExtraFileListing): boolean {
  const types = files.map(({ path, stat }) =>
    stat.kind === "file" ? parseFileName(basename(path))?.type : undefined,
  );
  if (types.includes(undefined) || types.includes("identity")) return false;
  // RocksDB links the tables before it writes CURRENT.
  return (
    types.includes("current") || files.filter(isLargeTable).every(({ stat }) => stat.links > 1)
  );
}

/** Returns whether the cut lacks a database or a table of a finished checkpoint that the log has. */
function hasRemovedData({ databases, extraFiles }: Cut, shipped: ShippedImage): boolean {
  if (shipped.databases.some((name) => databases.get(name)?.manifest === undefined)) return true;
  const present = new Set(extraFiles.map(({ path }) => imagePathOf(path)));
  return shipped
    .filesOf("")
    .some((file) => !present.has(file) && hasTableName(file) && !isInStagedDirectory(file));
}

function isInStagedDirectory(path: string): boolean {
  return dirname(path).endsWith(STAGED_SUFFIX);
}

function hasTableName(path: string): boolean {
  const type = parseFileName(basename(path))?.type;
  return type === "table" || type === "blob";
}

function imagePathOf(path: string): ImagePath {
  return `${EXTRA_FILES}/${path}`;
}
