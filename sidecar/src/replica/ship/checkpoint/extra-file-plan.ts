/**
 * Plans how to bring the extra files in the file set up to date with the disk.
 *
 * The file set holds a file in one of three ways. A `small` file is stored inline. A `table` is a
 * copy of a RocksDB table, and is stored as one object. A `chunked` file consists of objects and
 * inline patches (see chunk-plan.ts).
 *
 * Inline bytes are in every snapshot and in every member's memory, so they have a budget. To stay
 * within it, a plan folds some of them, which means that it uploads them as objects. While the
 * bucket is unavailable, nothing is folded, and patches from a reserve take the place of objects.
 */
import { basename, dirname } from "node:path";
import { eachParallel } from "../../../base/concurrency/each-parallel.ts";
import { hasCode } from "../../../base/errors.ts";
import type { FileHandle, FileStat, FileSystem } from "../../../base/file-system.ts";
import { patchBytes } from "../../../log/format/chunks.ts";
import {
  MIB,
  SMALL_FILE_BYTES_MAX,
  type ChunkChange,
  type ReplicatedPath,
  type Operation,
} from "../../../log/format/entry.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import {
  EXTRA_FILES,
  sameFile,
  type ExtraFile,
  type ExtraFileListing,
} from "../../disk/files/extra-files.ts";
import { CutOutdated } from "../source/cut.ts";
import type { FileChanges } from "../source/extra-file-changes.ts";
import type { ShippedExtraFiles } from "../source/shipped-extra-files.ts";
import { hasAccess, type ShippedFile } from "../source/shipped-file-set.ts";
import { ChunkPlan } from "./chunk-plan.ts";
import { hasSameSmallFile, type PlanDeps, type PlannedTable } from "./database-plan.ts";
import type { Uploader } from "./uploader.ts";

/**
 * The budget for patches in the file set, in multiples of the chunk size. Above `usual`, the chunks
 * with the most patches become objects. `max` is exceeded only while the bucket is unavailable.
 */
const PATCHED_CHUNKS = { usual: 4, max: 8 };
/**
 * The limits for patches while the bucket is unavailable, in the file set and in one plan. Beyond
 * them, writes wait. The total must leave a snapshot far below `SNAPSHOT_BYTES_MAX`.
 */
const RESERVE_CHUNKS = { total: 64, perPlan: 16 };
/**
 * The same kind of budget for small files. A file up to `free` doesn't count, because the reference
 * to an object is almost as long. Larger files beyond the budget become objects, because each
 * snapshot and each member's memory holds the whole file set.
 */
const SMALL_CHUNKS = { usual: 1 / 4, max: 8, free: 1 / 1024 };
/** So many small files take the place of one chunk among the parallel uploads. */
const SMALL_UPLOADS = 4;
/** A round uploads at most so many chunks to get rid of patches and small files. */
const FOLDED_MAX = 16;
/** The most changed chunks in one patch operation. */
const OPERATION_CHANGES_MAX = 128;
/** The most bytes of patches in one operation, which must fit into a piece. */
const OPERATION_PATCH_BYTES_MAX = MIB / 2;
/** After so many plans in a row, files are shipped although they have changed since the cut. */
const OUTDATED_MAX = 5;

/** What a checkpoint carries of the extra files. */
export interface ExtraFilePlan {
  /** Ordered: removals (deepest first), directories and small files, chunked files. */
  readonly operations: readonly Operation[];
  readonly tables: readonly PlannedTable[];
}

export interface ExtraFilePlanDeps extends PlanDeps {
  readonly extraFiles: ShippedExtraFiles;
  readonly uploader: Uploader;
  readonly signal: AbortSignal;
}

