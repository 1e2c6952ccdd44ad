import { stat } from "node:fs/promises";
import { join } from "node:path";
import { hasCode, messageOf, MetaMasterError } from "../../base/errors.ts";
import { excludedBy } from "../../base/glob.ts";
import type { Logger } from "../../base/logger.ts";
import { DataDirectory } from "../../replica/disk/files/data-directory.ts";
import { Listings } from "../../replica/disk/files/listing.ts";
import { lockUnfinishedDirectory } from "../../runtime/app/lock-directory.ts";
import type { System } from "../../runtime/app/system.ts";
import { approximateSize } from "../../runtime/config/units.ts";
import { lockedByAnyProcess } from "../../runtime/master/lock-probe.ts";
import { holdersOf } from "../../runtime/proc/lock-holders.ts";
import { shareRoot, TreeCopy } from "./copy-tree.ts";
import { checkWalDirectories, checkWalFlushes, surveySource, TreeSize } from "./survey-source.ts";
import { TargetVolume } from "./target-volume.ts";
import { fileCall } from "./walk-tree.ts";

// Copies the volumes of a stopped master to the single volume of a member, for the adoption of a
// StatefulSet. target-volume.ts explains why a member never sees a part of the copy.

/** What the copy leaves out, also at the root of each old volume. See `isReserved`. */
const NOT_COPIED = ["**/.metamaster", "**/lost+found", "**/.snapshot"];

/** What the old volumes hold. */
export interface VolumeContent {
  /** The sum of the files' lengths. A file with several hard links counts once. */
  readonly bytes: number;
  /** The number of regular files and symbolic links. */
  readonly files: number;
  /** The directories of the RocksDB databases, relative to the source, which itself is ".". */
  readonly databases: readonly string[];
}

export interface CopyDeps {
  readonly system: System;
  readonly logger: Logger;
  /** Called when a step begins, with a function that says in a sentence how far that step is. */
  readonly onStep: (describe: () => string) => void;
}

/**
 * Checks that the data below `from` has a database, is readable, and is within the limits of a
 * member with this `exclude`. With `to`, it also checks that the data could be copied there, and
 * creates only the folder of the lock. The master may run.
 */
export async function checkVolumes(
  deps: CopyDeps,
  options: {
    readonly from: string;
    readonly to: string | undefined;
    readonly exclude: readonly string[];
    /** The members will have `durability: OnReply`. */
    readonly holdsReplies: boolean;
  },
  signal: AbortSignal,
): Promise<VolumeContent> {
  const { from, to, exclude } = options;
  const content =
    to === undefined
      ? contentOf(await readSource(deps, from, new Set(), signal))
      : await withCheckedVolumes(deps, from, to, signal, async () => undefined);
  await checkMemberLimits(deps, from, exclude, signal);
  if (options.holdsReplies) {
    const isExcluded = excludedBy(exclude);
    const replicated = content.databases.filter((path) => !isExcluded(path));
    await checkWalFlushes(deps.system.fs, from, replicated);
  }
  return content;
}

/**
 * Scans the old volumes as a member will scan their copy, as a step with progress. Throws like
 * `DataDirectory.list`, such as `ExtraFilesTooMany` or `DatabasePathTooLong`.
 */
async function checkMemberLimits(
  { system: { fs, clock }, onStep }: CopyDeps,
  from: string,
  exclude: readonly string[],
  signal: AbortSignal,
): Promise<void> {
  let scanned = 0;
  const onFile = (): void => {
    signal.throwIfAborted();
    scanned++;
  };
  onStep(() => `Checking the data against a member's limits: ${scanned} files so far.`);

  const layout = { dataDirectory: from, databases: [], exclude: [...exclude, ...NOT_COPIED] };
  const directory = new DataDirectory(fs, new Listings(fs, clock), layout);
  await directory.list([], { mayCrossDevices: true, onFile });
}

/**
 * Makes the checks of `checkVolumes` except that of the limits, and replaces any earlier copy in
 * `to` with a new, synced copy of `from`. Throws `CopySourceInUse` if the master still runs. If the
 * copy fails, it frees the space, and members refuse the volume.
 */
export async function copyVolumes(
  deps: CopyDeps,
  from: string,
  to: string,
  signal: AbortSignal,
): Promise<VolumeContent> {
  return await withCheckedVolumes(deps, from, to, signal, async (source, target) => {
    checkNotOpen(source);
    deps.onStep(countingStep("Preparing the new volume", target));
    await target.clear();

    try {
      await copyAndPublish(deps, source, target, signal);
    } catch (error) {
      deps.onStep(countingStep("Removing the unfinished copy", target));
      await target.clear().catch((failure: unknown) => {
        deps.logger.warn({}, `The unfinished copy was not removed: ${messageOf(failure)}`);
      });
      throw error;
    }
  });
}

