import { basename, dirname } from "node:path/posix";
import type { Clock } from "../../../base/clock.ts";
import { eachParallel } from "../../../base/concurrency/each-parallel.ts";
import { Notify } from "../../../base/concurrency/notify.ts";
import { pause } from "../../../base/concurrency/scope.ts";
import { hasCode, messageOf } from "../../../base/errors.ts";
import type { FileStat, FileSystem } from "../../../base/file-system.ts";
import type { Logger } from "../../../base/logger.ts";
import { identityOf } from "../../disk/file-digests.ts";
import type { ExtraFile, ExtraFileListing } from "../../disk/files/extra-files.ts";
import type { Layout } from "../../disk/files/layout.ts";
import type { Cut } from "../source/cut.ts";
import type { Links } from "../source/links.ts";
import type { ShippedFileSet } from "../source/shipped-file-set.ts";
import type { UntilDownloaded } from "./checkpoint-types.ts";
import { ExcludedOriginals } from "./excluded-originals.ts";
import { isInLog, isLargeTable, stagedDirectories } from "./staged-checkpoints.ts";
import type { Uploader } from "./uploader.ts";

const CHECK_MS = 200;
/**
 * A master that has had no RocksDB checkpoint for this long is not expected to make another one. It
 * may well delete one shortly before it makes the next.
 */
const WITHOUT_CHECKPOINT_MS_MAX = 600_000;

export interface ExtraTablesDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly links: Links;
  readonly shipped: ShippedFileSet;
  readonly uploader: Uploader;
  readonly untilDownloaded?: UntilDownloaded | undefined;
}

/**
 * Uploads the tables of the master's own RocksDB checkpoints in the background, before any write
 * has to wait for them. It finds them in staged checkpoints (staged-checkpoints.ts), and in the
 * excluded databases from which the master has made a checkpoint without staging it.
 */
export class ExtraTables {
  readonly #deps: ExtraTablesDeps;
  readonly #originals: ExcludedOriginals;
  readonly #hasWork = new Notify();
  readonly #stagedDone = new Notify();
  /** The large tables among the last cut's extra files that the log lacks. */
  #new: ExtraFileListing = [];
  /** The tables of staged checkpoints that are not uploaded and downloaded yet. */
  #staged: ExtraFileListing = [];
  /** Hard links that writes have had to wait for, and whose originals were not searched yet. */
  #awaited: ExtraFileListing = [];
  /** The identities of the staged tables that are ready to join a cut. */
  #ready = new Set<string>();
  /** The identities of the excluded tables whose one upload was tried. */
  #tried = new Set<string>();
  /** The monotonic time of the last cut with a large table among its extra files. */
  #hadTablesMs = -Infinity;

  constructor(layout: Layout, deps: ExtraTablesDeps) {
    this.#deps = deps;
    this.#originals = new ExcludedOriginals(layout, deps);
  }

