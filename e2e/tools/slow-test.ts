import { test } from "@jest/globals";
import { ALL_TESTS } from "./all-tests.ts";

/**
 * Defines a test that runs only if its file runs in full. The basic tests must have a case of the
 * same rule.
 */
export function slowTest(name: string, body: () => Promise<void>, timeoutMs?: number): void {
  if (ALL_TESTS) test(name, body, timeoutMs);
}
