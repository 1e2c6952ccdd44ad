import { Backoff } from "../../base/concurrency/backoff.ts";
import { Scope } from "../../base/concurrency/scope.ts";
import { hasCode, messageOf, MetaMasterError } from "../../base/errors.ts";
import type { MutableFileSet } from "../../log/format/mutable-file-set.ts";
import type { PendingUpload } from "../../log/format/file-set.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import type { TableFetcher } from "../disk/table-fetch.ts";
import type { Downloads } from "./follower.ts";

const RETRY = { minMs: 1000, maxMs: 60_000 };
/** The share of the free disk space that parallel downloads may use. The rest is for the WAL. */
const FREE_SHARE_MAX = 0.5;

/**
 * Downloads tables in the background as soon as an `upload` entry announces them, so that the
 * follower has them when a later entry adds them to the file set. This is only an optimization: the
 * later entry downloads whatever is missing, and reports any errors.
 */
export class Prefetcher {
  readonly #replica: ReplicaDeps;
  readonly #fetcher: TableFetcher;
  readonly #fileSet: Pick<MutableFileSet, "uploads" | "position">;
  readonly #stopped = new AbortController();
  readonly #backoff = new Backoff(RETRY);
  /** The downloads in progress. Like `#done` and `#retryMs`, it uses the keys of the objects. */
  readonly #running = new Map<string, Promise<void>>();
  readonly #done = new Set<string>();
  /** The monotonic time from which each failed download may be repeated. */
  readonly #retryMs = new Map<string, number>();

  constructor(
    replica: ReplicaDeps,
    fetcher: TableFetcher,
    fileSet: Pick<MutableFileSet, "uploads" | "position">,
  ) {
    this.#replica = replica;
    this.#fetcher = fetcher;
    this.#fileSet = fileSet;
  }

  /** Returns how far the announced tables are downloaded. */
  get downloads(): Downloads {
    let { slot } = this.#fileSet.position;
    let lagBytes = 0;
    for (const upload of this.#fileSet.uploads.values()) {
      if (this.#done.has(upload.key)) continue;
      if (!this.#retryMs.has(upload.key)) slot = Math.min(slot, upload.slot - 1);
      lagBytes += upload.size;
    }
    return { slot, lagBytes, receivedBytes: this.#fetcher.receivedBytes };
  }

  /**
   * Forgets the uploads that the file set no longer lists, and starts to download the missing ones
   * in the background. Call it after each poll. `signal` aborts the downloads.
   */
  update(signal: AbortSignal): void {
    const { uploads } = this.#fileSet;
    for (const known of [this.#done, this.#retryMs]) {
      for (const key of known.keys()) if (!uploads.has(key)) known.delete(key);
    }
    this.#start(signal);
  }

  /**
   * Marks all tables that are announced now as not downloaded, and starts no further download of
   * them, because their disk space is needed. The entry that adds a table downloads it instead.
   * Deletes nothing. A download that is already running continues, and is retried if it fails.
   */
  skipCurrentUploads(): void {
    this.#done.clear();
    for (const key of this.#fileSet.uploads.keys()) this.#retryMs.set(key, Infinity);
  }

  /**
   * Aborts all downloads for good, and resolves when none uses the disk any more. Never rejects.
   */
  async stop(): Promise<void> {
    this.#stopped.abort(new Error("this member no longer follows the log"));
    await Promise.all(this.#running.values());
  }

  /**
   * Starts the downloads that are due, up to `fetch.parallelFiles` at once. Each one starts the
   * next when it finishes.
   */
  #start(signal: AbortSignal): void {
    if (signal.aborted || this.#stopped.signal.aborted) return;
    const { clock, fetch } = this.#replica;
    for (const [key, upload] of this.#fileSet.uploads) {
      if (this.#running.size >= fetch.parallelFiles) return;
      if (this.#done.has(key) || this.#running.has(key)) continue;
      if (clock.monotonicMs() < (this.#retryMs.get(key) ?? -Infinity)) continue;
      const download = this.#download(upload, signal).finally(() => {
        this.#running.delete(key);
        this.#start(signal);
      });
      this.#running.set(key, download);
    }
  }

  /**
   * Downloads one announced table if the disk has space for it. On an error, it sets the time for a
   * retry instead of rejecting.
   */
  async #download(upload: PendingUpload, signal: AbortSignal): Promise<void> {
    const { clock, logger, fetch } = this.#replica;
    // Limit the range requests, so that none waits in the queue and delays a download that an entry
    // needs.
    const rangesMax = Math.max(1, Math.floor(fetch.parallelRanges / fetch.parallelFiles));
    const scope = new Scope(signal, this.#stopped.signal);
    try {
      await this.#checkSpace(upload);
      // An entry may have added the table to the file set in the meantime.
      if (this.#fileSet.uploads.has(upload.key)) {
        await this.#fetcher.fetch({ ...upload, rangesMax }, scope.signal);
      }
      this.#done.add(upload.key);
      this.#backoff.reset();
    } catch (error) {
      // An old snapshot may list an upload that was deleted long ago.
      const level = scope.signal.aborted || hasCode(error, "TableMissing") ? "debug" : "warn";
      if (!this.#retryMs.has(upload.key)) {
        logger[level]({ err: error }, `Can't download a table in advance: ${messageOf(error)}`);
      }
      this.#retryMs.set(upload.key, clock.monotonicMs() + this.#backoff.nextMs());
    } finally {
      scope.close();
    }
  }

  /** Throws `DiskFull` if parallel downloads of this size would use over half of the free space. */
  async #checkSpace({ size }: PendingUpload): Promise<void> {
    const { fs, layout, fetch } = this.#replica;
    const path = layout.layout.dataDirectory;
    const { freeBytes } = await fs.space(path);
    if (size * fetch.parallelFiles <= freeBytes * FREE_SHARE_MAX) return;
    throw new MetaMasterError("DiskFull", `${path} has only ${freeBytes} bytes free.`);
  }
}
