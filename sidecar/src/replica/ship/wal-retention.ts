import type { Clock } from "../../base/clock.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import type { Problems } from "../../base/problems.ts";
import type { BacklogWatch } from "./append/backlog-watch.ts";
import type { Links, RetainedBytes } from "./source/links.ts";
import type { ShippedDatabase } from "./source/shipped-database.ts";

/** The shortest pause between two searches for new WALs. */
const PEEK_MS_MIN = 250;
/** How often the retained disk space is measured. */
const MEASURE_MS = 5_000;

export interface WalRetentionConfig {
  readonly maxDelayMs: number;
  readonly maxRetainedBytes: number;
}

export interface WalRetentionDeps {
  readonly databases: () => readonly ShippedDatabase[];
  readonly links: Links;
  readonly backlog: Pick<BacklogWatch, "hasTails" | "isBehind">;
  /**
   * Returns whether a group of entries is being appended. Its files must stay until it is complete.
   */
  readonly isGroupOpen: () => boolean;
  readonly restartCheckpoint: () => Promise<void>;
  readonly problems: Problems;
}

/**
 * Keeps unshipped WALs from being lost while a round takes long, because the bucket is unavailable
 * or tables are being uploaded. It makes hard links to new WALs, and copies recycled ones. If the
 * retained files exceed `wal.maxRetained`, it restarts the background checkpoint or gives up WALs.
 */
export class WalRetention {
  readonly #clock: Clock;
  readonly #config: WalRetentionConfig;
  readonly #deps: WalRetentionDeps;
  readonly #stopping = new Notify();
  #lastPeekMs: number;
  #lastRoundMs = Infinity;
  #lastMeasuredMs = Number.NEGATIVE_INFINITY;
  #lastDurableMs = Number.NEGATIVE_INFINITY;
  /** Whether the WALs exceeded the limit at the last measurement. */
  #wasExceeded = false;
  #isStopped = false;
  /** The disk space that only the links and copies used at the last measurement. */
  retainedBytes = 0;

  constructor(clock: Clock, config: WalRetentionConfig, deps: WalRetentionDeps) {
    this.#clock = clock;
    this.#config = config;
    this.#deps = deps;
    this.#lastPeekMs = clock.monotonicMs();
  }

  /**
   * Records that a round begins. That postpones the next search for new WALs, because a round finds
   * and links them itself.
   */
  recordRoundStart(): void {
    this.#lastRoundMs = this.#clock.monotonicMs();
    this.#lastPeekMs = this.#lastRoundMs;
  }

  /** Records that all writes of a round have become durable. */
  recordRoundDurable(): void {
    this.#lastDurableMs = this.#clock.monotonicMs();
  }

  /** Tells `run` to return after one last pass. It doesn't wait for that. */
  stop(): void {
    this.#isStopped = true;
    this.#stopping.notify();
  }

  /**
   * Periodically retains new WALs and enforces the limit, until `stop` is called. It reports errors
   * as problems, and rejects only if `signal` aborts.
   */
  async run(signal: AbortSignal): Promise<void> {
    while (!this.#isStopped) {
      const everyMs = Math.max(PEEK_MS_MIN, this.#config.maxDelayMs);
      await sleepOrNotified(this.#clock, PEEK_MS_MIN, { notify: this.#stopping, since: 0 }, signal);
      signal.throwIfAborted();
      try {
        await this.#retain(everyMs);
      } catch (error) {
        this.#deps.problems.set("Shipping", error, "Can't retain the WALs, retrying");
      }
    }
  }

  /**
   * Does those of the periodic steps that are due: looks at the LOCK files, links or copies new
   * WALs (once in `everyMs`), and enforces the limit on retained files.
   */
  async #retain(everyMs: number): Promise<void> {
    const nowMs = this.#clock.monotonicMs();
    // This doesn't wait for `maxDelay`, because nothing else shows that a database was still open
    // after its removal.
    if (nowMs - this.#lastRoundMs >= PEEK_MS_MIN) {
      for (const { guard } of this.#deps.databases()) await guard.watchLock();
    }

    if (nowMs - this.#lastPeekMs >= everyMs) {
      this.#lastPeekMs = nowMs;
      for (const { wals } of this.#deps.databases()) await wals.peek();
    }

    if (nowMs - this.#lastMeasuredMs < MEASURE_MS) return;
    this.#lastMeasuredMs = nowMs;
    await this.#enforceLimit();
  }

  /**
   * Frees disk space if the retained files exceed `wal.maxRetained`. If tables are among them, it
   * first restarts the background checkpoint, which costs only time. It gives up unshipped WALs
   * only if they alone exceed the limit, because all writes must then wait for a checkpoint, and
   * never while a group of entries is being appended.
   */
  async #enforceLimit(): Promise<void> {
    const { isGroupOpen, restartCheckpoint, databases } = this.#deps;
    const { maxRetainedBytes } = this.#config;
    let { wals, tables } = await this.#measure();
    if (wals + tables > maxRetainedBytes && tables > 0) {
      await restartCheckpoint();
      ({ wals, tables } = await this.#measure());
    }

    const mayKeep = this.#areTailsTakingWal;
    this.#wasExceeded = wals > maxRetainedBytes;
    if (!this.#wasExceeded || isGroupOpen() || mayKeep) return;
    for (const database of databases()) await database.wals.dropUnshipped(isGroupOpen);
    await this.#measure();
  }

  /**
   * Whether the tails still take writes although the bucket may be unavailable. They will soon have
   * the retained WALs too, whereas a checkpoint in their place would stop all writes.
   */
  get #areTailsTakingWal(): boolean {
    const { hasTails, isBehind } = this.#deps.backlog;
    // An outage that has just begun is known by the next measurement.
    if (hasTails && !this.#wasExceeded) return true;
    return isBehind && this.#clock.monotonicMs() - this.#lastDurableMs < MEASURE_MS;
  }

  /** Returns the disk space that only the links and copies use, and updates `retainedBytes`. */
  async #measure(): Promise<RetainedBytes> {
    const bytes = await this.#deps.links.retainedBytes();
    this.retainedBytes = bytes.wals + bytes.tables;
    return bytes;
  }
}
