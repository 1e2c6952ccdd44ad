import { Backoff } from "../../base/concurrency/backoff.ts";
import { Scope } from "../../base/concurrency/scope.ts";
import { hasCode, messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Image } from "../../log/format/image.ts";
import type { PendingUpload } from "../../log/format/image-state.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import type { TableFetcher } from "../disk/table-fetch.ts";
import type { Downloads } from "./follower.ts";

const RETRY = { minMs: 1000, maxMs: 60_000 };
/** The downloads that run at once leave half of the free space to the WAL. */
const FREE_SHARE_MAX = 0.5;

/**
 * Downloads the image's uploads while the follower applies later entries, so that it has the tables
 * when an entry adds them. Nothing depends on it: that entry downloads what is missing, and reports
 * the errors.
 */
export class Prefetcher {
  readonly #replica: ReplicaDeps;
  readonly #fetcher: TableFetcher;
  readonly #image: Pick<Image, "uploads" | "position">;
  readonly #stopped = new AbortController();
  readonly #backoff = new Backoff(RETRY);
  /** By key, like the next two. */
  readonly #running = new Map<string, Promise<void>>();
  readonly #done = new Set<string>();
  /** When a failed download may be repeated, monotonic. */
  readonly #retryMs = new Map<string, number>();

  constructor(
    replica: ReplicaDeps,
    fetcher: TableFetcher,
    image: Pick<Image, "uploads" | "position">,
  ) {
    this.#replica = replica;
    this.#fetcher = fetcher;
    this.#image = image;
  }

  get downloads(): Downloads {
    let [{ slot }, lagBytes] = [this.#image.position, 0];
    for (const upload of this.#image.uploads.values()) {
      if (this.#done.has(upload.key)) continue;
      if (!this.#retryMs.has(upload.key)) slot = Math.min(slot, upload.slot - 1);
      lagBytes += upload.size;
    }
    return { slot, lagBytes, receivedBytes: this.#fetcher.receivedBytes };
  }

  /** Call it after each poll. The downloads end with `signal`. */
  update(signal: AbortSignal): void {
    const { uploads } = this.#image;
    for (const known of [this.#done, this.#retryMs])
      for (const key of known.keys()) if (!uploads.has(key)) known.delete(key);
    this.#start(signal);
  }

  /** Leaves the present uploads to the entry that adds them, because their space is needed. */
  giveUp(): void {
    this.#done.clear();
    for (const key of this.#image.uploads.keys()) this.#retryMs.set(key, Infinity);
  }

  /** Aborts at once, and resolves when no download uses the disk any more. Never rejects. */
  async stop(): Promise<void> {
    this.#stopped.abort(new Error("this member no longer follows the log"));
    await Promise.all(this.#running.values());
  }

  #start(signal: AbortSignal): void {
    if (signal.aborted || this.#stopped.signal.aborted) return;
    const { clock, fetch } = this.#replica;
    for (const [key, upload] of this.#image.uploads) {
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

  async #download(upload: PendingUpload, signal: AbortSignal): Promise<void> {
    const { clock, logger, fetch } = this.#replica;
    // No range waits in the queue, where it would delay a download that an entry needs.
    const rangesMax = Math.max(1, Math.floor(fetch.parallelRanges / fetch.parallelFiles));
    const scope = new Scope(signal, this.#stopped.signal);
    try {
      await this.#checkSpace(upload);
      // An entry may have used it in the meantime.
      if (this.#image.uploads.has(upload.key))
        await this.#fetcher.fetch({ ...upload, rangesMax }, scope.signal);
      this.#done.add(upload.key);
      this.#backoff.reset();
    } catch (error) {
      // An old snapshot may name an upload that is long gone.
      const level = scope.signal.aborted || hasCode(error, "TableMissing") ? "debug" : "warn";
      if (!this.#retryMs.has(upload.key))
        logger[level]({ err: error }, `Can't download a table in advance: ${messageOf(error)}`);
      this.#retryMs.set(upload.key, clock.monotonicMs() + this.#backoff.nextMs());
    } finally {
      scope.close();
    }
  }

  async #checkSpace({ size }: PendingUpload): Promise<void> {
    const { fs, layout, fetch } = this.#replica;
    const path = layout.layout.dataDirectory;
    const { freeBytes } = await fs.space(path);
    if (size * fetch.parallelFiles <= freeBytes * FREE_SHARE_MAX) return;
    throw new MetaMasterError("DiskFull", `${path} has only ${freeBytes} bytes free.`);
  }
}
