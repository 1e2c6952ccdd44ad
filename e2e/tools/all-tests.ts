/**
 * `make all-tests` also runs slow tests of behavior that a faster test covers in part. Other runs
 * don't define them, because CI counts a skipped test as failed.
 */
export const ALL_TESTS = process.env["METAMASTER_ALL_TESTS"] === "true";

/** The variants of a test: CI runs the first ones, and `make all-tests` also the others. */
export function variants<T>(always: readonly T[], others: readonly T[]): T[] {
  return ALL_TESTS ? [...always, ...others] : [...always];
}
