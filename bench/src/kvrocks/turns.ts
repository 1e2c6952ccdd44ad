/** Compares rates that were measured in turns, so that a busy host slows all of them alike. */
import { median } from "../rows.ts";

export interface Turns {
  readonly turns: number;
  /** How long each subject is measured in one turn. */
  readonly turnMs: number;
}

/** Runs each measurement once in each turn, and returns the samples by its name. */
export async function inTurns<Name extends string, Sample>(
  turns: number,
  measurements: Readonly<Record<Name, () => Promise<Sample>>>,
): Promise<Record<Name, Sample[]>> {
  const names = Object.keys(measurements) as Name[];
  const samples = {} as Record<Name, Sample[]>;
  for (let turn = 0; turn < turns; turn++) {
    for (const name of names) (samples[name] ??= []).push(await measurements[name]());
  }
  return samples;
}

/** Returns the median of the ratios within each turn. */
export function medianRatio(values: readonly number[], baselines: readonly number[]): number {
  return median(values.map((value, turn) => value / (baselines[turn] ?? Number.NaN)));
}
