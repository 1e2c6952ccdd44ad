/**
 * Whether this test file runs in full: in `make all-tests`, and in its turn in CI (rotation.ts).
 * Other runs don't define its slow tests, because CI counts a skipped test as failed.
 */
export const ALL_TESTS = process.env["METAMASTER_ALL_TESTS"] === "true";

/** The files that run in full in this turn, relative to the repository. scripts/test.js sets them. */
export const FILES_OF_TURN: readonly string[] =
  process.env["METAMASTER_FILES_OF_TURN"]?.match(/\S+/g) ?? [];

/**
 * Whether this run is one turn of the rotation. `make all-tests` isn't. Neither are `make
 * integration` and `make kube`, which run any file that a person names.
 */
export const IS_ONE_TURN = !ALL_TESTS && process.env["METAMASTER_FILES_OF_TURN"] !== undefined;

/** Selects the variants of a test: the first ones always, and the others if the file runs in full. */
export function variants<T>(always: readonly T[], others: readonly T[]): T[] {
  return ALL_TESTS ? [...always, ...others] : [...always];
}

/**
 * Selects every `step`-th case, beginning with another one in each turn, or all in `make
 * all-tests`. It is for cases in unit tests and slow tests, and for whole files.
 */
export function casesOfTurn<T>(cases: readonly T[], step: number, offset = 0): T[] {
  const first = (Number(process.env["TURN"] ?? 0) + offset) % step;
  return cases.filter((_, index) => ALL_TESTS || index % step === first);
}
