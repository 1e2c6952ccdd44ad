import type { Clock } from "../../base/clock.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import type { Problems } from "../../base/problems.ts";
import type { Links, RetainedBytes } from "./source/links.ts";
import type { ShippedDatabase } from "./source/shipped-database.ts";

const PEEK_MS_MIN = 250;
const MEASURE_MS = 5_000;

export interface WalRetentionConfig {
  readonly maxDelayMs: number;
  readonly maxRetainedBytes: number;
}

export interface WalRetentionDeps {
  readonly databases: () => readonly ShippedDatabase[];
  readonly links: Links;
  /** While a group is being appended its files must stay. */
  readonly isGroupOpen: () => boolean;
  readonly restartCheckpoint: () => Promise<void>;
  readonly findRemovals: () => Promise<void>;
  readonly problems: Problems;
}

/**
 * Retains WALs while a round takes long (the bucket is away, tables are being uploaded): links new
 * ones, copies recycled ones. What the links retain is bounded: past it the background checkpoint
 * starts again, or WALs are given up.
 */
export class WalRetention {
  readonly #clock: Clock;
  readonly #config: WalRetentionConfig;
  readonly #deps: WalRetentionDeps;
  readonly #stopping = new Notify();
  #lastPeekMs: number;
  #lastRoundMs = Infinity;
  #lastMeasuredMs = Number.NEGATIVE_INFINITY;
  #isStopped = false;
  retainedBytes = 0;

  constructor(clock: Clock, config: WalRetentionConfig, deps: WalRetentionDeps) {
    this.#clock = clock;
    this.#config = config;
    this.#deps = deps;
    this.#lastPeekMs = clock.monotonicMs();
  }

  /** A round finds and links WALs itself. */
  roundBegins(): void {
    this.#lastRoundMs = this.#clock.monotonicMs();
    this.#lastPeekMs = this.#lastRoundMs;
  }

  stop(): void {
    this.#isStopped = true;
    this.#stopping.notify();
  }

  /** Until stopped or the signal aborts (rejects). */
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

  async #retain(everyMs: number): Promise<void> {
    const nowMs = this.#clock.monotonicMs();
    // Whatever `maxDelay` is: only this shows that a database was still open after its removal.
    if (nowMs - this.#lastRoundMs >= PEEK_MS_MIN) await this.#deps.findRemovals();
    if (nowMs - this.#lastPeekMs >= everyMs) {
      this.#lastPeekMs = nowMs;
      for (const { wals } of this.#deps.databases()) await wals.peek();
    }
    if (nowMs - this.#lastMeasuredMs < MEASURE_MS) return;
    this.#lastMeasuredMs = nowMs;
    await this.#bound();
  }

  /**
   * The background checkpoint comes first: starting it again costs only time. A WAL that is given
   * up costs a checkpoint that everything waits for, so WALs go only if they alone exceed the
   * limit.
   */
  async #bound(): Promise<void> {
    const { isGroupOpen, restartCheckpoint, databases } = this.#deps;
    const { maxRetainedBytes } = this.#config;
    let { wals, tables } = await this.#measure();
    if (wals + tables > maxRetainedBytes && tables > 0) {
      await restartCheckpoint();
      ({ wals, tables } = await this.#measure());
    }
    if (wals <= maxRetainedBytes || isGroupOpen()) return;
    for (const database of databases()) await database.wals.dropUnshipped(isGroupOpen);
    await this.#measure();
  }

  async #measure(): Promise<RetainedBytes> {
    const bytes = await this.#deps.links.retainedBytes();
    this.retainedBytes = bytes.wals + bytes.tables;
    return bytes;
  }
}