interface MutablePlan {
  readonly operations: Operation[];
  readonly tables: PlannedTable[];
  /** Chunks that must become objects, and small files that must become chunked. */
  readonly folded: Map<ReplicatedPath, ReadonlySet<number>>;
  /** How many more bytes of patches and of small files the file set may get. */
  readonly room: { bytes: number; smallBytes: number };
  /** See `ChunkPlanInput.reserve`. */
  readonly reserve: { bytes: number };
}

/**
 * Returns the operations and table uploads that turn the file set's extra files into those of the
 * listing. It already uploads their chunks and links the tables. Throws `CutOutdated` if a file has
 * changed since the listing. There are exceptions for a chunked file that has only grown, and for
 * files that keep changing (see `planChunkedFiles` and `planFleeting`).
 */
export async function planExtraFiles(
  listing: ExtraFileListing,
  deps: ExtraFilePlanDeps,
): Promise<ExtraFilePlan> {
  const plan: MutablePlan = {
    operations: removals(listing, deps),
    tables: [],
    ...chooseFoldedChunks(deps),
  };
  await foldSmallFiles(listing, plan, deps);
  if (listing.length > 0) await deps.extraFiles.recordReadStart(listing);
  await deps.extraFiles.lists.keepOnly(listing);
  deps.extraFiles.missed.clear();
  deps.uploader.awaited.beginPlan();

  const chunked: ExtraFile[] = [];
  const fleeting: ExtraFile[] = [];
  for (const extraFile of listing) {
    const { stat } = extraFile;
    const file = replicatedPath(extraFile.path);
    const known = deps.shipped.files.get(file);
    const isShipped = known !== undefined && deps.extraFiles.hasUnchanged(extraFile);
    if (stat.kind !== "directory" && isShipped && !plan.folded.has(file)) continue;
    if (stat.kind !== "directory" && extraFile.isFleeting === true) {
      fleeting.push(extraFile);
      continue;
    }

    const kind = chooseKind(extraFile, known, plan, deps);
    if (known !== undefined && known.kind !== kind) plan.operations.push({ type: "remove", file });
    if (kind === "chunked") {
      chunked.push(extraFile);
    } else if (kind !== "directory") {
      await planWholeFile(extraFile, file, plan, deps);
    } else if (known?.kind !== "directory" || !hasAccess(known, stat)) {
      const { permissions, owner } = stat;
      plan.operations.push({ type: "directory", file, permissions, owner });
    }
  }

  await eachBySize(fleeting, deps, async (file) => {
    const operations: Operation[] = [];
    await planFleeting(file, { ...plan, operations }, deps);
    plan.operations.push(...operations);
  });
  await planChunkedFiles(chunked, plan, deps);

  // If the file set still has too many small files or patches, the next round folds more of them.
  const usualRoom = (SMALL_CHUNKS.max - SMALL_CHUNKS.usual) * deps.extraFiles.chunkBytes;
  if (plan.room.smallBytes < usualRoom || plan.room.bytes < 0) deps.extraFiles.wantPlan();
  return plan;
}

/**
 * Calls `planOne` for the small files in parallel, and then for the others one by one. The status
 * reports each file as awaited until its call has succeeded.
 */
async function eachBySize(
  files: readonly ExtraFile[],
  { extraFiles, uploader, signal }: ExtraFilePlanDeps,
  planOne: (file: ExtraFile) => Promise<void>,
): Promise<void> {
  for (const { path, stat } of files) uploader.awaited.add(path, stat.size);
  async function planAwaited(file: ExtraFile): Promise<void> {
    await planOne(file);
    uploader.awaited.remove(file.path);
  }

  // Small files first: the master may replace one in less time than it takes to read a large one.
  const sorted = files.toSorted((left, right) => left.stat.size - right.stat.size);
  const small = sorted.filter(({ stat }) => stat.size <= extraFiles.chunkBytes / SMALL_UPLOADS);
  // A failure doesn't abort the other puts: the next plan needs their objects.
  await eachParallel(small, SMALL_UPLOADS * uploader.parallel, signal, planAwaited);
  for (const each of sorted.slice(small.length)) await planAwaited(each);
}

