const TIME = /(Ms|[sS]econds)$/;

/**
 * Rounds a number to three decimals if its key ends in `Ms`, `Seconds` or `seconds`, and returns
 * other values unchanged. It is a replacer for `JSON.stringify`.
 */
export function shortTime(key: string, value: unknown): unknown {
  return typeof value === "number" && !Number.isInteger(value) && TIME.test(key)
    ? Math.round(value * 1000) / 1000
    : value;
}
