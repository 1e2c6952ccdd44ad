/** Failures that are closer together belong to one interruption: some connections still fail. */
const CALM_MS = 2000;
/** A longer time between two acknowledged rows is an interruption, also without a failure. */
const PAUSE_MS_MAX = 1500;

/** The end of one write. Times are in ms since 1970. */
export interface Write {
  readonly atMs: number;
  readonly isAcknowledged: boolean;
}

/** From the last acknowledged row before a failure until all writes succeed again. */
export interface Interruption {
  readonly atMs: number;
  readonly ms: number;
}

/** What the status said between `askedMs` and `atMs`. `serves` is undefined if it was unreadable. */
export interface Claim {
  readonly askedMs: number;
  readonly atMs: number;
  readonly serves: boolean | undefined;
  readonly text: string;
}

/** A time in which the status said the opposite of what the client found. */
export interface Disagreement extends Interruption {
  readonly status: string;
}

/** `writes` must begin and end with an acknowledged one. */
export function interruptionsOf(writes: readonly Write[]): readonly Interruption[] {
  const found: Interruption[] = [];
  let lastMs = writes[0]?.atMs ?? 0;
  let hasFailed = false;
  for (const { atMs, isAcknowledged } of writes) {
    if (!isAcknowledged) {
      hasFailed = true;
      continue;
    }
    if (hasFailed || atMs - lastMs > PAUSE_MS_MAX) {
      const before = found.at(-1);
      const continues = before !== undefined && lastMs - before.atMs - before.ms < CALM_MS;
      if (continues) found.pop();
      const fromMs = continues ? before.atMs : lastMs;
      found.push({ atMs: fromMs, ms: atMs - fromMs });
    }
    lastMs = atMs;
    hasFailed = false;
  }
  return found;
}

/**
 * Returns the longest one, or undefined if the status always agreed. A disagreement ends when the
 * status or the client changes, also between two claims.
 */
export function longestDisagreement(
  claims: readonly Claim[],
  interruptions: readonly Interruption[],
): Disagreement | undefined {
  let longest: Disagreement | undefined;
  let first: Claim | undefined;
  for (const claim of claims) {
    if (!isWrongSince(claim.askedMs, claim, interruptions)) {
      first = undefined;
      continue;
    }
    if (first === undefined || !isWrongSince(first.atMs, claim, interruptions)) first = claim;
    const ms = Math.max(claim.askedMs - first.atMs, 0);
    if (ms >= (longest?.ms ?? 0)) longest = { atMs: first.atMs, ms, status: claim.text };
  }
  return longest;
}

/** Whether the client found the opposite all the time from `fromMs` until the claim. */
function isWrongSince(fromMs: number, claim: Claim, all: readonly Interruption[]): boolean {
  if (claim.serves === undefined) return false;
  return claim.serves
    ? all.some(({ atMs, ms }) => atMs < fromMs && claim.atMs < atMs + ms)
    : all.every(({ atMs, ms }) => claim.atMs <= atMs || atMs + ms <= fromMs);
}