/**
 * Adds a file to the plan from a directory in which files come and go all the time. If the file was
 * replaced since the cut, it tries again with the current one. If it is gone, it is recorded as
 * missed, and the file set keeps what it has for now.
 */
async function planFleeting(
  { path, local, stat: atCut }: ExtraFile,
  plan: MutablePlan,
  deps: ExtraFilePlanDeps,
): Promise<void> {
  const file = replicatedPath(path);
  const { length } = plan.operations;
  const known = deps.shipped.files.get(file);
  for (let tries = 1; ; tries++) {
    const stat = tries === 1 ? atCut : await deps.fs.stat(local);
    if (stat?.kind !== "file") {
      if (known?.kind === "directory") throw new CutOutdated(`${local} is gone`);
      deps.extraFiles.missed.add(path);
      return;
    }

    const now = { path, local, stat };
    const kind = chooseKind(now, known, plan, deps);
    if (known !== undefined && known.kind !== kind) plan.operations.push({ type: "remove", file });
    try {
      if (kind === "chunked") await planChunks(now, true, plan, deps);
      else await planWholeFile(now, file, plan, deps);
      return;
    } catch (error) {
      plan.operations.length = length;
      if (!(error instanceof CutOutdated) || tries >= OUTDATED_MAX) throw error;
    }
  }
}

/**
 * Adds the changes of chunked files to the plan. Throws `CutOutdated` if one has changed since the
 * cut so that its copy may mix old and new bytes. In attempt number `OUTDATED_MAX`, it ships such a
 * file anyway and marks it as `wasMixed`. The attempts are counted for all files together, because
 * they may never rest at the same time.
 */
async function planChunkedFiles(
  files: readonly ExtraFile[],
  plan: MutablePlan,
  deps: ExtraFilePlanDeps,
): Promise<void> {
  const { extraFiles } = deps;
  const isLastTry = extraFiles.outdatedPlans + 1 >= OUTDATED_MAX;
  const outdated: ExtraFile[] = [];
  await eachBySize(files, deps, async (file) => {
    if (!(await planChunks(file, isLastTry, plan, deps))) outdated.push(file);
  });

  extraFiles.outdatedPlans = outdated.length > 0 ? extraFiles.outdatedPlans + 1 : 0;
  for (const { path, local } of outdated) {
    if (!isLastTry) throw new CutOutdated(`${local} changed`);
    extraFiles.changesOf(path).wasMixed = true;
  }
}

/**
 * Returns how the log should store an extra file: inline (`small`), as one object (`table`), in
 * chunks, or as a directory. For a small file it also subtracts the added bytes from the plan's
 * budget. A copy of a RocksDB table is stored as a table, so that it shares the object of its
 * original.
 */
function chooseKind(
  { path, stat }: ExtraFile,
  known: ShippedFile | undefined,
  { folded, room }: MutablePlan,
  { extraFiles }: ExtraFilePlanDeps,
): ShippedFile["kind"] {
  if (stat.kind === "directory") return "directory";
  if (known?.kind === "chunked" || extraFiles.isWritten(path)) return "chunked";
  if (stat.size <= SMALL_FILE_BYTES_MAX) {
    const added = countedBytes(stat, extraFiles) - countedBytes(known, extraFiles);
    if (added > Math.max(0, room.smallBytes) || folded.has(replicatedPath(path))) return "chunked";
    room.smallBytes -= added;
    return "small";
  }
  const type = parseFileName(basename(path))?.type;
  return type === "table" || type === "blob" ? "table" : "chunked";
}

/**
 * Returns how many bytes a file, in the file set or on the disk, takes of the budget for small
 * files. Tiny files and other kinds take 0.
 */
function countedBytes(
  file: ShippedFile | FileStat | undefined,
  { chunkBytes }: ShippedExtraFiles,
): number {
  const size = file?.kind === "small" || file?.kind === "file" ? file.size : 0;
  return size > SMALL_CHUNKS.free * chunkBytes ? size : 0;
}

