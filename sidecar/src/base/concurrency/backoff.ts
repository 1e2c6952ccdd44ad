import type { Random } from "../random.ts";

/** How the pauses between retries grow. */
export interface BackoffPolicy {
  /** The first pause. Every next one is twice as long, up to `maxMs`. */
  readonly minMs: number;
  readonly maxMs: number;
  /** The share of a pause that is random: 0.5 by default, 1 for "full jitter". */
  readonly jitter?: number;
}

/**
 * Returns a function that computes growing pauses between retries. It gives the pause in ms after
 * the n-th failed attempt, from 1. Without `random` there is no jitter.
 */
export function exponentialBackoff(
  { minMs, maxMs, jitter = 0.5 }: BackoffPolicy,
  random?: Random,
): (attempt: number) => number {
  return (attempt) => {
    const ceilingMs = Math.min(maxMs, minMs * 2 ** Math.min(attempt - 1, 30));
    return random === undefined ? ceilingMs : ceilingMs * (1 - jitter + jitter * random.float());
  };
}

/** Exponential backoff for loops that can't use `retry`; call `reset` after a success. */
export class Backoff {
  readonly #pauseMs: (attempt: number) => number;
  #attempts = 0;

  constructor(policy: BackoffPolicy, random?: Random) {
    this.#pauseMs = exponentialBackoff(policy, random);
  }

  /** Counts one more failed attempt, and returns the pause before the next one. */
  nextMs(): number {
    return this.#pauseMs(++this.#attempts);
  }

  /** Forgets the failed attempts, so that the next pause is the shortest again. */
  reset(): void {
    this.#attempts = 0;
  }
}
