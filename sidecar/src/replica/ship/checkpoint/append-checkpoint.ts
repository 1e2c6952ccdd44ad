/**
 * The last step of a checkpoint. Once its tables are uploaded, its plan is appended to the log as
 * one group, which is a series of entries that take effect together.
 */
import { SecondRead } from "../source/second-read.ts";
import type { BufferPool } from "../../../base/buffer-pool.ts";
import type { FileHandle, FileStat } from "../../../base/file-system.ts";
import type { ReplicatedPath, Operation, SequenceRange } from "../../../log/format/entry.ts";
import { objectsIn } from "../../../log/format/mutable-file-set.ts";
import { walNumberOf } from "../../../log/format/database-name.ts";
import { appendGroup, EntryBatcher } from "../append/entry-batcher.ts";
import { addChunk, type AppendWalDeps } from "../append/add-chunk.ts";
import { CutOutdated, type Cut } from "../source/cut.ts";
import type { ShippedDatabase } from "../source/shipped-database.ts";
import type { ShippedExtraFiles } from "../source/shipped-extra-files.ts";
import { hasAccess, type ShippedFileSet } from "../source/shipped-file-set.ts";
import type { WalChunk } from "../source/wal-file.ts";
import type { DatabasePlan, PlannedTable } from "./database-plan.ts";
import type { ExtraFilePlan } from "./extra-file-plan.ts";
import type { Uploaded, Uploader } from "./uploader.ts";

/**
 * How a checkpoint relates to the shipping of WAL.
 *
 * - `blocking`: New WAL waits for it. It carries all WAL of the cut, and the MANIFESTs that can't be
 *   left for later.
 * - `background`: It is made while WAL is shipped. It carries no WAL, because the log already has the
 *   WAL of its cut, and maybe more.
 * - `dependent`: It carries the WAL of the cut, and the changes that must commit together with it:
 *   extra files, and MANIFEST edits that WAL can't replace. It removes nothing but extra files.
 */
export type CheckpointKind = "blocking" | "background" | "dependent";

/** What one checkpoint will upload and append to the log. */
export interface CheckpointPlan {
  readonly kind: CheckpointKind;
  readonly cut: Cut;
  readonly databases: readonly DatabasePlan[];
  readonly extraFiles: ExtraFilePlan | undefined;
  /** The `RequiredCheckpoint.version` when the cut was taken. */
  readonly requirement: number;
}

export interface AppendCheckpointDeps extends AppendWalDeps {
  readonly databases: () => readonly ShippedDatabase[];
  readonly shipped: ShippedFileSet;
  readonly extraFiles: ShippedExtraFiles;
  readonly uploader: Uploader;
  readonly buffers: BufferPool;
}

/**
 * Returns all files that the plan uploads whole: those of its databases, and tables among the extra
 * files.
 */
export function tablesOf(plan: CheckpointPlan): readonly PlannedTable[] {
  return [...plan.databases.flatMap(({ tables }) => tables), ...(plan.extraFiles?.tables ?? [])];
}

/** Closes the MANIFEST files that the plan holds open. */
export async function closePlan(plan: CheckpointPlan): Promise<void> {
  for (const { manifestHandle } of plan.databases) await manifestHandle?.close();
}

/**
 * Hands the plan to the log writer as one group, and records in each database what was shipped. If
 * the plan covers the extra files, it marks the uploaded chunks that no file uses as garbage. After
 * a blocking checkpoint, a second group removes the obsolete WALs.
 *
 * Returns false if there was nothing to append. Throws `CutOutdated` before the first entry if the
 * plan is out of date.
 */
export async function appendCheckpoint(
  plan: CheckpointPlan,
  uploaded: ReadonlyMap<PlannedTable, Uploaded>,
  deps: AppendCheckpointDeps,
): Promise<boolean> {
  const { appendQueue, bodyBytesMax } = deps;
  const kind = plan.kind === "dependent" ? "wal" : "checkpoint";
  const isAppended = await appendGroup(appendQueue, { kind, bodyBytesMax }, async (batcher) => {
    checkPlan(plan, uploaded, deps);
    await addAll(plan, uploaded, batcher, deps);
  });

  if (plan.extraFiles !== undefined) deps.uploader.abandonChunks();
  for (const each of plan.databases) each.database.recordCheckpoint(each);
  if (plan.kind === "blocking") await removeObsoleteWals(plan, deps);
  return isAppended;
}

/**
 * Adds all operations of the plan to `batcher`, in this order: removals, extra files, tables,
 * MANIFESTs, WAL, and the databases' small files.
 */
