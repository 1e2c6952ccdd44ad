const TIME = /(Ms|[sS]econds)$/;

/** For `JSON.stringify`: rounds measured times to microseconds. */
export function shortTime(key: string, value: unknown): unknown {
  return typeof value === "number" && !Number.isInteger(value) && TIME.test(key)
    ? Math.round(value * 1000) / 1000
    : value;
}
