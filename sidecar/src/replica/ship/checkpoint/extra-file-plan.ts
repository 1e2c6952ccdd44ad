import { hasCode } from "../../../base/errors.ts";
import type { FileHandle, FileStat, FileSystem } from "../../../base/file-system.ts";
import { SMALL_FILE_BYTES_MAX, type ImagePath, type Operation } from "../../../formats/entry.ts";
import {
  EXTRA_FILES,
  mayHaveGrown,
  type ExtraFile,
  type ExtraFileListing,
} from "../../disk/files/extra-files.ts";
import { hashOf } from "../../disk/file-digests.ts";
import { CutOutdated } from "../source/cut.ts";
import type { ShippedExtraFiles } from "../source/shipped-extra-files.ts";
import { hasAccess, type ShippedFile } from "../source/shipped-image.ts";
import { sameSmall, type PlanDeps, type PlannedTable } from "./database-plan.ts";

/** New bytes at the end of a file. */
export interface PlannedGrowth {
  readonly file: ImagePath;
  /** Open, so that the bytes stay if the master deletes the file. */
  readonly handle: FileHandle;
  /** The bytes before it are in the image. */
  readonly start: number;
  /** The file at the cut. */
  readonly stat: FileStat;
}

export interface ExtraFilePlan {
  /** Ordered: removals (deepest first), directories, small files. Larger files are in `tables`. */
  readonly operations: readonly Operation[];
  readonly tables: readonly PlannedTable[];
  readonly grown: readonly PlannedGrowth[];
}

export interface ExtraFilePlanDeps extends PlanDeps {
  readonly extraFiles: ShippedExtraFiles;
  readonly signal: AbortSignal;
}

interface MutablePlan {
  readonly operations: Operation[];
  readonly tables: PlannedTable[];
  readonly grown: PlannedGrowth[];
}

/**
 * The operations that turn the image's extra files into those of the listing. Throws `CutOutdated`
 * if one changed. The caller closes the files that have grown.
 */
export async function planExtraFiles(
  listing: ExtraFileListing,
  deps: ExtraFilePlanDeps,
): Promise<ExtraFilePlan> {
  const wanted = new Set(listing.map(({ path }) => imagePath(path)));
  const plan: MutablePlan = { operations: removals(wanted, deps), tables: [], grown: [] };
  for (const operation of plan.operations)
    if (operation.type === "remove") deps.extraFiles.growing.forget(operation.file);
  if (listing.length > 0) await deps.extraFiles.reading();
  try {
    for (const extraFile of listing) await planOne(extraFile, plan, deps);
    return plan;
  } catch (error) {
    for (const { handle } of plan.grown) await handle.close();
    throw error;
  }
}

async function planOne(
  extraFile: ExtraFile,
  plan: MutablePlan,
  deps: ExtraFilePlanDeps,
): Promise<void> {
  const { stat } = extraFile;
  const file = imagePath(extraFile.path);
  const known = deps.shipped.files.get(file);
  const kind = kindOf(extraFile);
  if (kind !== "directory" && known !== undefined && !deps.extraFiles.isDifferent(file)) {
    if (deps.extraFiles.hasUnchanged(extraFile)) return;
    if (await planGrowth(extraFile, file, known, plan, deps)) return;
  }
  if (kind !== "directory" && (await planFromStart(extraFile, file, plan, deps))) return;
  if (known !== undefined && known.kind !== kind) plan.operations.push({ type: "remove", file });
  if (kind !== "directory") {
    deps.extraFiles.growing.forget(file);
    await planFile(extraFile, file, plan, deps);
  } else if (known?.kind !== "directory" || !hasAccess(known, stat)) {
    const { permissions, owner } = stat;
    plan.operations.push({ type: "directory", file, permissions, owner });
  }
}

/**
 * True if the file has the image's bytes at its beginning, so that only its new bytes are shipped.
 * A file that grows for the first time is shipped whole once more.
 */
async function planGrowth(
  extraFile: ExtraFile,
  file: ImagePath,
  known: ShippedFile,
  { operations, grown }: MutablePlan,
  { fs, extraFiles, signal }: ExtraFilePlanDeps,
): Promise<boolean> {
  const { path, stat } = extraFile;
  const before = extraFiles.statOf(path);
  if (known.kind === "directory") return false;
  if (known.kind !== "append" && (before === undefined || !mayHaveGrown(before, stat)))
    return false;
  const handle = await openOf(extraFile, fs);
  let isKept = false;
  try {
    const range = { offset: 0, size: before?.size ?? 0 };
    isKept =
      known.kind === "append"
        ? await extraFiles.growing.beginsAsShipped(file, handle, stat, signal)
        : (await hashOf(handle, range, signal)).digest("hex") === known.sha256;
    if (!isKept) return false;
    if (known.kind !== "append") operations.push({ type: "remove", file });
    grown.push({ file, handle, start: known.kind === "append" ? known.size : 0, stat });
    return true;
  } finally {
    if (!isKept) await handle.close();
  }
}

/** True if the file grows while it is read whole: its bytes up to the cut are appended instead. */
async function planFromStart(
  extraFile: ExtraFile,
  file: ImagePath,
  { operations, grown }: MutablePlan,
  { fs, extraFiles, shipped }: ExtraFilePlanDeps,
): Promise<boolean> {
  const { local, stat } = extraFile;
  if (!(await extraFiles.growing.growsWhileRead(file, local, stat))) return false;
  const handle = await openOf(extraFile, fs);
  if (shipped.files.has(file)) operations.push({ type: "remove", file });
  grown.push({ file, handle, start: 0, stat });
  return true;
}

async function openOf({ local, stat }: ExtraFile, fs: FileSystem): Promise<FileHandle> {
  const handle = await fs.open(local, "read").catch((error: unknown) => {
    throw hasCode(error, "FileNotFound") ? new CutOutdated(`${local} is gone`) : error;
  });
  if ((await handle.stat()).inode === stat.inode) return handle;
  await handle.close();
  throw new CutOutdated(`${local} is another file`);
}

function kindOf({ stat }: ExtraFile): "directory" | "small" | "table" {
  if (stat.kind === "directory") return "directory";
  return stat.size <= SMALL_FILE_BYTES_MAX ? "small" : "table";
}

function imagePath(path: string): ImagePath {
  return `${EXTRA_FILES}/${path}`;
}

/** Deepest first, so that a directory is empty when it is removed. */
function removals(wanted: ReadonlySet<ImagePath>, { shipped }: PlanDeps): Operation[] {
  return [...shipped.files.keys()]
    .filter((file) => file.startsWith(`${EXTRA_FILES}/`) && !wanted.has(file))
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
    if (linked?.inode !== stat.inode || linked.modifiedNs !== stat.modifiedNs)
      throw new CutOutdated(`${local} changed`);
    const base = local.slice(local.lastIndexOf("/") + 1);
    const mutable = { isSettled: deps.extraFiles.isSettled(stat) };
    into.tables.push({
      file,
      upload: { folder: "_extra", file: base, local: link, stat, mutable },
    });
  } catch (error) {
    if (hasCode(error, "FileNotFound") || hasCode(error, "FileTooLarge"))
      throw new CutOutdated(`${local} changed`);
    throw error;
  }
}
