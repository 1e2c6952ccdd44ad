import { codeOf, type ErrorCode } from "../../base/errors.ts";

/** A failure lasts if so many rounds in a row have failed, over at least this time. */
const LASTING = { rounds: 3, ms: 4000 };
/** Failed rounds follow each other sooner. After this time, a long round is making progress. */
const OUTDATED_MS = 10_000;
/** Another member would not do better, or the primary steps down for it anyway. */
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

  recordFailure(error: unknown, nowMs: number): void {
    const code = codeOf(error);
    if (!(error instanceof Error) || code.startsWith("Bucket") || NOT_LOCAL.includes(code)) return;
    const { rounds = 0, firstMs = nowMs } = this.#failing ?? {};
    this.#failing = { error, rounds: rounds + 1, firstMs, lastMs: nowMs };
  }

  recordSuccess(): void {
    this.#failing = undefined;
  }

  /** Returns the failure once it has lasted, and for as long as it repeats. */
  lasting(nowMs: number): LocalFailure | undefined {
    if (this.#failing === undefined) return undefined;
    const { error, rounds, firstMs, lastMs } = this.#failing;
    const hasLasted = rounds >= LASTING.rounds && lastMs - firstMs >= LASTING.ms;
    return hasLasted && nowMs - lastMs < OUTDATED_MS
      ? { error, forMs: nowMs - firstMs }
      : undefined;
  }
}
