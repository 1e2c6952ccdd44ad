/**
 * Finds damaged files by comparing the disk with a file set.
 *
 * A standby's disk must match the file set. A primary's disk may be ahead of it, because its master
 * has appended to files and deleted obsolete ones. There, each database's own MANIFEST decides
 * whether a missing file is obsolete or lost.
 */
import { findTableDamage } from "./table-damage.ts";
import { hasOnlyBlockBasedTables, hasTwoPhaseCommit } from "./database/newest-options.ts";
import { findFileFault, MISSING } from "./file-fault.ts";
import {
  parseCurrent,
  parseFileName,
  newestOptions,
  type FileName,
} from "../../rocksdb/file-names.ts";
import { settledAtMs } from "./files/listing.ts";
import { hasCode } from "../../base/errors.ts";
import { checkDatabase } from "./database/consistency.ts";
import type { LocalDatabase } from "./database/local-database.ts";
import { listDataDirectory } from "./local-files.ts";
import { findLostWrites } from "./lost-writes.ts";
import type { Damage } from "./known-damage.ts";
import type { FileSet, ReplicatedFile } from "../../log/format/file-set.ts";
import type { ReplicaDeps } from "./replica-deps.ts";
import { hasIdentity, type FileIdentity } from "./local-state.ts";
import { databaseOf } from "../../log/format/database-name.ts";
import type { ReplicatedPath } from "../../log/format/entry.ts";

/** How a disk may differ from a file set. */
export interface Expectation {
  /**
   * A master has used the disk since it held the file set. So files may have grown, and those that
   * the master's own MANIFEST calls obsolete may be gone.
   */
  readonly isAhead: boolean;
  /**
   * The file set has the master's changes to extra files up to this time, in milliseconds since 1970.
   * Extra files that were changed later or are missing are not compared. With Infinity, all are
   * compared.
   */
  readonly shippedThroughMs: number;
  /**
   * The time limit for reading tables, in milliseconds from the start of the comparison, because
   * they may be too large to read them all. After that, tables are compared only by size.
   */
  readonly tablesMs: number;
  /**
   * The inode, size and modification time that files had when they were last verified. A table that
   * was modified in place since then is read even after `tablesMs`. For an unchanged chunked file,
   * `tablesMs` applies as for a table.
   */
  readonly identities?: ReadonlyMap<ReplicatedPath, FileIdentity>;
}

/** The disk must hold the file set and nothing newer. Reads no tables. */
export const EXACT: Expectation = { isAhead: false, shippedThroughMs: Infinity, tablesMs: 0 };

/**
 * The time limit for reading tables before a master starts. It is short because it delays every
 * failover.
 */
export const TABLES_BEFORE_OPEN_MS = 250;

type Deps = Pick<ReplicaDeps, "fs" | "clock" | "layout" | "manifests" | "folders">;

/**
 * Compares the files on the disk with the file set, and returns those that are missing or differ
 * more than `expectation` allows. If the disk is ahead, it also checks each database for lost
 * writes and damaged new tables. Changes no file, and reads nothing from the bucket.
 */
export async function findDamage(
  replica: Deps,
  fileSet: FileSet,
  expectation: Expectation,
  signal: AbortSignal,
): Promise<Damage[]> {
  const { clock, layout } = replica;
  const untilMs = clock.monotonicMs() + expectation.tablesMs;
  const found: Damage[] = [];
  const databases = expectation.isAhead ? await readDatabases(replica, fileSet, found) : undefined;

  for (const each of withTablesLast(fileSet)) {
    const [path] = each;
    // The primary removes excluded files from the log as soon as its epoch begins.
    if (expectation.isAhead && layout.isExcluded(layout.toLocal(path))) continue;
    const root = layout.rootOf(path);
    if (root === undefined && !(await isShipped(replica, path, expectation))) continue;
    const database = root && databases?.get(root.database);
    if (database !== undefined && (await isObsolete(replica, database, each))) continue;

    const fault = await findFaultWithinTimeLimit(
      replica,
      each,
      { ...expectation, untilMs },
      signal,
    );
    if (
      fault === MISSING &&
      database !== undefined &&
      mayBeFlushed(layout.nameOf(path), database)
    ) {
      found.push({ path, fault: MAY_BE_FLUSHED });
    } else if (fault !== undefined) {
      found.push({ path, fault });
    }
  }

  for (const database of databases?.values() ?? []) {
    const fault = await findLostWrites(replica, database, fileSet);
    if (fault !== undefined) found.push({ path: `${database.location.name}/`, fault });
    found.push(...(await findDamagedNewTables(replica, database, { fileSet, untilMs }, signal)));
  }
  return found;
}

