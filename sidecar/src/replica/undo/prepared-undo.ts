/**
 * An undo has two phases. `prepareUndo` downloads and verifies the target while the master still
 * runs. `commit` then appends one group of entries, which replaces all files of the file set with
 * those of the target.
 */
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { hasCode, isKind, MetaMasterError, messageOf } from "../../base/errors.ts";
import type { EntrySizer } from "../../log/entry-sizer.ts";
import type { StoredPart, UndoneTo } from "../../log/format/entry.ts";
import { trackedObjectsOf } from "../../log/format/mutable-file-set.ts";
import type { ReplicatedFile, FileSet } from "../../log/format/file-set.ts";
import type { Draft } from "../../log/log-types.ts";
import { appendFileSizes } from "../disk/damage.ts";
import { findIntactAppends } from "../disk/file-fault.ts";
import { PRIVATE_DIRECTORY } from "../disk/files/file-access.ts";
import { FileSetLayout } from "../disk/files/file-set-layout.ts";
import { LocalFolders } from "../disk/files/local-folders.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import { TableFetcher } from "../disk/table-fetch.ts";
import { markRestoring, restoreAppends, type RestoreDeps } from "../restore/restore.ts";
import { appendUndoGroup, copyDiffers } from "./undo-group.ts";
import { checkStagedExist } from "./staged-backup.ts";
import { checkTarget, planUndo, usedKeys, type UndoFileSet, type UndoTarget } from "./undo-plan.ts";
import { DOWNLOAD_NAME, removeUndoFiles } from "../disk/files/own-folders.ts";

export interface UndoDeps extends RestoreDeps {
  readonly bodyBytesMax: number;
  readonly sizer?: EntrySizer;
}

/** The progress of the download of the target's tables and chunks. */
export interface UndoDownload {
  readonly doneBytes: number;
  readonly totalBytes: number;
}

export interface UndoInput {
  /**
   * The slot, time or backup to restore. A backup must be staged, which means copied to the
   * cluster's bucket.
   */
  readonly target: UndoTarget;
  /** The newest file set that this member has. */
  readonly current: FileSet;
  readonly onProgress?: ((download: UndoDownload) => void) | undefined;
}

/** An undo whose target was read completely and verified. Nothing has changed yet. */
export interface PreparedUndo {
  readonly to: UndoneTo;
  /** Checks that the undo is still possible. Throws `UndoRepeated` or `TargetTooOld` if not. */
  check(current: FileSet): void;
  /**
   * Carries out the undo: marks this disk to be restored from the log, and appends the entries that
   * replace all files. `current` must have everything that the master wrote, and the log must not
   * be trimmed after `current`.
   */
  commit(
    current: FileSet,
    append: (draft: Draft) => Promise<unknown>,
    signal: AbortSignal,
  ): Promise<void>;
  /** Removes the downloads. Never rejects. */
  discard(): Promise<void>;
}

/**
 * Prepares an undo while the master still runs, by downloading and verifying all data of the target
 * that the cluster no longer uses. A damaged object must show now, because after the undo no member
 * could start, and so none could revert it.
 *
 * Throws like `planUndo` and `restore`. After an interruption the downloaded tables stay for the
 * next call, or for `discardUndo`.
 */
export async function prepareUndo(
  deps: UndoDeps,
  input: UndoInput,
  signal: AbortSignal,
): Promise<PreparedUndo> {
  const { replica } = deps;
  const planned = await planUndo(deps, input.target, input.current, signal);
  checkTarget(planned, input.current);

  const dataDirectory = replica.folders.undo;
  const copy = {
    ...replica,
    layout: new FileSetLayout({ dataDirectory, exclude: [], databases: [] }),
    folders: new LocalFolders(dataDirectory),
  };
  const fetcher = new TableFetcher(copy, copy.fetch);
  const discard = (): Promise<void> => discardUndo(replica);

  try {
    const tables = unusedObjects(planned.fileSet, input.current, "table");
    await removeUndoFiles(replica.fs, replica.folders, new Set(tables.map(({ sha256 }) => sha256)));
    await replica.fs.makeDirectory(dataDirectory, PRIVATE_DIRECTORY);
    await download({ ...deps, replica: copy }, fetcher, { ...input, ...planned }, signal);
  } catch (error) {
    const isInterrupted = signal.aborted || isKind(error, "transient");
    if (!isInterrupted || hasCode(error, "DiskFull")) await discard();
    throw error;
  }

  return {
    to: planned.to,
    check: (fileSet) => checkTarget(planned, fileSet),
    commit: async (fileSet, append, inner) => {
      checkTarget(planned, fileSet);
      await checkStagedExist(replica.bucket, planned, fileSet, inner);
      // Otherwise this member would take its longer WALs for writes that the log lacks.
      await markRestoring(deps, fileSet);
      const { bodyBytesMax, sizer } = deps;
      await appendUndoGroup(
        { copy, fetcher, bodyBytesMax, sizer, append },
        fileSet,
        planned,
        inner,
      );
      await keepTables(replica, copy.folders);
    },
    discard,
  };
}

