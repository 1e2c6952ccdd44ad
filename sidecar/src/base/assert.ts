import { MetaMasterError } from "./errors.ts";

/** For an invariant of our own code, never for input. Throws `AssertionFailed`. */
export function assert(holds: boolean, invariant: string): asserts holds {
  if (!holds)
    throw new MetaMasterError("AssertionFailed", `An assertion has failed: ${invariant}.`);
}
