import { basename, dirname } from "node:path";
import { eachParallel } from "../../../base/concurrency/each-parallel.ts";
import { hasCode } from "../../../base/errors.ts";
import type { FileHandle, FileStat, FileSystem } from "../../../base/file-system.ts";
import { patchBytes } from "../../../log/format/chunks.ts";
import {
  MIB,
  SMALL_FILE_BYTES_MAX,
  type ChunkChange,
  type ImagePath,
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
import type { ShippedExtraFiles } from "../source/shipped-extra-files.ts";
import { hasAccess, type ShippedFile } from "../source/shipped-image.ts";
import { ChunkPlan } from "./chunk-plan.ts";
import { sameSmall, type PlanDeps, type PlannedTable } from "./database-plan.ts";
import type { Uploader } from "./uploader.ts";

/**
 * Every snapshot and every member's memory holds the patches of the image. Above the first number
 * of chunks' worth, those with the most become objects. The second one is never exceeded.
 */
const PATCHED_CHUNKS = { usual: 4, max: 8 };
/**
 * The same for small files. A file up to `free` doesn't count, because the reference to an object
 * is almost as long. See docs/decisions/0079.
 */
const SMALL_CHUNKS = { usual: 1 / 4, max: 8, free: 1 / 1024 };
/** So many small files take the place of one chunk among the parallel uploads. */
const SMALL_UPLOADS = 4;
/** A round uploads at most so many chunks to get rid of patches and small files. */
const FOLDED_MAX = 16;
const OPERATION_CHANGES_MAX = 128;
/** After so many plans in a row, files are shipped although they have changed since the cut. */
const OUTDATED_MAX = 5;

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
  readonly folded: Map<ImagePath, ReadonlySet<number>>;
  /** How many more bytes of patches and of small files the image may get. */
  readonly room: { bytes: number; smallBytes: number };
}

/**
 * The operations that turn the image's extra files into those of the listing. Uploads their chunks.
 * Throws `CutOutdated` if a file changed.
 */
export async function planExtraFiles(
  listing: ExtraFileListing,
  deps: ExtraFilePlanDeps,
): Promise<ExtraFilePlan> {
  const plan: MutablePlan = { operations: removals(listing, deps), tables: [], ...folding(deps) };
  await foldSmallFiles(listing, plan, deps);
  if (listing.length > 0) await deps.extraFiles.reading();
  await deps.extraFiles.lists.keepOnly(listing);
  deps.extraFiles.missed.clear();
  deps.uploader.awaited.beginPlan();
  const [chunked, fleeting]: [ExtraFile[], ExtraFile[]] = [[], []];
  for (const extraFile of listing) {
    const { stat } = extraFile;
    const file = imagePath(extraFile.path);
    const known = deps.shipped.files.get(file);
    const isShipped = known !== undefined && deps.extraFiles.hasUnchanged(extraFile);
    if (stat.kind !== "directory" && isShipped && !plan.folded.has(file)) continue;
    if (stat.kind !== "directory" && extraFile.isFleeting === true) {
      fleeting.push(extraFile);
      continue;
    }
    const kind = chooseKind(extraFile, known, plan, deps);
    if (known !== undefined && known.kind !== kind) plan.operations.push({ type: "remove", file });
    if (kind === "chunked") chunked.push(extraFile);
    else if (kind !== "directory") await planFile(extraFile, file, plan, deps);
    else if (known?.kind !== "directory" || !hasAccess(known, stat)) {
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
  const usualRoom = (SMALL_CHUNKS.max - SMALL_CHUNKS.usual) * deps.extraFiles.chunkBytes;
  if (plan.room.smallBytes < usualRoom) deps.extraFiles.wantPlan();
  return plan;
}

/** Plans the small files in parallel, and then the others one by one. */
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

/** Takes a replaced file as it is by now. If it is gone, the image keeps what it has for now. */
async function planFleeting(
  { path, local, stat: atCut }: ExtraFile,
  plan: MutablePlan,
  deps: ExtraFilePlanDeps,
): Promise<void> {
  const [file, { length }] = [imagePath(path), plan.operations];
  const known = deps.shipped.files.get(file);
  for (let tries = 1; ; tries++) {
    const stat = tries === 1 ? atCut : await deps.fs.stat(local);
    if (stat?.kind !== "file") {
      if (known?.kind === "directory") throw new CutOutdated(`${local} is gone`);
      return void deps.extraFiles.missed.add(path);
    }
    const now = { path, local, stat };
    const kind = chooseKind(now, known, plan, deps);
    if (known !== undefined && known.kind !== kind) plan.operations.push({ type: "remove", file });
    try {
      if (kind === "chunked") await planChunks(now, true, plan, deps);
      else await planFile(now, file, plan, deps);
      return;
    } catch (error) {
      plan.operations.length = length;
      if (!(error instanceof CutOutdated) || tries >= OUTDATED_MAX) throw error;
    }
  }
}

/** The tries are counted for all files together, because they may never rest at the same time. */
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
 * Decides how the image holds a file, and takes a small one's bytes from the plan's room. A copy of
 * a RocksDB table is stored like one, so that it shares the object of its original.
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
    if (added > Math.max(0, room.smallBytes) || folded.has(imagePath(path))) return "chunked";
    room.smallBytes -= added;
    return "small";
  }
  const type = parseFileName(basename(path))?.type;
  return type === "table" || type === "blob" ? "table" : "chunked";
}

