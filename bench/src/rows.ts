/** A row of the table: a measurement, its baseline, and whether it meets the goal. */
export interface Row {
  readonly what: string;
  readonly against: string;
  readonly measured: string;
  readonly bound: string;
  /** Undefined: there is no goal. */
  readonly holds: boolean | undefined;
  /** The samples, for the JSON file. */
  readonly figures: Readonly<Record<string, number | readonly number[]>>;
}

export function quantile(values: readonly number[], share: number): number {
  const sorted = values.toSorted((a, b) => a - b);
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))] ?? Number.NaN;
}

export function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length;
}

/** Returns the milliseconds. */
export async function timed(work: () => Promise<unknown>): Promise<number> {
  const start = performance.now();
  await work();
  return performance.now() - start;
}

export const median = (values: readonly number[]): number => quantile(values, 0.5);

/** `residents` are samples of the resident memory in bytes. */
export function memoryRow(doing: string, residents: readonly number[]): Row {
  const most = Math.max(...residents);
  return {
    what: `memory of the sidecar, ${doing}`,
    against: "-",
    measured: `at most ${(most / 1e6).toFixed(0)} MB (median ${(median(residents) / 1e6).toFixed(0)} MB)`,
    bound: "<= 200 MB",
    holds: most <= 200e6,
    figures: { residents },
  };
}

export function table(rows: readonly Row[]): string {
  const lines = rows.map(
    ({ what, against, measured, bound, holds }) =>
      `| ${what} | ${against} | ${measured} | ${bound} | ${holds === undefined ? "-" : holds ? "yes" : "**no**"} |`,
  );
  return [
    "| measurement | baseline | result | goal | met |",
    "|---|---|---|---|---|",
    ...lines,
  ].join("\n");
}
