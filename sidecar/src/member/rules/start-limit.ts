import type { MasterUsage } from "../master.ts";
import type { Stopwatch } from "./stopwatch.ts";

/** A master makes progress if it uses 5 % of a core, or moves a MiB, within this time. */
export const PROGRESS_WINDOW_MS = 10_000;
const PROGRESS_CPU_MS = 0.05 * PROGRESS_WINDOW_MS;
export const PROGRESS_BYTES = 1 << 20;
/** A master that spins looks like one that works, so progress counts only for this long. */
export const PROGRESS_MS_MAX = 3_600_000;
/** Reading the counters of a large process is not free. */
const SAMPLE_MS = 250;
/** Each moment until the next health check adds to a failover. */
const CHECK_MS_MIN = 50;

/**
 * Tells a master's start that makes progress from one that is stuck. Times are monotonic
 * milliseconds.
 */
export class StartLimit {
  readonly #usage: () => MasterUsage;
  readonly #startMs: number;
  #progressMs: number;
  #sampledMs: number;
  #window: MasterUsage & { readonly sinceMs: number };
  readonly #stopwatch: Pick<Stopwatch, "heldMs">;
  /** The stopwatch's `heldMs` at the time `#progressMs`. */
  #heldAtProgressMs = 0;

  /** `stopwatch` has just been started. The time that it counts as held is not the master's. */
  constructor(
    usage: () => MasterUsage,
    nowMs: number,
    stopwatch: Pick<Stopwatch, "heldMs"> = { heldMs: 0 },
  ) {
    this.#stopwatch = stopwatch;
    this.#usage = usage;
    this.#startMs = this.#progressMs = this.#sampledMs = nowMs;
    this.#window = { ...usage(), sinceMs: nowMs };
  }

  /** Why the start has failed, as the end of a sentence about the master. Call it at each check. */
  exceeded(nowMs: number, timeoutMs: number): string | undefined {
    this.#sample(nowMs, timeoutMs);
    const heldMs = Math.min(this.#stopwatch.heldMs - this.#heldAtProgressMs, PROGRESS_MS_MAX);
    if (nowMs - this.#progressMs - heldMs < timeoutMs) return undefined;
    return this.#progressMs - this.#startMs > PROGRESS_MS_MAX - PROGRESS_WINDOW_MS
      ? "was busy for more than an hour"
      : `made no progress for ${Math.round(timeoutMs / 1000)} s`;
  }

  get hasProgressed(): boolean {
    return this.#progressMs > this.#startMs;
  }

  /** The master waits for something that no other start would get sooner. */
  excuse(nowMs: number): void {
    this.#recordProgress(nowMs);
  }

  /**
   * Until the next health check: a hundredth of the start so far. Answering frequent checks would
   * look like progress.
   */
  pauseMs(nowMs: number, intervalMs: number): number {
    return Math.min(intervalMs, Math.max(CHECK_MS_MIN, (nowMs - this.#startMs) / 100));
  }

  #recordProgress(nowMs: number): void {
    this.#progressMs = nowMs;
    this.#heldAtProgressMs = this.#stopwatch.heldMs;
  }

  #sample(nowMs: number, timeoutMs: number): void {
    if (nowMs - this.#sampledMs < SAMPLE_MS || nowMs - this.#startMs > PROGRESS_MS_MAX) return;
    this.#sampledMs = nowMs;
    const [usage, before] = [this.#usage(), this.#window];
    const [cpuMs, diskBytes] = [usage.cpuMs - before.cpuMs, usage.diskBytes - before.diskBytes];
    // A time-out that is shorter than the window must not demand a higher rate.
    const share = Math.min(1, timeoutMs / PROGRESS_WINDOW_MS);
    const hasProgress = cpuMs >= share * PROGRESS_CPU_MS || diskBytes >= share * PROGRESS_BYTES;
    if (hasProgress) this.#recordProgress(nowMs);
    if (hasProgress || cpuMs < 0 || nowMs - before.sinceMs >= PROGRESS_WINDOW_MS)
      this.#window = { ...usage, sinceMs: nowMs };
  }
}
