import { hasCode, MetaMasterError } from "./errors.ts";

/**
 * Throws `AssertionFailed` unless an invariant of our own code holds. Never use it for what the
 * master, a disk, a peer or the bucket can violate, because that needs an error with its own code.
 *
 * The member's state can't be trusted afterwards. So a `catch` that retries or ignores errors must
 * pass this one on, until the member stops its master and starts again from Syncing.
 *
 * On the path of each write, pass a function as `invariant` if its text has to be built.
 */
export function assert(holds: boolean, invariant: string | (() => string)): asserts holds {
  if (holds) return;
  const text = typeof invariant === "string" ? invariant : invariant();
  throw new MetaMasterError("AssertionFailed", `An assertion has failed: ${text}.`);
}

/** Returns the failed assertion that `error` is or wraps as its cause, or else undefined. */
export function failedAssertionIn(error: unknown): MetaMasterError | undefined {
  if (hasCode(error, "AssertionFailed")) return error;
  return error instanceof Error ? failedAssertionIn(error.cause) : undefined;
}

/** Throws the failed assertion that `error` is or wraps. Does nothing for any other error. */
export function rethrowFailedAssertion(error: unknown): void {
  const assertion = failedAssertionIn(error);
  if (assertion !== undefined) throw assertion;
}
