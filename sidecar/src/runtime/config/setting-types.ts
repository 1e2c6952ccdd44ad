import * as z from "zod";
import { parseDuration } from "../../../../api/src/duration.ts";
import { formatDuration, formatSize, parseSize } from "./units.ts";

// These functions declare the settings in config-schema.ts. Every setting has a `description` for
// the reference page, and a text `expected`, which completes "expected ..." in the message about a
// wrong value.

interface Range {
  readonly min: number;
  readonly max?: number;
}

/** A placeholder for zod. `explainIssue` builds the real message from `expected`. */
const invalid = { message: "invalid" };

/** Marks a setting that most users leave alone: the reference lists it separately. */
export function advanced<T extends z.ZodType>(setting: T): T {
  return setting.meta({ ...setting.meta(), advanced: true });
}

/** Marks a setting that only the operator writes: the reference leaves it out. */
export function operatorOnly<T extends z.ZodType>(setting: T): T {
  return setting.meta({ ...setting.meta(), advanced: true, operatorOnly: true });
}

/**
 * Declares a setting that is written as text and converted by `parse`. The text is invalid if
 * `parse` returns undefined.
 */
export function parsed<T>(
  description: string,
  expected: string,
  parse: (value: string) => T | undefined,
): z.ZodType<T, string> {
  const schema = z.string().transform((value, context): T => {
    const result = parse(value);
    if (result !== undefined) return result;
    context.addIssue({ code: "custom", ...invalid });
    return z.NEVER;
  });
  return schema.meta({ description, expected });
}

/** Describes a range for a message, such as "1s to 1m" or "at least 1s". */
function rangeText({ min, max }: Range, format: (value: number) => string): string {
  return max === undefined ? `at least ${format(min)}` : `${format(min)} to ${format(max)}`;
}

/**
 * Declares a setting that is written with a unit. `parse` converts it to a number, which must be in
 * the range.
 */
function measured(
  description: string,
  expected: string,
  { min, max = Infinity }: Range,
  parse: (word: string) => number | undefined,
): z.ZodType<number, string> {
  return parsed(description, expected, (word) => {
    const value = parse(word);
    return value !== undefined && value >= min && value <= max ? value : undefined;
  });
}

/**
 * Declares a setting that is written like `500ms` or `15s`. Its value and `range` are in
 * milliseconds.
 */
export function duration(description: string, range: Range): z.ZodType<number, string> {
  const expected = `a duration, ${rangeText(range, formatDuration)}`;
  return measured(description, expected, range, parseDuration);
}

/**
 * Declares a setting that is written like `64KiB` or `8MiB`. Its value and `range` are in bytes.
 */
export function size(description: string, range: Range): z.ZodType<number, string> {
  const expected = `a size, ${rangeText(range, formatSize)}`;
  return measured(description, expected, range, parseSize);
}

/** Declares a setting that holds an integer in `range`, including both ends. */
export function integer(description: string, range: Range): z.ZodNumber {
  const { min, max = Number.MAX_SAFE_INTEGER } = range;
  const expected = `an integer, ${rangeText(range, String)}`;
  return z.number().int().min(min).max(max).meta({ description, expected });
}

/** Declares a setting that is true or false. */
export function boolean(description: string): z.ZodBoolean {
  return z.boolean().meta({ description, expected: "true or false" });
}

/**
 * Declares a setting that is one of `values`. It accepts any capitalization, and yields the
 * spelling in `values`.
 */
export function choice<const T extends string>(
  description: string,
  values: readonly T[],
): z.ZodType<T, string> {
  const last = values.at(-1) ?? "";
  const expected = `${values.slice(0, -1).join(", ")} or ${last}`;
  return parsed(description, expected, (word) =>
    values.find((value) => value.toLowerCase() === word.toLowerCase()),
  );
}

/** Declares a setting that holds text, which must pass `test`. */
export function text(
  description: string,
  expected: string,
  test: (value: string) => boolean,
): z.ZodType<string, string> {
  return z.string().refine(test, invalid).meta({ description, expected });
}