async function addAll(
  plan: CheckpointPlan,
  uploaded: ReadonlyMap<PlannedTable, Uploaded>,
  batcher: EntryBatcher,
  deps: AppendCheckpointDeps,
): Promise<void> {
  // Get the WALs before the first await, while all that `checkPlan` has found are still there.
  const wals = plan.kind === "background" ? [] : walsOf(plan, deps);

  if (plan.kind !== "dependent") {
    for (const operation of removals(plan, deps)) await batcher.add(operation);
  }
  for (const operation of plan.extraFiles?.operations ?? []) {
    await batcher.add(operation);
    for (const { sha256, key } of objectsIn(operation)) deps.uploader.markReferenced(sha256, key);
  }

  const replaced = plan.databases.filter((each) => each.replaced).map(({ database }) => database);
  for (const table of tablesOf(plan)) {
    const isReplaced = replaced.some((database) => database.owns(table.file));
    await addTable(table, isReplaced, uploaded, batcher, deps);
  }

  for (const database of plan.databases) await addManifest(database, batcher, deps);
  for (const { name, chunks } of wals) {
    for await (const chunk of chunks) await addChunk(name, chunk, batcher, deps);
  }
  for (const { small } of plan.databases) {
    for (const operation of small) await batcher.add(operation);
  }
}

/**
 * Throws `CutOutdated` if the plan can no longer be appended: the log has a later MANIFEST, or an
 * uploaded object or a needed WAL was given up.
 */
function checkPlan(
  plan: CheckpointPlan,
  uploaded: ReadonlyMap<PlannedTable, Uploaded>,
  deps: AppendCheckpointDeps,
): void {
  for (const { database, manifestCommits } of plan.databases) {
    if (database.manifestCommits !== manifestCommits) {
      throw new CutOutdated(`a later MANIFEST of ${database.name} is in the log`);
    }
  }

  for (const table of tablesOf(plan)) {
    const object = uploaded.get(table);
    if (object === undefined || !deps.uploader.isUsable(object)) {
      throw new CutOutdated(`${table.file} is no longer stored`);
    }
  }
  const chunkObjects = (plan.extraFiles?.operations ?? []).flatMap(objectsIn);
  if (!chunkObjects.every((object) => deps.uploader.isUsable(object))) {
    throw new CutOutdated("a chunk is no longer stored");
  }

  if (plan.kind === "background") return;
  for (const database of deps.databases()) {
    const minimum = minimumWalOf(plan, database);
    const cut = plan.cut.databases.get(database.name);
    for (const { number } of cut?.manifest === undefined ? [] : cut.wals) {
      if (number >= minimum && database.wals.get(number) === undefined) {
        throw new CutOutdated(`WAL ${number} of ${database.name} is no longer retained`);
      }
    }
  }
}

/**
 * Returns the number of the oldest WAL that the database needs according to its planned MANIFEST,
 * or 0 if the plan leaves the database out.
 */
function minimumWalOf(plan: CheckpointPlan, database: ShippedDatabase): number {
  return plan.databases.find((each) => each.database === database)?.minimumWal ?? 0;
}

/**
 * Returns the operations that remove obsolete files from the file set: all files of removed or
 * replaced databases, and those that the planned MANIFESTs no longer need. It skips a removed
 * database that is `isKeptInLog`, and all WALs of a database if this group still appends to an
 * obsolete one.
 */
function removals(plan: CheckpointPlan, { shipped, databases }: AppendCheckpointDeps): Operation[] {
  const staying = databases().filter(({ isGone, isKeptInLog }) => !isGone || isKeptInLog);
  const kept = new Set(staying.map(({ name }) => name));
  // The master has removed the other databases, or they are excluded now.
  const operations = shipped.databases
    .flatMap((name) => (kept.has(name) ? [] : shipped.filesOf(name)))
    .map((file): Operation => ({ type: "remove", file }));

  for (const { database, live, minimumWal, replaced } of plan.databases) {
    const cut = plan.kind === "blocking" ? plan.cut.databases.get(database.name) : undefined;
    // An append to a removed file is invalid. So if this group still appends to obsolete WALs,
    // `removeObsoleteWals` removes them afterwards.
    const isGrowing = cut !== undefined && database.hasNewWal(cut, minimumWal);
    for (const file of shipped.filesOf(database.name)) {
      const isKept = live.has(file) || (walNumberOf(file) ?? -1) >= (isGrowing ? 0 : minimumWal);
      if (replaced || !isKept) operations.push({ type: "remove", file });
    }
  }
  return operations;
}