/**
 * Returns the description of a step on the new volume that begins now. It has a counter, because
 * the kubectl plugin gives up on a command whose last line doesn't change.
 */
function countingStep(text: string, target: TargetVolume): () => string {
  const before = target.doneEntries;
  return () => `${text}: ${target.doneEntries - before} files so far.`;
}

/** The result of a walk of the old volumes. */
interface Source {
  readonly path: string;
  readonly size: TreeSize;
  readonly databases: readonly string[];
}

function contentOf({ size, databases }: Source): VolumeContent {
  return { bytes: size.bytes, files: size.files, databases };
}

/** Measures and checks the old volumes, as a step with progress. */
async function readSource(
  { system, onStep }: CopyDeps,
  path: string,
  targetDirectories: ReadonlySet<string>,
  signal: AbortSignal,
): Promise<Source> {
  const size = new TreeSize();
  onStep(() => {
    if (size.files === 0) return "Checking the old data.";
    return `Checking the old data: ${approximateSize(size.bytes)} in ${size.files} files so far.`;
  });
  const databases = await surveySource(path, size, targetDirectories, signal);
  await checkWalDirectories(system.fs, path, databases);
  return { path, size, databases };
}

/** Locks the new volume, checks both sides, and calls `work` before it releases the lock. */
async function withCheckedVolumes(
  deps: CopyDeps,
  from: string,
  to: string,
  signal: AbortSignal,
  work: (source: Source, target: TargetVolume) => Promise<void>,
): Promise<VolumeContent> {
  const target = new TargetVolume(deps.system.fs, to);
  deps.onStep(countingStep("Checking the new volume", target));
  // The lock creates a folder, which must not appear on somebody else's volume.
  await target.checkUsable();
  const { folders } = target;
  const lock = await lockUnfinishedDirectory({ ...deps, folders, waitsForOthers: false }, signal);

  try {
    // A member may have run between the first check and the lock.
    await target.checkUsable();
    const earlier = await target.inspectEarlierCopy(signal);
    const source = await readSource(deps, from, earlier.directories, signal);
    await target.checkSpace(source.size, earlier.size);

    await work(source, target);
    return contentOf(source);
  } finally {
    await lock.release();
  }
}

/** Fills the cleared volume. The copy is renamed into place only if the source has not changed. */
async function copyAndPublish(
  { system: { clock }, onStep }: CopyDeps,
  source: Source,
  target: TargetVolume,
  signal: AbortSignal,
): Promise<void> {
  const copy = new TreeCopy(source.path, target.folders.unfinishedCopy);
  const total = approximateSize(source.size.bytes);
  const startMs = clock.monotonicMs();
  onStep(() => {
    const seconds = Math.max(1, (clock.monotonicMs() - startMs) / 1000);
    const rate = approximateSize(copy.doneBytes / seconds);
    const files = `${copy.doneFiles} of ${source.size.files} files`;
    return `Copied ${approximateSize(copy.doneBytes)} of ${total} (${files}), at ${rate}/s.`;
  });

  const after = new TreeSize();
  try {
    await copy.copyFiles(signal);
    onStep(() => {
      const done = `${after.inodes} of ${source.size.inodes} entries`;
      return `Copied ${total} of ${total}. Syncing the directories: ${done}.`;
    });
    await copy.finishDirectories(after, signal);
  } catch (error) {
    // A file has vanished from the source, or a directory has appeared there.
    throw hasCode(error, "FileNotFound") ? changedError(source, error) : error;
  }

  // A master on another machine holds no lock that this one can see.
  if (after.fingerprint !== source.size.fingerprint) throw changedError(source);
  checkNotOpen(source);

  const root = await fileCall("read", source.path, stat(source.path, { bigint: true }));
  await shareRoot(target.path, root);
  onStep(countingStep("Moving the copy into place", target));
  await target.publish(source.size);
}

/** Throws `CopySourceInUse` if a process on this machine, in any pod, has a database open. */
function checkNotOpen({ path, databases }: Source): void {
  const locks = databases.map((database) => join(path, database, "LOCK"));
  const held = lockedByAnyProcess(locks)[0] ?? holdersOf(locks)[0]?.path;
  if (held === undefined) return;
  throw new MetaMasterError("CopySourceInUse", `A process still holds the lock ${held}.`, {
    details: { path: held },
  });
}

function changedError({ path }: Source, cause?: unknown): MetaMasterError {
  return new MetaMasterError("CopySourceInUse", `Files below ${path} changed during the copy.`, {
    cause,
    details: { path },
  });
}
