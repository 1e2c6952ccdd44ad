import type { Requests } from "../../../../api/src/status.ts";
import type { Clock } from "../../base/clock.ts";
import type { ObservedCall } from "../../bucket/observed-bucket.ts";
import { PART_BYTES } from "../../bucket/transfer.ts";

const PERIOD_MS = 10_000;
const PERIODS = 6;
/** As in the price lists of stores. */
const MONTH_MS = 730 * 3_600_000;
/** With fewer WAL writes and barriers than this, polls and heartbeats cost more. */
const IDLE_WRITES_PER_SECOND = 0.25;

type Counts = Record<"puts" | "gets" | "walWrites" | "barriers", number>;

/** How a primary's barriers become durable. */
export interface BarrierPath {
  readonly waitFor: "Bucket" | "Standby";
  readonly hasTails: boolean;
}

/** This member's requests to the bucket in the last minute, as a store bills them. */
export class RequestRate {
  readonly #clock: Pick<Clock, "monotonicMs">;
  #startedMs: number;
  /** By period since the start. */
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

  /** Deletes are free. */
  called({ operation, bytesSent }: ObservedCall): void {
    if (operation === "get" || operation === "head") this.#current().gets++;
    else if (operation === "put" && bytesSent > PART_BYTES)
      // One more request begins the upload, and one completes it.
      this.#current().puts += Math.ceil(bytesSent / PART_BYTES) + 2;
    else if (operation !== "delete") this.#current().puts++;
  }

  walShipped(): void {
    this.#current().walWrites++;
  }

  barrierServed(): void {
    this.#current().barriers++;
  }

  /**
   * `primary` is undefined in other roles. The first period doesn't count, because a start sends
   * many requests once. So there is no result until the second one has ended.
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

  #period(): number {
    return Math.floor((this.#clock.monotonicMs() - this.#startedMs) / PERIOD_MS);
  }

  #current(): Counts {
    const period = this.#period();
    let counts = this.#counts.get(period);
    if (counts !== undefined) return counts;
    for (const each of this.#counts.keys()) if (each < period - PERIODS) this.#counts.delete(each);
    counts = { puts: 0, gets: 0, walWrites: 0, barriers: 0 };
    this.#counts.set(period, counts);
    return counts;
  }
}

/** Both rates are per second. */
function causeOf({ waitFor, hasTails }: BarrierPath, walWrites: number, barriers: number): string {
  if (Math.max(walWrites, barriers) < IDLE_WRITES_PER_SECOND) return "Idle";
  if (hasTails || barriers < IDLE_WRITES_PER_SECOND) return "Wal";
  return waitFor === "Bucket" ? "Barriers" : "NoTails";
}