/**
 * Marks some small files in the plan for upload as objects, if the file set holds too many inline.
 * Subtracts the others from the plan's budget. A file set from version 0.1.0 may have any number of
 * them.
 */
async function foldSmallFiles(
  listing: ExtraFileListing,
  { folded, room }: MutablePlan,
  { fs, shipped, extraFiles, uploader }: ExtraFilePlanDeps,
): Promise<void> {
  let usual = SMALL_CHUNKS.usual * extraFiles.chunkBytes;
  for (const extraFile of listing) {
    const file = replicatedPath(extraFile.path);
    const bytes = countedBytes(shipped.files.get(file), extraFiles);
    if (bytes <= usual) {
      usual -= bytes;
    } else if (folded.size < FOLDED_MAX && !uploader.isBucketInDoubt) {
      // Damage of this disk must not replace the file set's bytes, so such a file stays as it is.
      const now = await fs.readFile(extraFile.local, bytes).catch(() => undefined);
      const isIntact = now !== undefined && hasSameSmallFile(shipped, file, now, extraFile.stat);
      if (isIntact || !extraFiles.hasUnchanged(extraFile)) folded.set(file, new Set());
      continue;
    }
    room.smallBytes -= bytes;
  }
}

/**
 * Returns the chunks that must be uploaded as objects, and the remaining budget for inline bytes.
 * It chooses the chunks whose object is lost, and those with the most patches if the file set has
 * too many.
 */
function chooseFoldedChunks(deps: ExtraFilePlanDeps): Omit<MutablePlan, "operations" | "tables"> {
  const { shipped, uploader, extraFiles } = deps;
  const folded = new Map<ReplicatedPath, Set<number>>();
  const fold = (file: ReplicatedPath, index: number): unknown =>
    folded.set(file, (folded.get(file) ?? new Set<number>()).add(index));

  const patched: { file: ReplicatedPath; index: number; bytes: number }[] = [];
  for (const [file, known] of shipped.files) {
    for (const [index, chunk] of known.kind === "chunked" ? known.chunks : []) {
      if (chunk.object !== undefined && uploader.lost.has(chunk.object.key)) fold(file, index);
      else if (chunk.patches.length > 0) patched.push({ file, index, bytes: patchBytes(chunk) });
    }
  }

  let total = patched.reduce((sum, { bytes }) => sum + bytes, 0);
  const { chunkBytes } = extraFiles;
  const reserveLeft = Math.max(0, RESERVE_CHUNKS.total * chunkBytes - total);
  const reserve = { bytes: Math.min(RESERVE_CHUNKS.perPlan * chunkBytes, reserveLeft) };

  const usual = PATCHED_CHUNKS.usual * chunkBytes;
  const isDue = total > usual && !uploader.isBucketInDoubt;
  const largest = isDue ? patched.toSorted((a, b) => b.bytes - a.bytes) : [];
  for (const { file, index, bytes } of largest.slice(0, FOLDED_MAX)) {
    if (total <= usual) break;
    fold(file, index);
    total -= bytes;
  }

  const bytes = PATCHED_CHUNKS.max * chunkBytes - total;
  return { folded, reserve, room: { bytes, smallBytes: SMALL_CHUNKS.max * chunkBytes } };
}

/**
 * Compares one chunked file with the file set, uploads its new objects, and adds its patch
 * operations to the plan. Returns false if the file has changed since the cut, so that the copy may
 * mix old and new bytes. The plan is then usable only if `isLastTry` is set.
 */
