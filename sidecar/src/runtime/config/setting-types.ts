import * as z from "zod";
import { parseDuration } from "../../../../api/src/duration.ts";
import { formatDuration, formatSize, parseSize } from "./units.ts";

/**
 * Every setting has a `description` for the reference, one short sentence, and `expected`, which
 * completes "expected ..." in the message about a wrong value.
 */

interface Range {
  readonly min: number;
  readonly max?: number;
}

/** The message is made in problems.ts, from `expected`. */
const invalid = { message: "invalid" };

/** Marks a setting that most users leave alone: the reference lists it separately. */
export function advanced<T extends z.ZodType>(setting: T): T {
  return setting.meta({ ...setting.meta(), advanced: true });
}

/** Marks a setting that only the operator writes: the reference leaves it out. */
export function operatorOnly<T extends z.ZodType>(setting: T): T {
  return setting.meta({ ...setting.meta(), advanced: true, operatorOnly: true });
}

/** Text that `parse` converts; `parse` returns undefined for text that it can't convert. */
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

function rangeText({ min, max }: Range, format: (value: number) => string): string {
  return max === undefined ? `at least ${format(min)}` : `${format(min)} to ${format(max)}`;
}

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

/** Milliseconds from `500ms`, `15s` ... */
export function duration(description: string, range: Range): z.ZodType<number, string> {
  const expected = `a duration, ${rangeText(range, formatDuration)}`;
  return measured(description, expected, range, parseDuration);
}

/** Bytes from `64KiB`, `8MiB` ... */
export function size(description: string, range: Range): z.ZodType<number, string> {
  const expected = `a size, ${rangeText(range, formatSize)}`;
  return measured(description, expected, range, parseSize);
}

export function integer(description: string, range: Range): z.ZodNumber {
  const { min, max = Number.MAX_SAFE_INTEGER } = range;
  const expected = `an integer, ${rangeText(range, String)}`;
  return z.number().int().min(min).max(max).meta({ description, expected });
}

export function boolean(description: string): z.ZodBoolean {
  return z.boolean().meta({ description, expected: "true or false" });
}

/** One of a few words, in lower or upper case. */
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

/** Text that passes `test`. */
export function text(
  description: string,
  expected: string,
  test: (value: string) => boolean,
): z.ZodType<string, string> {
  return z.string().refine(test, invalid).meta({ description, expected });
}