/**
 * Appends a group that removes the WALs from the file set that the planned MANIFESTs no longer
 * need, if there are any. They must go before the snapshot, which can't store a WAL that the master
 * has deleted.
 */
async function removeObsoleteWals(
  plan: CheckpointPlan,
  { appendQueue, bodyBytesMax, shipped }: AppendCheckpointDeps,
): Promise<void> {
  const files = plan.databases.flatMap(({ database, minimumWal }) =>
    shipped.filesOf(database.name).filter((file) => (walNumberOf(file) ?? Infinity) < minimumWal),
  );
  if (files.length === 0) return;
  await appendGroup(appendQueue, { kind: "checkpoint", bodyBytesMax }, async (batcher) => {
    for (const file of files) await batcher.add({ type: "remove", file });
  });
}

/**
 * Adds the operation that refers to an uploaded table, and marks its object as used. It skips a
 * table that the file set already has, unless its database `isReplaced`.
 */
async function addTable(
  table: PlannedTable,
  isReplaced: boolean,
  uploaded: ReadonlyMap<PlannedTable, Uploaded>,
  batcher: EntryBatcher,
  { shipped, uploader }: AppendCheckpointDeps,
): Promise<void> {
  const object = uploaded.get(table);
  if (object === undefined) return;
  const { sha256, size, key } = object;
  const { file, upload } = table;
  const { permissions, owner } = upload.stat;
  const known = isReplaced ? undefined : shipped.files.get(file);
  if (known?.kind === "table" && known.sha256 === sha256 && hasAccess(known, upload.stat)) return;

  await batcher.add({ type: "table", file, permissions, owner, size, sha256, key });
  uploader.markReferenced(sha256, key);
}

/**
 * Adds the bytes of the database's MANIFEST that the file set lacks to `batcher`, and checks them
 * again as it reads them.
 */
async function addManifest(
  plan: DatabasePlan,
  batcher: EntryBatcher,
  deps: AppendCheckpointDeps,
): Promise<void> {
  const { manifestFile: file, manifestHandle: handle, manifestEnd: end } = plan;
  if (handle === undefined) return;
  const access = await handle.stat();
  const start = plan.replaced ? 0 : (deps.shipped.sizeOf(file) ?? 0);
  // Reset the sequence numbers of a replaced database, because the old ones say nothing about the
  // new WAL.
  const { name: database } = plan.database;
  const sequences = plan.replaced ? { database, first: "0", last: "0" } : undefined;
  const again = new SecondRead(file, { start, end });
  await addBytes({ file, handle, access, start, end, sequences }, batcher, deps, (offset, bytes) =>
    again.check(offset, bytes),
  );
}

/** A range of an open file that is to be appended to `file` in the file set. */
interface FileRange {
  readonly file: ReplicatedPath;
  readonly handle: FileHandle;
  readonly access: Pick<FileStat, "permissions" | "owner">;
  readonly start: number;
  readonly end: number;
  readonly sequences?: SequenceRange | undefined;
}

/**
 * Reads a range of a file, and adds it to `batcher` as append operations that each fit into an
 * entry. Calls `onAdded` before it adds each part. Throws `CutOutdated` if the file has shrunk.
 */
async function addBytes(
  { file, handle, access, start, end, sequences }: FileRange,
  batcher: EntryBatcher,
  { buffers, bodyBytesMax }: AppendCheckpointDeps,
  onAdded: (offset: number, bytes: Uint8Array) => void,
): Promise<void> {
  const { permissions, owner } = access;
  const bytesMax = EntryBatcher.operationBytesMax(bodyBytesMax);
  for (let offset = start; offset < end; offset += bytesMax) {
    const { bytes, release } = buffers.take(Math.min(bytesMax, end - offset));
    const got = await handle.read(bytes, offset);
    if (got !== bytes.length) throw new CutOutdated(`${file} shrank`);
    onAdded(offset, bytes);
    const operation = { type: "append" as const, file, permissions, owner, offset, bytes };
    await batcher.add(operation, { sequences, release });
  }
}

/**
 * Returns, for each database of the plan's cut, a stream of the WAL that the checkpoint must carry.
 */
function walsOf(
  plan: CheckpointPlan,
  { databases, appendQueue }: AppendCheckpointDeps,
): { readonly name: string; readonly chunks: AsyncIterable<WalChunk> }[] {
  return databases().flatMap((database) => {
    const cut = plan.cut.databases.get(database.name);
    if (cut?.manifest === undefined) return [];
    const chunks = database.unshippedForGroup(
      cut,
      minimumWalOf(plan, database),
      appendQueue.signal,
    );
    return [{ name: database.name, chunks }];
  });
}