/** What a small file, in the image or on the disk, takes of the room. */
function countedBytes(
  file: ShippedFile | FileStat | undefined,
  { chunkBytes }: ShippedExtraFiles,
): number {
  const size = file?.kind === "small" || file?.kind === "file" ? file.size : 0;
  return size > SMALL_CHUNKS.free * chunkBytes ? size : 0;
}

/**
 * Chooses some small files if the image has too many, and takes the others from the plan's room.
 * Version 0.1.0 has stored any number of them.
 */
async function foldSmallFiles(
  listing: ExtraFileListing,
  { folded, room }: MutablePlan,
  { fs, shipped, extraFiles }: ExtraFilePlanDeps,
): Promise<void> {
  let usual = SMALL_CHUNKS.usual * extraFiles.chunkBytes;
  for (const extraFile of listing) {
    const file = imagePath(extraFile.path);
    const bytes = countedBytes(shipped.files.get(file), extraFiles);
    if (bytes <= usual) usual -= bytes;
    else if (folded.size < FOLDED_MAX) {
      // Damage of this disk must not replace the image's bytes, so such a file stays as it is.
      const now = await fs.readFile(extraFile.local, bytes).catch(() => undefined);
      const isIntact = now !== undefined && sameSmall(shipped, file, now, extraFile.stat);
      if (isIntact || !extraFiles.hasUnchanged(extraFile)) folded.set(file, new Set());
      continue;
    }
    room.smallBytes -= bytes;
  }
}

/** Chooses the chunks whose object is lost, and those with the most patches if there are too many. */
function folding(deps: ExtraFilePlanDeps): Pick<MutablePlan, "folded" | "room"> {
  const { shipped, uploader, extraFiles } = deps;
  const folded = new Map<ImagePath, Set<number>>();
  const fold = (file: ImagePath, index: number): unknown =>
    folded.set(file, (folded.get(file) ?? new Set<number>()).add(index));
  const patched: { file: ImagePath; index: number; bytes: number }[] = [];
  for (const [file, known] of shipped.files) {
    for (const [index, chunk] of known.kind === "chunked" ? known.chunks : []) {
      if (chunk.object !== undefined && uploader.lost.has(chunk.object.key)) fold(file, index);
      else if (chunk.patches.length > 0) patched.push({ file, index, bytes: patchBytes(chunk) });
    }
  }
  let total = patched.reduce((sum, { bytes }) => sum + bytes, 0);
  const usual = PATCHED_CHUNKS.usual * extraFiles.chunkBytes;
  const largest = total > usual ? patched.toSorted((a, b) => b.bytes - a.bytes) : [];
  for (const { file, index, bytes } of largest.slice(0, FOLDED_MAX)) {
    if (total <= usual) break;
    fold(file, index);
    total -= bytes;
  }
  const bytes = PATCHED_CHUNKS.max * extraFiles.chunkBytes - total;
  return { folded, room: { bytes, smallBytes: SMALL_CHUNKS.max * extraFiles.chunkBytes } };
}

