import type { Requests } from "../../../../api/src/status.ts";
import type { Clock } from "../../base/clock.ts";
import type { ObservedCall } from "../../bucket/observed-bucket.ts";
import { PART_BYTES } from "../../bucket/transfer.ts";

const PERIOD_MS = 10_000;
const PERIODS = 6;
/** A month of 730 hours, as in the price lists of object stores. */
const MONTH_MS = 730 * 3_600_000;
/**
 * The rate of WAL uploads and barriers below which a primary counts as idle. Polls and heartbeats
 * then cost more than the writes.
 */
const IDLE_WRITES_PER_SECOND = 0.25;

type Counts = Record<"puts" | "gets" | "walWrites" | "barriers", number>;

/** How a primary's barriers become durable. */
export interface BarrierPath {
  readonly waitFor: "Bucket" | "Standby";
  readonly hasTails: boolean;
}

/**
 * Estimates this member's requests to the bucket per month. It counts them as a store bills them,
 * in periods of 10 seconds, and extrapolates the last minute.
 */
export class RequestRate {
  readonly #clock: Pick<Clock, "monotonicMs">;
  #startedMs: number;
  /** The counts of the recent periods, by the number of the period. */
  readonly #counts = new Map<number, Counts>();

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
    this.#startedMs = clock.monotonicMs();
  }

  /** Forgets all requests so far. */
  restart(): void {
    this.#startedMs = this.#clock.monotonicMs();
    this.#counts.clear();
  }

  /**
   * Counts a call to the bucket as a store bills it. `get` and `head` are GET requests, deletes are
   * free, and all others are PUT requests. A multipart upload counts as several.
   */
  recordCall({ operation, bytesSent }: ObservedCall): void {
    if (operation === "get" || operation === "head") {
      this.#currentCounts().gets++;
    } else if (operation === "put" && bytesSent > PART_BYTES) {
      // One more request begins the upload, and one completes it.
      this.#currentCounts().puts += Math.ceil(bytesSent / PART_BYTES) + 2;
    } else if (operation !== "delete") {
      this.#currentCounts().puts++;
    }
  }

  /** Counts an upload of WAL, to tell later what causes the requests. */
  recordShippedWal(): void {
    this.#currentCounts().walWrites++;
  }

  /** Counts a barrier, to tell later what causes the requests. */
  recordBarrier(): void {
    this.#currentCounts().barriers++;
  }

  /**
   * Returns the PUT and GET requests per month at the rate of the last minute. A primary passes
   * `primary`, and also gets their main cause.
   *
   * The first period doesn't count, because a start sends many one-time requests. So the result is
   * undefined until the second period has ended.
   */
  perMonth(primary: BarrierPath | undefined): Requests | undefined {
    const end = this.#period();
    const first = Math.max(1, end - PERIODS);
    if (end <= first) return undefined;

    const counted = [...this.#counts].filter(([period]) => period >= first && period < end);
    const perMs = (name: keyof Counts): number =>
      counted.reduce((sum, [, counts]) => sum + counts[name], 0) / ((end - first) * PERIOD_MS);
    return {
      puts: Math.round(perMs("puts") * MONTH_MS),
      gets: Math.round(perMs("gets") * MONTH_MS),
      cause: primary && causeOf(primary, 1000 * perMs("walWrites"), 1000 * perMs("barriers")),
    };
  }

  /**
   * Returns the number of the current 10-second period, counted from 0 since the creation or the
   * last `restart`.
   */
  #period(): number {
    return Math.floor((this.#clock.monotonicMs() - this.#startedMs) / PERIOD_MS);
  }

  /**
   * Returns the counters of the current period. In a new period it creates them, and deletes those
   * that are older than a minute.
   */
  #currentCounts(): Counts {
    const period = this.#period();
    let counts = this.#counts.get(period);
    if (counts !== undefined) return counts;

    for (const each of this.#counts.keys()) if (each < period - PERIODS) this.#counts.delete(each);
    counts = { puts: 0, gets: 0, walWrites: 0, barriers: 0 };
    this.#counts.set(period, counts);
    return counts;
  }
}

/**
 * Returns the main cause of a primary's requests, given its WAL uploads and barriers per second:
 *
 * - `Idle`: there are hardly any of either.
 * - `Wal`: the regular uploads, because barriers are rare or wait only for the tails.
 * - `Barriers`: barriers wait for the bucket, as configured.
 * - `NoTails`: barriers wait for the bucket, because the configured tails are unavailable.
 */
function causeOf({ waitFor, hasTails }: BarrierPath, walWrites: number, barriers: number): string {
  if (Math.max(walWrites, barriers) < IDLE_WRITES_PER_SECOND) return "Idle";
  if (hasTails || barriers < IDLE_WRITES_PER_SECOND) return "Wal";
  return waitFor === "Bucket" ? "Barriers" : "NoTails";
}