  /** The tables that the log is expected to need, whose uploads must therefore be kept. */
  get expected(): readonly FileStat[] {
    return [...this.#new, ...this.#originals.tables].map(({ stat }) => stat);
  }

  /** The size of the staged tables that are not uploaded yet. */
  get stagedBytes(): number {
    const missing = this.#staged.filter(({ stat }) => !this.#deps.uploader.has(stat));
    return missing.reduce((sum, { stat }) => sum + stat.size, 0);
  }

  /**
   * Returns the cut without the new files of staged checkpoints whose tables are not ready, and
   * wakes `run` if there is anything to upload. Call it for every cut.
   */
  withoutStaged(cut: Cut): Cut {
    const { shipped, uploader, clock } = this.#deps;
    const nowMs = clock.monotonicMs();
    if (cut.extraFiles.some(isLargeTable)) this.#hadTablesMs = nowMs;
    if (nowMs - this.#hadTablesMs > WITHOUT_CHECKPOINT_MS_MAX) this.#originals.forget();

    this.#new = cut.extraFiles.filter((file) => isLargeTable(file) && !isInLog(file, shipped));
    const directories = this.#new.length > 0 ? stagedDirectories(cut, shipped) : undefined;
    const isStaged = ({ path }: ExtraFile): boolean => directories?.has(dirname(path)) === true;
    this.#staged = this.#new.filter((file) => isStaged(file) && !this.#isReady(file));

    const awaited = this.#new.filter(
      (file) => !isStaged(file) && file.stat.links > 1 && !uploader.has(file.stat),
    );
    if (awaited.length > 0) this.#awaited = awaited;
    if (this.#staged.length + awaited.length > 0) this.#hasWork.notify();
    if (this.#staged.length === 0) {
      this.#stagedDone.notify();
      return cut;
    }

    const waiting = new Set(this.#staged.map(({ path }) => dirname(path)));
    const isLeftOut = (file: ExtraFile): boolean =>
      (waiting.has(file.path) || waiting.has(dirname(file.path))) && !isInLog(file, shipped);
    return { ...cut, extraFiles: cut.extraFiles.filter((file) => !isLeftOut(file)) };
  }

  /** Waits until the next cut would leave out none of the staged checkpoints in the last cut. */
  async waitForStaged(signal: AbortSignal): Promise<void> {
    while (this.#staged.length > 0) await this.#stagedDone.wait(signal);
  }

  /** Uploads the tables that it finds, until `signal` aborts. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, logger } = this.#deps;
    let since = 0;
    do {
      try {
        // No cut sees the changes of an excluded database.
        if (this.#originals.isEmpty) await this.#hasWork.wait(signal, since);
        since = this.#hasWork.count;
        if (this.#staged.length > 0) await this.#uploadStaged(signal);
        await this.#uploadOriginals(signal);
      } catch (error) {
        if (!signal.aborted) {
          logger.debug({ err: error }, `Can't upload tables in advance: ${messageOf(error)}`);
        }
      }
    } while (await pause(clock, CHECK_MS, signal));
  }

  #isReady({ stat }: ExtraFile): boolean {
    return this.#ready.has(identityOf(stat));
  }

  /**
   * Uploads the staged tables, and waits for the standbys to download them, because a standby can't
   * follow the log beyond a checkpoint whose tables it lacks.
   */
  async #uploadStaged(signal: AbortSignal): Promise<void> {
    const { uploader, untilDownloaded } = this.#deps;
    const done = await this.#uploadAll(this.#staged, signal);
    const uploads = await uploader.announcedUploads(signal);
    if (uploads.slot >= 0) await untilDownloaded?.(uploads, signal);

    const ready = [...this.#new.filter((file) => this.#isReady(file)), ...done];
    this.#ready = new Set(ready.map(({ stat }) => identityOf(stat)));
    this.#staged = this.#staged.filter((file) => !this.#isReady(file));
    this.#stagedDone.notify();
  }

  /** Uploads the new tables of the excluded databases that the master makes checkpoints of. */
  async #uploadOriginals(signal: AbortSignal): Promise<void> {
    const awaited = this.#awaited;
    this.#awaited = [];
    if (awaited.length > 0) await this.#originals.search(awaited);
    await this.#originals.scan();

    const { tables } = this.#originals;
    const untried = tables.filter(({ stat }) => !this.#tried.has(identityOf(stat)));
    this.#tried = new Set(tables.map(({ stat }) => identityOf(stat)));
    await this.#uploadAll(untried, signal);
  }

  /**
   * Uploads the tables, and returns those that the master has not moved or changed in the meantime.
   * Other errors are only logged, because the round that needs a table repeats its upload, and
   * reports them.
   */
  async #uploadAll(tables: ExtraFileListing, signal: AbortSignal): Promise<ExtraFile[]> {
    const { uploader, logger } = this.#deps;
    const done: ExtraFile[] = [];
    await eachParallel(tables, uploader.parallel, signal, async (table) => {
      try {
        if (!uploader.has(table.stat)) await this.#upload(table, signal);
      } catch (error) {
        signal.throwIfAborted();
        if (hasCode(error, "FileNotFound", "FileChanged")) return;
        logger.debug({ err: error }, `Can't upload ${table.path} in advance: ${messageOf(error)}`);
      }
      done.push(table);
    });
    return done;
  }

  /** Uploads a table through a hard link, so that the upload outlasts a rename of its directory. */
  async #upload({ path, local, stat }: ExtraFile, signal: AbortSignal): Promise<void> {
    const { links, uploader } = this.#deps;
    const name = `${stat.inode}`;
    const link = await links.acquire("@extra", name, local, false);
    try {
      const upload = { folder: "_extra", file: basename(path), local: link, stat };
      await uploader.uploadFile(upload, signal);
    } finally {
      await links.release("@extra", name);
    }
  }
}
