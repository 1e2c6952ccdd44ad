import ms, { type StringValue } from "ms";

/**
 * Reads a duration of a setting, an option or the resource: `500ms`, `15s`, `1.5m`, `2h` or `7d`.
 * Returns milliseconds, or undefined if the text is no duration.
 */
export function parseDuration(text: string): number | undefined {
  return isDuration(text) ? Math.round(ms(text)) : undefined;
}

/** The library alone would read `15` as milliseconds and `1M` as a minute. */
function isDuration(text: string): text is StringValue {
  return /^\d{1,9}(\.\d{1,3})?(ms|s|m|h|d)$/.test(text);
}
