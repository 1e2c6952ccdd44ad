/**
 * A RocksDB checkpoint consists of extra files, and later writes may refer to it or delete what it
 * replaces. So those writes must wait for its upload. A master can avoid that by "staging" the
 * checkpoint: it gives the directory a reserved name, which says that nothing relies on it yet. A
 * staged checkpoint stays out of the cuts until its tables are uploaded.
 *
 * A name such as `42.tmp` is not enough. A master may commit a record that refers to such a
 * directory, and rename it afterward.
 */
import { basename, dirname } from "node:path/posix";
import { SMALL_FILE_BYTES_MAX } from "../../../log/format/entry.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import type { ExtraFile } from "../../disk/files/extra-files.ts";
import type { Cut } from "../source/cut.ts";
import type { ShippedFileSet } from "../source/shipped-file-set.ts";
import { replicatedPath } from "./extra-file-plan.ts";

/** RocksDB adds `.tmp` to the name while it builds the checkpoint. */
const STAGED_NAME = /\.metamaster-staged(\.tmp)?$/;

/** Returns whether the file is a table or a blob file that is too large to be shipped inline. */
export function isLargeTable({ path, stat }: ExtraFile): boolean {
  return stat.kind === "file" && stat.size > SMALL_FILE_BYTES_MAX && hasTableName(path);
}

/** Returns whether the log has an extra file or a directory at this file's path. */
export function isInLog({ path }: ExtraFile, shipped: ShippedFileSet): boolean {
  return shipped.files.has(replicatedPath(path));
}

/**
 * Returns the directories of the staged checkpoints in a cut. Returns none if the master has
 * removed a database or another checkpoint, because a staged checkpoint may be the replacement.
 */
export function stagedDirectories(cut: Cut, shipped: ShippedFileSet): ReadonlySet<string> {
  const candidates = cut.extraFiles.filter(({ path }) => isInStagedDirectory(path));
  const directories = [...Map.groupBy(candidates, ({ path }) => dirname(path))]
    .filter(([, files]) => files.every(isRocksDbFile))
    .map(([directory]) => directory);
  return new Set(directories.length === 0 || hasRemovedData(cut, shipped) ? [] : directories);
}

/** Returns whether a file has a name that RocksDB gives to the files of a checkpoint. */
function isRocksDbFile({ path, stat }: ExtraFile): boolean {
  return stat.kind === "file" && parseFileName(basename(path)) !== undefined;
}

/** Returns whether the cut lacks a database or a table of a finished checkpoint that the log has. */
function hasRemovedData({ databases, extraFiles }: Cut, shipped: ShippedFileSet): boolean {
  if (shipped.databases.some((name) => databases.get(name)?.manifest === undefined)) return true;
  const present = new Set(extraFiles.map(({ path }) => replicatedPath(path)));
  return shipped
    .filesOf("")
    .some((file) => !present.has(file) && hasTableName(file) && !isInStagedDirectory(file));
}

function isInStagedDirectory(path: string): boolean {
  return STAGED_NAME.test(dirname(path));
}

function hasTableName(path: string): boolean {
  const type = parseFileName(basename(path))?.type;
  return type === "table" || type === "blob";
}
