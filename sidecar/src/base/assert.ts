import { MetaMasterError } from "./errors.ts";

/** Checks an invariant of our own code. Never use it for input. Throws `AssertionFailed`. */
export function assert(holds: boolean, invariant: string): asserts holds {
  if (!holds)
    throw new MetaMasterError("AssertionFailed", `An assertion has failed: ${invariant}.`);
}
