import { MetaMasterError } from "./errors.ts";

/** Throws `AssertionFailed` unless an invariant of our own code holds. Never use it for input. */
export function assert(holds: boolean, invariant: string): asserts holds {
  if (!holds) {
    throw new MetaMasterError("AssertionFailed", `An assertion has failed: ${invariant}.`);
  }
}