/** False if the file has changed since the cut. The plan then has it only in the last try. */
async function planChunks(
  extraFile: ExtraFile,
  isLastTry: boolean,
  { operations, folded, room: shared }: MutablePlan,
  { fs, shipped, extraFiles, uploader, signal }: ExtraFilePlanDeps,
): Promise<boolean> {
  const { path, local, stat } = extraFile;
  const file = imagePath(path);
  const found = shipped.files.get(file);
  const creates = found?.kind !== "chunked";
  const known = creates ? { size: 0, chunkBytes: extraFiles.chunkBytes, chunks: new Map() } : found;
  const changes = extraFiles.changesOf(path);
  // The patches of a file that the master doesn't write to would stay in the image forever.
  const room = creates && !changes.isWritten ? { bytes: 0 } : shared;
  const state = creates ? "replaced" : extraFiles.stateOf(extraFile);
  const handle = await openOf(extraFile, fs);
  try {
    if (!isLastTry && changes.isOverwritten && !sameFile(stat, await handle.stat())) return false;
    // No sweep compares this file again. After a sync, a write through a mapping moves its time.
    if (state !== "unchanged" && !changes.isWritten) await handle.sync();
    const list = await (state === "unchanged"
      ? extraFiles.lists.get(extraFile)
      : extraFiles.listOf(extraFile));
    const input = { local, handle, stat, known, changes, state, list, room, uploader };
    const plan = new ChunkPlan({ ...input, folded: folded.get(file) ?? new Set() });
    const chunks = await plan.run(signal);
    if (stat.size < known.size) extraFiles.lists.shrank(extraFile);
    const after = await handle.stat();
    // A small file may have been rewritten, and a first copy has no old bytes that would show it.
    const isFirstSmall = creates && !changes.isWritten && stat.size <= SMALL_FILE_BYTES_MAX;
    // Bytes that the master has appended since the cut were not read.
    const hasOnlyGrown =
      after.size > stat.size && !isFirstSmall && !plan.isOverwritten && !changes.isOverwritten;
    const isExact = !plan.isChanged || hasOnlyGrown || sameFile(stat, after);
    if (!creates && chunks.length === 0 && found.size === stat.size && hasAccess(found, stat))
      return isExact;
    const { permissions, owner, size } = stat;
    const patch = { type: "patch", file, permissions, owner, size } as const;
    for (const [index, part] of split(chunks).entries()) {
      const { chunkBytes } = known;
      operations.push({ ...patch, chunkBytes, creates: creates && index === 0, changes: part });
    }
    return isExact;
  } finally {
    await handle.close();
  }
}

/** At least one part. Each fits into an entry. */
function split(changes: readonly ChunkChange[]): ChunkChange[][] {
  const parts: ChunkChange[][] = [[]];
  let bytes = 0;
  // The last chunk of a file that has shrunk must be cut with the first part.
  for (const change of changes.toReversed()) {
    if (bytes >= MIB || parts.at(-1)?.length === OPERATION_CHANGES_MAX) {
      parts.push([]);
      bytes = 0;
    }
    parts.at(-1)?.unshift(change);
    bytes += patchBytes(change);
  }
  return parts;
}

async function openOf({ local, stat }: ExtraFile, fs: FileSystem): Promise<FileHandle> {
  const handle = await fs.open(local, "read").catch((error: unknown) => {
    throw hasCode(error, "FileNotFound") ? new CutOutdated(`${local} is gone`) : error;
  });
  if ((await handle.stat()).inode === stat.inode) return handle;
  await handle.close();
  throw new CutOutdated(`${local} is another file`);
}

function imagePath(path: string): ImagePath {
  return `${EXTRA_FILES}/${path}`;
}

/** Removes what the listing lacks, deepest first, so that a directory is empty when it is removed. */
function removals(
  listing: ExtraFileListing,
  { shipped, extraFiles }: ExtraFilePlanDeps,
): Operation[] {
  const kinds = new Map(listing.map(({ path, stat }) => [imagePath(path), stat.kind]));
  // Nothing can stay in a directory that a file has replaced.
  const isBelowFile = (file: ImagePath): boolean =>
    file.includes("/") && (kinds.get(file) === "file" || isBelowFile(dirname(file)));
  return shipped
    .filesOf("")
    .filter((file) => !kinds.has(file) && (!extraFiles.isKept(file) || isBelowFile(file)))
    .toSorted((left, right) => (left < right ? 1 : -1))
    .map((file) => ({ type: "remove", file }));
}

async function planFile(
  { local, stat }: ExtraFile,
  file: ImagePath,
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
      if (!sameSmall(deps.shipped, file, bytes, stat))
        into.operations.push({ type: "write", file, permissions, owner, bytes });
      return;
    }
    const name = `${stat.inode}`;
    const link = await deps.links.acquire("@extra", name, local);
    const linked = await deps.fs.stat(link);
    // The link must not stay for the next plan: a later file may get this inode, and so this name.
    if (linked?.inode !== stat.inode) await deps.links.drop("@extra", name);
    if (linked?.inode !== stat.inode || linked.modifiedNs !== stat.modifiedNs)
      throw new CutOutdated(`${local} changed`);
    into.tables.push({
      file,
      upload: { folder: "_extra", file: basename(local), local: link, stat },
    });
  } catch (error) {
    if (hasCode(error, "FileNotFound") || hasCode(error, "FileTooLarge"))
      throw new CutOutdated(`${local} changed`);
    throw error;
  }
}
