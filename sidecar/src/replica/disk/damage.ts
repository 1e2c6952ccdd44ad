import { findTableDamage } from "./table-damage.ts";
import { hasOnlyBlockBasedTables, hasTwoPhaseCommit } from "./database/newest-options.ts";
import { faultOf, MISSING } from "./file-fault.ts";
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
import type { ImageState, ImageFile } from "../../log/format/image-state.ts";
import type { ReplicaDeps } from "./replica-deps.ts";
import { hasIdentity, type FileIdentity } from "./local-state.ts";
import { databaseOf } from "../../log/format/database-name.ts";
import type { ImagePath } from "../../log/format/entry.ts";
import { instanceAt, type RemovedDatabases } from "./database/removed-databases.ts";

/** How a disk may differ from an image. */
export interface Expectation {
  /**
   * A master has used the disk since it held the image. So files may have grown, and those that the
   * master's own MANIFEST calls obsolete may be gone.
   */
  readonly isAhead: boolean;
  /**
   * The master's changes of extra files are in the image up to this time, in milliseconds since 1970.
   * Files that were changed or removed later are not compared. Infinity: all are.
   */
  readonly shippedThroughMs: number;
  /**
   * Tables may be too large to read them all. They are read until the comparison has taken this
   * many milliseconds. The others are compared by size.
   */
  readonly tablesMs: number;
  /**
   * Tables that have another modification time now are always read. Chunked files that still have
   * their identity count as tables.
   */
  readonly identities?: ReadonlyMap<ImagePath, FileIdentity>;
  readonly removed?: RemovedDatabases | undefined;
}

/** The disk must hold the image and nothing newer. Reads no tables. */
export const EXACT: Expectation = { isAhead: false, shippedThroughMs: Infinity, tablesMs: 0 };

/** `tablesMs` before a master starts. It adds to every failover. */
export const TABLES_BEFORE_OPEN_MS = 250;

type Deps = Pick<ReplicaDeps, "fs" | "clock" | "layout" | "manifests" | "folders">;

/** Compares the bytes on the disk with the image. Reads nothing from the bucket. */
export async function findDamage(
  replica: Deps,
  whole: ImageState,
  expectation: Expectation,
  signal: AbortSignal,
): Promise<Damage[]> {
  const { clock, layout } = replica;
  const untilMs = clock.monotonicMs() + expectation.tablesMs;
  const found: Damage[] = [];
  const databases = expectation.isAhead ? await readDatabases(replica, whole, found) : undefined;
  const image = await withoutRemoved(replica, whole, expectation, signal);
  const files = [...image.files];
  const isTable = ([, { kind }]: (typeof files)[number]): boolean => kind === "table";
  for (const each of [...files.filter((file) => !isTable(file)), ...files.filter(isTable)]) {
    const [path] = each;
    // The first cut of an epoch removes it from the log.
    if (expectation.isAhead && layout.isExcluded(layout.toLocal(path))) continue;
    const root = layout.rootOf(path);
    if (root === undefined && !(await isShipped(replica, path, expectation))) continue;
    const database = root && databases?.get(root.database);
    if (database !== undefined && (await isObsolete(replica, database, each))) continue;
    const fault = await faultInTime(replica, each, { ...expectation, untilMs }, signal);
    if (fault === MISSING && database !== undefined && mayBeFlushed(layout.nameOf(path), database))
      found.push({ path, fault: MAY_BE_FLUSHED });
    else if (fault !== undefined) found.push({ path, fault });
  }
  for (const database of databases?.values() ?? []) {
    const fault = await findLostWrites(replica, database, image);
    if (fault !== undefined) found.push({ path: `${database.location.name}/`, fault });
    found.push(...(await checkNewTables(replica, database, { image, untilMs }, signal)));
  }
  return found;
}

async function withoutRemoved(
  replica: Deps,
  image: ImageState,
  { removed }: Expectation,
  signal: AbortSignal,
): Promise<ImageState> {
  if (!removed?.size) return image;
  const names = new Set<string>();
  for (const location of replica.layout.databasesOf(image.files)) {
    if (removed.get(location.name) !== (await instanceAt(replica.fs, location))) continue;
    // If only the bucket's answer was lost, the image has the replacement already.
    const path = `${location.name}/IDENTITY`;
    const identity = image.files.get(path);
    if (identity && (await faultOf(replica, [path, identity], signal))) names.add(location.name);
  }
  const files = [...image.files].filter(([path]) => !names.has(databaseOf(path)));
  return { ...image, files: new Map(files) };
}

