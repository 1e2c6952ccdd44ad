import { codeOf, type ErrorCode } from "../../base/errors.ts";

/** A failure lasts if so many rounds in a row have failed, over at least this time. */
const LASTING = { rounds: 3, ms: 4000 };
/**
 * How long a failure counts without a repetition. Failed rounds follow each other sooner, so after
 * this time a long round must be making progress.
 */
const OUTDATED_MS = 10_000;
/**
 * Errors that don't count, because another member would do no better, or because the primary steps
 * down for them anyway.
 */
const NOT_LOCAL: readonly ErrorCode[] = ["DeadlineExceeded", "DatabaseIgnored", "LocalDamaged"];

/** A primary can't ship, and the bucket is not the reason. */
export interface LocalFailure {
  readonly error: Error;
  /** How long rounds have been failing. */
  readonly forMs: number;
}

/** Counts the rounds that fail in a row for a reason on this machine. Times are monotonic. */
export class FailedRounds {
  #failing: { error: Error; rounds: number; firstMs: number; lastMs: number } | undefined;

  /** Counts a failed round. It ignores errors of the bucket and those in `NOT_LOCAL`. */
  recordFailure(error: unknown, nowMs: number): void {
    const code = codeOf(error);
    if (!(error instanceof Error) || code.startsWith("Bucket") || NOT_LOCAL.includes(code)) return;
    const { rounds = 0, firstMs = nowMs } = this.#failing ?? {};
    this.#failing = { error, rounds: rounds + 1, firstMs, lastMs: nowMs };
  }

  /** Forgets the failures so far, because a round has succeeded. */
  recordSuccess(): void {
    this.#failing = undefined;
  }

  /**
   * Returns the latest error and how long rounds have been failing, if they have failed for long
   * enough (`LASTING`) and still do. Otherwise returns undefined.
   */
  lastingFailure(nowMs: number): LocalFailure | undefined {
    if (this.#failing === undefined) return undefined;
    const { error, rounds, firstMs, lastMs } = this.#failing;
    const hasLasted = rounds >= LASTING.rounds && lastMs - firstMs >= LASTING.ms;
    return hasLasted && nowMs - lastMs < OUTDATED_MS
      ? { error, forMs: nowMs - firstMs }
      : undefined;
  }
}