async function planChunks(
  extraFile: ExtraFile,
  isLastTry: boolean,
  { operations, folded, reserve, room: shared }: MutablePlan,
  { fs, shipped, extraFiles, uploader, signal }: ExtraFilePlanDeps,
): Promise<boolean> {
  const { path, local, stat } = extraFile;
  const file = replicatedPath(path);
  const found = shipped.files.get(file);
  const creates = found?.kind !== "chunked";
  const known = creates ? { size: 0, chunkBytes: extraFiles.chunkBytes, chunks: new Map() } : found;
  const changes = extraFiles.changesOf(path);
  // The patches of a file that the master doesn't write to would stay in the file set forever.
  const room = creates && !changes.isWritten ? { bytes: 0 } : shared;
  const state = creates ? "replaced" : extraFiles.stateOf(extraFile);

  const handle = await openExtraFile(extraFile, fs);
  try {
    if (!isLastTry && changes.isOverwritten && !sameFile(stat, await handle.stat())) return false;

    // No periodic sweep will compare this file again, so sync it. After that, a write through a
    // mapping changes its modification time.
    if (state !== "unchanged" && !changes.isWritten) await handle.sync();
    const list = await (state === "unchanged"
      ? extraFiles.lists.get(extraFile)
      : extraFiles.getOrCreateList(extraFile));
    const input = { local, handle, stat, known, changes, state, list, room, reserve, uploader };
    const plan = new ChunkPlan({ ...input, folded: folded.get(file) ?? new Set() });
    const chunks = await plan.run(signal);
    if (stat.size < known.size) extraFiles.lists.recordTruncation(extraFile);

    const after = await handle.stat();
    const isExact = matchesCut(plan, changes, { atCut: stat, after, isFirstCopy: creates });
    const equalsFileSet =
      !creates && chunks.length === 0 && found.size === stat.size && hasAccess(found, stat);
    if (!equalsFileSet) {
      operations.push(
        ...patchOperations({ file, stat, chunkBytes: known.chunkBytes, creates }, chunks),
      );
    }
    return isExact;
  } finally {
    await handle.close();
  }
}

/**
 * Returns whether the changes that `plan` has found can be taken as the file's state at the cut.
 * `after` is the file's stat after it was read.
 */
function matchesCut(
  plan: ChunkPlan,
  changes: FileChanges,
  { atCut, after, isFirstCopy }: { atCut: FileStat; after: FileStat; isFirstCopy: boolean },
): boolean {
  // A small file may have been rewritten, and a first copy has no old bytes that would show it.
  const isFirstSmall = isFirstCopy && !changes.isWritten && atCut.size <= SMALL_FILE_BYTES_MAX;
  // Growth does no harm, because the bytes that were appended since the cut were not read.
  const hasOnlyGrown =
    after.size > atCut.size && !isFirstSmall && !plan.isOverwritten && !changes.isOverwritten;
  return !plan.isChanged || hasOnlyGrown || sameFile(atCut, after);
}

/** Returns the patch operations, at least one, that apply the changed chunks to a file. */
function patchOperations(
  target: { file: ReplicatedPath; stat: FileStat; chunkBytes: number; creates: boolean },
  chunks: readonly ChunkChange[],
): Operation[] {
  const { file, stat, chunkBytes, creates } = target;
  const { permissions, owner, size } = stat;
  const patch = { type: "patch", file, permissions, owner, size, chunkBytes } as const;
  const operations: Operation[] = [];
  for (const [index, changes] of splitChanges(chunks).entries()) {
    operations.push({ ...patch, creates: creates && index === 0, changes });
  }
  return operations;
}

/**
 * Splits the changes of a file into parts that each fit into a piece, beginning with the file's
 * end. Returns at least one part, which may be empty.
 */
function splitChanges(changes: readonly ChunkChange[]): ChunkChange[][] {
  const parts: ChunkChange[][] = [[]];
  let bytes = 0;
  // If the file has shrunk, the first part must already truncate its last chunk.
  for (const change of changes.toSorted((left, right) => right.index - left.index)) {
    const part = parts.at(-1) ?? [];
    const isFull =
      bytes + patchBytes(change) > OPERATION_PATCH_BYTES_MAX ||
      part.length === OPERATION_CHANGES_MAX;
    // An operation changes each chunk only once.
    if ((isFull && part.length > 0) || part[0]?.index === change.index) {
      parts.push([]);
      bytes = 0;
    }
    parts.at(-1)?.unshift(change);
    bytes += patchBytes(change);
  }
  return parts;
}