/** Lists the files of a file set with their paths, the tables after all others. */
function withTablesLast({ files }: FileSet): (readonly [ReplicatedPath, ReplicatedFile])[] {
  const all = [...files];
  const tables = all.filter(([, { kind }]) => kind === "table");
  const others = all.filter(([, { kind }]) => kind !== "table");
  return [...others, ...tables];
}

/**
 * Reads and checks the databases on the disk, and returns them by name. A database that RocksDB
 * could not open is appended to `found` as damage instead.
 */
async function readDatabases(
  replica: Deps,
  fileSet: FileSet,
  found: Damage[],
): Promise<ReadonlyMap<string, LocalDatabase>> {
  const databases = new Map<string, LocalDatabase>();
  for (const location of (await listDataDirectory(replica, fileSet)).databases) {
    try {
      const database = await checkDatabase(replica, location);
      if (database !== undefined) databases.set(location.name, database);
    } catch (error) {
      if (!hasCode(error, "ImageIncomplete")) throw error;
      found.push({ path: `${location.name}/`, fault: `is incomplete: ${error.details["reason"]}` });
    }
  }
  return databases;
}

/**
 * Returns whether the last change of an extra file is certainly in the file set, judging by its
 * modification time. A missing file gives false, unless all changes were shipped.
 */
export async function isShipped(
  { fs, layout, clock }: Deps,
  extraFile: ReplicatedPath,
  { shippedThroughMs }: Pick<Expectation, "shippedThroughMs">,
): Promise<boolean> {
  if (shippedThroughMs === Infinity) return true;
  // The clock was set back, so a later change has an earlier time.
  if (clock.wallMs() < shippedThroughMs) return false;
  const stat = await fs.stat(layout.toLocal(extraFile));
  if (stat === undefined) return false;
  return settledAtMs(stat.modifiedNs) < shippedThroughMs;
}

/**
 * Returns whether the database's own files show that RocksDB has replaced or deleted this file of
 * the file set on purpose, so that the difference is no damage. A missing table or blob file always
 * counts as obsolete, so the database must have passed `checkDatabase`. A missing IDENTITY or
 * archived WAL always counts too.
 */
async function isObsolete(
  { fs, layout }: Deps,
  { location, manifestNumber, state }: LocalDatabase,
  [path, file]: readonly [ReplicatedPath, ReplicatedFile],
): Promise<boolean> {
  const name = layout.nameOf(path);
  if (name?.type === "current") {
    return file.kind === "small" && parseCurrent(file.bytes, path).number < manifestNumber;
  }

  if (name === undefined || (await fs.stat(layout.toLocal(path))) !== undefined) return false;
  if (name.type === "manifest") return name.number < manifestNumber;
  if (name.type === "wal") {
    if (name.archived) return true;
    if (name.number >= state.oldestWalToKeep()) return false;
    if (state.minLogNumberToKeep > 0) return true;
    // With two-phase commit RocksDB deletes no WAL until it has recorded which ones to keep.
    return !(await hasTwoPhaseCommit(fs, location.path));
  }
  if (name.type === "options") {
    const newest = parseFileName(newestOptions(await fs.list(location.path)) ?? "");
    return newest?.type === "options" && newest.number > name.number;
  }
  // `checkDatabase` has found all live tables, and RocksDB needs no IDENTITY.
  return true;
}