/** Removes what `prepareUndo` has downloaded. A failure is only logged. */
export async function discardUndo({ fs, folders, logger }: ReplicaDeps): Promise<void> {
  await removeUndoFiles(fs, folders).catch((error: unknown) => {
    logger.warn({ err: error }, `Can't remove ${folders.undo}: ${messageOf(error)}`);
  });
}

/**
 * Downloads and verifies the target's WALs and MANIFESTs, and those of its tables and chunks that
 * the cluster no longer uses. Chunks are only read, and not kept. Reports its progress, and throws
 * `DiskFull` first if the files won't fit.
 */
async function download(
  deps: RestoreDeps,
  fetcher: TableFetcher,
  { target, current, onProgress, fileSet, to }: UndoInput & UndoFileSet,
  signal: AbortSignal,
): Promise<void> {
  const { replica } = deps;
  const tables = unusedObjects(fileSet, current, "table");
  const appends = appendFileSizes(fileSet);
  const tableBytes = sum(tables.map(({ size }) => size));
  await checkFreeSpace(
    replica,
    tableBytes + sum([...appends.values()]) - (await keptBytes(replica)),
  );

  const chunks = unusedObjects(fileSet, current, "chunked");
  const totalBytes = tableBytes + sum(chunks.map(({ size }) => size));
  let doneBytes = 0;
  const count = (bytes: number): void => {
    doneBytes += bytes;
    replica.progress.report("tables", doneBytes, totalBytes);
    onProgress?.({ doneBytes, totalBytes });
  };

  await restoreAppends(deps, target, signal);
  const intact = await findIntactAppends(replica, fileSet, signal);
  for (const path of appends.keys()) if (!intact.has(path)) throw copyDiffers(path, to);

  await fetcher.fetchAll(tables, signal, count);
  await eachParallel(chunks, replica.fetch.parallelFiles, signal, async (each, inner) => {
    count((await fetcher.read(each, inner)).length);
  });
}

/**
 * Returns the objects that the target's files of this kind need, and that no file of `current`
 * uses.
 */
function unusedObjects(
  target: FileSet,
  current: FileSet,
  kind: ReplicatedFile["kind"],
): StoredPart[] {
  const used = usedKeys(current);
  return [...target.files.values()]
    .flatMap((file) => (file.kind === kind ? trackedObjectsOf(file) : []))
    .filter(({ key }) => !used.has(key));
}

/**
 * Returns the total size of the downloads that an earlier attempt has left in the `incoming`
 * folder.
 */
async function keptBytes({ fs, folders: { incoming } }: ReplicaDeps): Promise<number> {
  if ((await fs.stat(incoming)) === undefined) return 0;
  let bytes = 0;
  for (const { name } of await fs.list(incoming)) {
    if (DOWNLOAD_NAME.test(name)) bytes += (await fs.stat(`${incoming}/${name}`))?.size ?? 0;
  }
  return bytes;
}

/**
 * Throws `DiskFull` if `needed` bytes would take more than `FREE_SHARE_MAX` of the free disk space.
 * The master must not find its disk full because of an undo.
 */
async function checkFreeSpace({ fs, layout }: ReplicaDeps, needed: number): Promise<void> {
  const path = layout.layout.dataDirectory;
  const { freeBytes: free } = await fs.space(path);
  if (needed <= free * FREE_SHARE_MAX) return;
  throw new MetaMasterError(
    "DiskFull",
    `The undo must download ${needed} bytes to ${path}, which has ${free} bytes free. Nothing was changed.`,
    { details: { path, needed, free } },
  );
}

/** The share of the free disk space that the downloads of an undo may take. */
const FREE_SHARE_MAX = 0.9;

/**
 * Moves the downloaded tables to the member's `incoming` folder, where the restore of this disk
 * finds them. A failure is only logged, because the restore then just takes longer.
 */
async function keepTables({ fs, folders, logger }: ReplicaDeps, from: LocalFolders): Promise<void> {
  try {
    if ((await fs.stat(from.incoming)) === undefined) return;
    await fs.makeDirectory(folders.incoming, PRIVATE_DIRECTORY);
    for (const { name } of await fs.list(from.incoming)) {
      if (DOWNLOAD_NAME.test(name)) {
        await fs.rename(`${from.incoming}/${name}`, `${folders.incoming}/${name}`);
      }
    }
  } catch (error) {
    logger.warn({ err: error }, `Can't keep the downloaded tables: ${messageOf(error)}`);
  }
}

function sum(sizes: readonly number[]): number {
  return sizes.reduce((total, size) => total + size, 0);
}
