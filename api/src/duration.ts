import ms, { type StringValue } from "ms";

/**
 * Parses a duration such as `500ms`, `15s`, `1.5m`, `2h` or `7d`, as used in settings, options and
 * the resource. Returns whole milliseconds, or undefined if the text is not a duration.
 */
export function parseDuration(text: string): number | undefined {
  return isDuration(text) ? Math.round(ms(text)) : undefined;
}

/**
 * Returns whether the text is a number followed by one of our units. This is stricter than the
 * library `ms`, which would read `15` as milliseconds and `1M` as a minute.
 */
function isDuration(text: string): text is StringValue {
  return /^\d{1,9}(\.\d{1,3})?(ms|s|m|h|d)$/.test(text);
}