/**
 * Opens an extra file for reading. Throws `CutOutdated` if it was removed or replaced since it was
 * listed.
 */
async function openExtraFile({ local, stat }: ExtraFile, fs: FileSystem): Promise<FileHandle> {
  const handle = await fs.open(local, "read").catch((error: unknown) => {
    throw hasCode(error, "FileNotFound") ? new CutOutdated(`${local} is gone`) : error;
  });
  if ((await handle.stat()).inode === stat.inode) return handle;
  await handle.close();
  throw new CutOutdated(`${local} is another file`);
}

/** Returns an extra file's path in the file set, given its path relative to the data directory. */
export function replicatedPath(path: string): ReplicatedPath {
  return `${EXTRA_FILES}/${path}`;
}

/**
 * Returns the operations that remove the file set's extra files which the listing lacks, except
 * those whose removal is held back. The deepest come first, so that a directory is empty when it is
 * removed.
 */
function removals(
  listing: ExtraFileListing,
  { shipped, extraFiles }: ExtraFilePlanDeps,
): Operation[] {
  const kinds = new Map(listing.map(({ path, stat }) => [replicatedPath(path), stat.kind]));
  // Nothing can stay in a directory that a file has replaced.
  const isBelowFile = (file: ReplicatedPath): boolean =>
    file.includes("/") && (kinds.get(file) === "file" || isBelowFile(dirname(file)));
  return shipped
    .filesOf("")
    .filter((file) => !kinds.has(file) && (!extraFiles.withholdsRemoval(file) || isBelowFile(file)))
    .toSorted((left, right) => (left < right ? 1 : -1))
    .map((file) => ({ type: "remove", file }));
}

/**
 * Adds an extra file to the plan that is stored whole. A small file becomes a write operation if it
 * differs from the file set. A table gets a hard link and becomes an upload. Throws `CutOutdated`
 * if the file has changed since it was listed.
 */
async function planWholeFile(
  { local, stat }: ExtraFile,
  file: ReplicatedPath,
  into: MutablePlan,
  deps: ExtraFilePlanDeps,
): Promise<void> {
  const { permissions, owner } = stat;
  try {
    if (stat.size <= SMALL_FILE_BYTES_MAX) {
      const bytes = await deps.fs.readFile(local, SMALL_FILE_BYTES_MAX);
      const after = await deps.fs.stat(local);
      if (
        after?.inode !== stat.inode ||
        after.modifiedNs !== stat.modifiedNs ||
        bytes.length !== stat.size
      ) {
        throw new CutOutdated(`${local} changed`);
      }
      if (!hasSameSmallFile(deps.shipped, file, bytes, stat)) {
        into.operations.push({ type: "write", file, permissions, owner, bytes });
      }
      return;
    }

    const name = `${stat.inode}`;
    const link = await deps.links.acquire("@extra", name, local);
    const linked = await deps.fs.stat(link);
    // The link must not stay for the next plan: a later file may get this inode, and so this name.
    if (linked?.inode !== stat.inode) await deps.links.drop("@extra", name);
    if (linked?.inode !== stat.inode || linked.modifiedNs !== stat.modifiedNs) {
      throw new CutOutdated(`${local} changed`);
    }
    into.tables.push({
      file,
      upload: { folder: "_extra", file: basename(local), local: link, stat },
    });
  } catch (error) {
    if (hasCode(error, "FileNotFound") || hasCode(error, "FileTooLarge")) {
      throw new CutOutdated(`${local} changed`);
    }
    throw error;
  }
}
