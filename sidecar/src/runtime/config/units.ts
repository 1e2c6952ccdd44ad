import prettyBytes from "pretty-bytes";

const durationUnits = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 } as const;
const sizeUnits = { B: 1, KiB: 1024, MiB: 1024 ** 2, GiB: 1024 ** 3, TiB: 1024 ** 4 } as const;

/**
 * Parses a size into bytes: `64KiB`, `8MiB` or `1.5GiB`; undefined if the text is no size. Decimal
 * units (MB) are rejected, because they are easily confused with binary ones.
 */
export function parseSize(text: string): number | undefined {
  const [, number, unit] = /^(\d{1,9}(?:\.\d{1,3})?)(\w+)$/.exec(text) ?? [];
  const [, factor] = Object.entries(sizeUnits).find(([name]) => name === unit) ?? [];
  return factor === undefined ? undefined : Math.round(Number(number) * factor);
}

/**
 * Parses a time such as `2026-05-04T12:00:00Z` into milliseconds since 1970. Returns undefined if
 * the text has another form, lacks the time zone, or names a date that doesn't exist.
 */
export function parseTime(text: string): number | undefined {
  // Not `z.iso.datetime`, which rejects `T24:00:00Z`. A member whose settings have such a time
  // would not start.
  if (!/^\d{4}-\d{2}-\d{2}T\d{2}:\d{2}(:\d{2}(\.\d+)?)?(Z|[+-]\d{2}:\d{2})$/.test(text)) {
    return undefined;
  }
  const wallMs = Date.parse(text);
  const day = text.slice(0, 10);
  // JavaScript reads 30 February as a day in March.
  return Number.isNaN(wallMs) || !new Date(day).toISOString().startsWith(day) ? undefined : wallMs;
}

/** Writes milliseconds as a duration in the form of the settings, such as `15s`. */
export function formatDuration(ms: number): string {
  return format(ms, durationUnits, "ms");
}

/** Writes bytes as a size in the form of the settings, such as `8MiB`. */
export function formatSize(bytes: number): string {
  return format(bytes, sizeUnits, "B");
}

/**
 * Writes `value` in the largest of `units` that divides it exactly, or else in the unit `smallest`.
 * The text must parse back to the same value, whereas libraries round it or mix units.
 */
function format(value: number, units: Readonly<Record<string, number>>, smallest: string): string {
  const fitting = Object.entries(units).findLast(
    ([, factor]) => value >= factor && value % factor === 0,
  );
  const [unit, factor] = fitting ?? [smallest, 1];
  return `${value / factor}${unit}`;
}

/** Rounds a size for people to read: `1.5 GiB`. Throws a TypeError if `bytes` is not finite. */
export function approximateSize(bytes: number): string {
  return prettyBytes(Math.round(bytes), { binary: true });
}

/**
 * Rounds a duration for people to read: `0.4 s`, `12 s`, `3 min 20 s`, `2 h 5 min`. The manual
 * shows this form, which `pretty-ms` can't print. That library also doesn't support the plugin's
 * Node.js 20.
 */
export function approximateDuration(seconds: number): string {
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  const whole = Math.round(seconds);
  if (whole < 60) return `${whole} s`;
  if (whole < 3600) return `${Math.floor(whole / 60)} min ${whole % 60} s`;
  return `${Math.floor(whole / 3600)} h ${Math.floor((whole % 3600) / 60)} min`;
}

/** Formats a count with its noun: `1 entry`, `1,200 entries`. */
export function counted(count: number, one: string, many = `${one}s`): string {
  const noun = count === 1 ? one : many;
  return `${count.toLocaleString("en-US")} ${noun}`;
}
