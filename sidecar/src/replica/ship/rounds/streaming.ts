/**
 * Streaming sends new writes to the successor as they appear, also when no barrier waits for them.
 * It needs no path of its own: the shipper only runs its rounds more often. That is cheap as long
 * as a round's data goes to the tails, which collect it for one PUT request. This file decides when
 * it is not cheap.
 */
import type { AppendedWrites } from "../append/append-queue.ts";

/**
 * The shortest time from the start of one round to the next, unless a caller waits. A shorter time
 * loses fewer writes with a machine, but costs CPU time: with 10 ms, the sidecars of the primary
 * and the successor together used a quarter of a core.
 */
const INTERVAL_MS_MIN = 20;
/**
 * The interval is at least this multiple of a round's duration. So a master with hundreds of
 * databases, or with a large file that changes in place, doesn't make the sidecar use a whole
 * core.
 */
const INTERVAL_PER_DURATION = 4;
/**
 * The interval is long enough to keep the changes of extra files below this rate. If such a file
 * changes in place, each round ships whole blocks of it, or all of it. More rounds would multiply
 * those bytes, whereas each byte of a WAL is shipped only once.
 */
const EXTRA_BYTES_PER_MS = 256;
/**
 * Streaming pauses unless this many rounds fit into one `wal.maxDelay`. A batch of pieces must be
 * uploaded within `wal.maxDelay`, so with rarer rounds almost each round would need its own PUT
 * request.
 */
const ROUNDS_PER_DELAY_MIN = 4;
/**
 * On average, streaming starts at most once in this many `wal.maxDelay`. Each start can cost one
 * extra PUT request, so writes that the tails never accept cause a tenth more requests at most.
 */
const DELAYS_PER_START = 10;
/**
 * How many unused starts can be saved up. A draft that bypasses the tails is rarely the only one.
 */
const SAVED_STARTS_MAX = 2;

/** A successful round. The times are monotonic. */
export interface StreamingRound extends AppendedWrites {
  readonly startedMs: number;
  readonly endedMs: number;
  /** Whether small writes go to the tails at the end of the round. */
  readonly hasTails: boolean;
}

/** Decides whether writes are streamed to the successor, and how often a round then runs. */
export class Streaming {
  readonly #wal: { readonly maxDelayMs: number };
  #isOn = false;
  /** The monotonic time from which streaming may start again. */
  #nextStartMs = -Infinity;
  /** How long the last two rounds took. */
  #durationsMs: readonly [number, number] = [0, 0];
  #extraFileBytes = 0;

  constructor(wal: { readonly maxDelayMs: number }) {
    this.#wal = wal;
  }

  /** The time from the start of one round to the next while the master keeps writing. */
  get roundIntervalMs(): number {
    const { maxDelayMs } = this.#wal;
    if (!this.#isOn) return maxDelayMs;

    // A single slow round has usually waited for something, such as the PUT of a checkpoint.
    const durationMs = Math.min(...this.#durationsMs);
    const forCpuMs = INTERVAL_PER_DURATION * durationMs;
    const forBytesMs = this.#extraFileBytes / EXTRA_BYTES_PER_MS;
    const intervalMs = Math.max(INTERVAL_MS_MIN, forCpuMs, forBytesMs);
    return intervalMs * ROUNDS_PER_DELAY_MIN <= maxDelayMs ? intervalMs : maxDelayMs;
  }

  /**
   * Stops streaming if the round's writes needed the bucket, and starts it if it is possible and
   * hasn't started too often. After a rare such write both happen at once, so there is no pause.
   */
  recordRound(round: StreamingRound): void {
    const { startedMs, endedMs, hasTails, hasBypassedTails } = round;
    this.#extraFileBytes = round.extraFileBytes;
    this.#durationsMs = [this.#durationsMs[1], endedMs - startedMs];
    if (hasBypassedTails) this.#isOn = false;

    if (!hasTails) {
      this.#isOn = false;
      this.#nextStartMs = -Infinity;
    } else if (!this.#isOn && endedMs >= this.#nextStartMs) {
      const periodMs = DELAYS_PER_START * this.#wal.maxDelayMs;
      const earliestMs = endedMs - SAVED_STARTS_MAX * periodMs;
      this.#isOn = true;
      this.#nextStartMs = Math.max(this.#nextStartMs, earliestMs) + periodMs;
    }
  }
}