/** By name. Those that RocksDB could not open are added to `found` instead. */
async function readDatabases(
  replica: Deps,
  image: ImageState,
  found: Damage[],
): Promise<ReadonlyMap<string, LocalDatabase>> {
  const databases = new Map<string, LocalDatabase>();
  for (const location of (await listDataDirectory(replica, image)).databases) {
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

async function isShipped(
  { fs, layout, clock }: Deps,
  extraFile: ImagePath,
  { shippedThroughMs }: Expectation,
): Promise<boolean> {
  if (shippedThroughMs === Infinity) return true;
  // The clock was set back, so a later change has an earlier time.
  if (clock.wallMs() < shippedThroughMs) return false;
  const stat = await fs.stat(layout.toLocal(extraFile));
  if (stat === undefined) return false;
  return settledAtMs(stat.modifiedNs) < shippedThroughMs;
}

/** True if the database's own files say that it has replaced this one. */
async function isObsolete(
  { fs, layout }: Deps,
  { location, manifestNumber, state }: LocalDatabase,
  [path, file]: readonly [ImagePath, ImageFile],
): Promise<boolean> {
  const name = layout.nameOf(path);
  if (name?.type === "current")
    return file.kind === "small" && parseCurrent(file.bytes, path).number < manifestNumber;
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

export const MAY_BE_FLUSHED =
  "is missing, and RocksDB before 7.1 doesn't record whether all column families had flushed it";

/** Such a RocksDB deletes a WAL without an edit for the column families that had no rows in it. */
function mayBeFlushed(name: FileName | undefined, { state }: LocalDatabase): boolean {
  if (name?.type !== "wal" || state.minLogNumberToKeep > 0) return false;
  return [...state.columnFamilies.values()].some(({ logNumber }) => logNumber > name.number);
}

/** The tables that the image doesn't have yet are checked against RocksDB's own checksums. */
async function checkNewTables(
  { fs, clock }: Deps,
  { location, state }: LocalDatabase,
  { image, untilMs }: { readonly image: ImageState; readonly untilMs: number },
  signal: AbortSignal,
): Promise<Damage[]> {
  const found: Damage[] = [];
  let isBlockBased: boolean | undefined;
  for (const name of state.liveFiles()) {
    const path = `${location.name}/${name}`;
    if (image.files.has(path) || clock.monotonicMs() >= untilMs) continue;
    isBlockBased ??= await hasOnlyBlockBasedTables(fs, location.path);
    try {
      const local = `${location.path}/${name}`;
      const { damage } = await findTableDamage(fs, local, { name, isBlockBased }, signal);
      if (damage !== undefined) found.push({ path, fault: `is damaged: ${damage}` });
    } catch (error) {
      // It has the name of an old format, or a running master has deleted it.
      if (!hasCode(error, "FileNotFound") && !hasCode(error, "FileChanged")) throw error;
    }
  }
  return found;
}

const OUT_OF_TIME = new Error("no time is left for tables");

async function faultInTime(
  replica: Deps,
  each: readonly [ImagePath, ImageFile],
  { untilMs, identities }: Expectation & { readonly untilMs: number },
  signal: AbortSignal,
): Promise<string | undefined> {
  const { fs, clock, layout } = replica;
  const [path, file] = each;
  const known = identities?.get(path);
  const isLarge = file.kind === "table" || file.kind === "chunked";
  const stat = isLarge ? await fs.stat(layout.toLocal(path)) : undefined;
  const mayWait = file.kind === "table" || (file.kind === "chunked" && hasIdentity(stat, known));
  const isChanged = stat?.inode === known?.inode && stat?.modifiedNs !== known?.modifiedNs;
  if (!mayWait || stat?.size !== file.size || isChanged)
    return await faultOf(replica, each, signal);
  const checkTime = async (): Promise<void> => {
    if (clock.monotonicMs() >= untilMs) throw OUT_OF_TIME;
  };
  try {
    await checkTime();
    return await faultOf(replica, each, signal, checkTime);
  } catch (error) {
    if (error === OUT_OF_TIME) return undefined;
    throw error;
  }
}

/** The sizes of the image's WALs and MANIFESTs. */
export function appendFileSizes({ files }: Pick<ImageState, "files">): Map<ImagePath, number> {
  const sizes = new Map<ImagePath, number>();
  for (const [path, file] of files) if (file.kind === "append") sizes.set(path, file.size);
  return sizes;
}