/** The fault of a missing WAL that RocksDB may have deleted on purpose. See `mayBeFlushed`. */
export const MAY_BE_FLUSHED =
  "is missing, and RocksDB before 7.1 doesn't record whether all column families had flushed it";

/**
 * Returns whether the file is a WAL that RocksDB before 7.1 may have deleted after a flush. Those
 * versions delete a WAL without a MANIFEST edit for the column families that had no rows in it.
 */
function mayBeFlushed(name: FileName | undefined, { state }: LocalDatabase): boolean {
  if (name?.type !== "wal" || state.minLogNumberToKeep > 0) return false;
  return [...state.columnFamilies.values()].some(({ logNumber }) => logNumber > name.number);
}

/**
 * Verifies the live tables that the file set doesn't have yet against RocksDB's own checksums, and
 * returns the damaged ones. Starts no further table after `untilMs` on the monotonic clock.
 */
async function findDamagedNewTables(
  { fs, clock }: Deps,
  { location, state }: LocalDatabase,
  { fileSet, untilMs }: { readonly fileSet: FileSet; readonly untilMs: number },
  signal: AbortSignal,
): Promise<Damage[]> {
  const found: Damage[] = [];
  let isBlockBased: boolean | undefined;
  for (const name of state.liveFiles()) {
    const path = `${location.name}/${name}`;
    if (fileSet.files.has(path) || clock.monotonicMs() >= untilMs) continue;
    isBlockBased ??= await hasOnlyBlockBasedTables(fs, location.path);
    try {
      const local = `${location.path}/${name}`;
      const { damage } = await findTableDamage(fs, local, { name, isBlockBased }, signal);
      if (damage !== undefined) found.push({ path, fault: `is damaged: ${damage}` });
    } catch (error) {
      // The table has a file name in an old format, or a running master has deleted it.
      if (!hasCode(error, "FileNotFound") && !hasCode(error, "FileChanged")) throw error;
    }
  }
  return found;
}

const OUT_OF_TIME = new Error("no time is left for tables");

/**
 * Compares one file with the file set, and returns what is wrong with it, or undefined. A table or
 * chunked file that looks unchanged is read only until `untilMs` on the monotonic clock, and then
 * counts as intact.
 */
async function findFaultWithinTimeLimit(
  replica: Deps,
  each: readonly [ReplicatedPath, ReplicatedFile],
  { untilMs, identities, isAhead }: Expectation & { readonly untilMs: number },
  signal: AbortSignal,
): Promise<string | undefined> {
  const { fs, clock, layout } = replica;
  const [path, file] = each;
  const known = identities?.get(path);
  const isLarge = file.kind === "table" || file.kind === "chunked";
  const stat = isLarge ? await fs.stat(layout.toLocal(path)) : undefined;
  // RocksDB notices if one of its tables was replaced, but a master may not check an extra file.
  const isTrusted =
    file.kind === "table" && (isAhead || databaseOf(path) !== "" || known === undefined);
  const maySkip = isLarge && (isTrusted || hasIdentity(stat, known));
  const isModifiedInPlace = stat?.inode === known?.inode && stat?.modifiedNs !== known?.modifiedNs;
  if (!maySkip || stat?.size !== file.size || isModifiedInPlace) {
    return await findFileFault(replica, each, signal);
  }

  const checkTime = async (): Promise<void> => {
    if (clock.monotonicMs() >= untilMs) throw OUT_OF_TIME;
  };
  try {
    await checkTime();
    return await findFileFault(replica, each, signal, checkTime);
  } catch (error) {
    if (error === OUT_OF_TIME) return undefined;
    throw error;
  }
}

/** Returns the sizes of the file set's WALs and MANIFESTs in bytes, by path. */
export function appendFileSizes({ files }: Pick<FileSet, "files">): Map<ReplicatedPath, number> {
  const sizes = new Map<ReplicatedPath, number>();
  for (const [path, file] of files) if (file.kind === "append") sizes.set(path, file.size);
  return sizes;
}
