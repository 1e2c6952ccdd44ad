import type { MasterUsage } from "../master.ts";
import type { Stopwatch } from "./stopwatch.ts";

/**
 * A master makes progress if it uses 5 % of a CPU core, or does 1 MiB of disk I/O, within this
 * time.
 */
export const PROGRESS_WINDOW_MS = 10_000;
const PROGRESS_CPU_MS = 0.05 * PROGRESS_WINDOW_MS;
/** The disk I/O per window that counts as progress. */
export const PROGRESS_BYTES = 1 << 20;
/** How long progress can extend a start, because a master that spins looks like one that works. */
export const PROGRESS_MS_MAX = 3_600_000;
/**
 * The shortest time between two samples, because reading the counters of a large process is not
 * free.
 */
const SAMPLE_MS = 250;
/**
 * The shortest pause between health checks. It is small because it adds to the time of a failover.
 */
const CHECK_MS_MIN = 50;

/**
 * Decides whether a starting master is stuck. Its timeout restarts whenever it uses enough CPU or
 * disk I/O, so a slow start doesn't fail. Times are monotonic milliseconds.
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

  /**
   * Begins to time a start at `nowMs`. `stopwatch` must have just been started. The time that it
   * counts as spent in barriers doesn't count against the master.
   */
  constructor(
    usage: () => MasterUsage,
    nowMs: number,
    stopwatch: Pick<Stopwatch, "heldMs"> = { heldMs: 0 },
  ) {
    this.#stopwatch = stopwatch;
    this.#usage = usage;
    this.#startMs = nowMs;
    this.#progressMs = nowMs;
    this.#sampledMs = nowMs;
    this.#window = { ...usage(), sinceMs: nowMs };
  }

  /**
   * Samples the master's resource usage, and checks whether `timeoutMs` has passed without
   * progress. If so, returns the end of a sentence about the master, such as "made no progress for
   * 60 s". Otherwise returns undefined. Call it at each health check.
   */
  checkTimeout(nowMs: number, timeoutMs: number): string | undefined {
    this.#sample(nowMs, timeoutMs);
    const heldMs = Math.min(this.#stopwatch.heldMs - this.#heldAtProgressMs, PROGRESS_MS_MAX);
    if (nowMs - this.#progressMs - heldMs < timeoutMs) return undefined;
    return this.#progressMs - this.#startMs > PROGRESS_MS_MAX - PROGRESS_WINDOW_MS
      ? "was busy for more than an hour"
      : `made no progress for ${Math.round(timeoutMs / 1000)} s`;
  }

  /** Returns whether the master has made progress since its start, or `excuse` was called. */
  get hasProgressed(): boolean {
    return this.#progressMs > this.#startMs;
  }

  /**
   * Restarts the timeout as if the master had made progress. Use it while the master waits for
   * something that another start would not get sooner.
   */
  excuse(nowMs: number): void {
    this.#recordProgress(nowMs);
  }

  /**
   * Returns the pause before the next health check: a hundredth of the start so far, between 50 ms
   * and `intervalMs`. The pause grows because answering frequent checks would look like progress.
   */
  pauseMs(nowMs: number, intervalMs: number): number {
    return Math.min(intervalMs, Math.max(CHECK_MS_MIN, (nowMs - this.#startMs) / 100));
  }

  /** Restarts the timeout at `nowMs`. */
  #recordProgress(nowMs: number): void {
    this.#progressMs = nowMs;
    this.#heldAtProgressMs = this.#stopwatch.heldMs;
  }

  /**
   * Reads the master's CPU time and disk I/O, and records progress if either has grown enough in
   * the current window. Does nothing right after another sample, or after the first hour.
   */
  #sample(nowMs: number, timeoutMs: number): void {
    if (nowMs - this.#sampledMs < SAMPLE_MS || nowMs - this.#startMs > PROGRESS_MS_MAX) return;

    this.#sampledMs = nowMs;
    const usage = this.#usage();
    const before = this.#window;
    const cpuMs = usage.cpuMs - before.cpuMs;
    const diskBytes = usage.diskBytes - before.diskBytes;

    // A time-out that is shorter than the window must not demand a higher rate.
    const share = Math.min(1, timeoutMs / PROGRESS_WINDOW_MS);
    const hasProgress = cpuMs >= share * PROGRESS_CPU_MS || diskBytes >= share * PROGRESS_BYTES;
    if (hasProgress) this.#recordProgress(nowMs);
    if (hasProgress || cpuMs < 0 || nowMs - before.sinceMs >= PROGRESS_WINDOW_MS) {
      this.#window = { ...usage, sinceMs: nowMs };
    }
  }
}
