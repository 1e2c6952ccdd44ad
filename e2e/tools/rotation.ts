/**
 * Chooses what a run tests beyond the basic tests.
 *
 * `make all-tests` takes hours, so it is divided into `TURNS` parts, and each commit draws one. In
 * its turn, a test file runs exactly as in `make all-tests`. Only the files and seeds that have
 * passed there take part: .ci/full-run.json lists them.
 */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

export const TURNS = 30;
/** The projects of jest.config.js whose files take turns. */
export const ROTATING_SUITES = ["integration", "kube", "timing", "cluster", "kind"];

const FULL_RUN = join(import.meta.dirname, "../../.ci/full-run.json");

/** What has passed in `make all-tests`. */
export interface FullRun {
  /** By suite of the simulator: the seeds from 1 to this number. */
  readonly seeds: Readonly<Record<string, number>>;
  /** By the path of a test file: the seconds that it took. */
  readonly files: Readonly<Record<string, number>>;
}

export function readFullRun(): FullRun {
  return JSON.parse(readFileSync(FULL_RUN, "utf8")) as FullRun;
}

export function writeFullRun({ seeds, files }: FullRun): void {
  const sorted = Object.entries(files).toSorted(([a], [b]) => (a < b ? -1 : 1));
  const text = JSON.stringify({ seeds, files: Object.fromEntries(sorted) }, undefined, 2);
  writeFileSync(FULL_RUN, `${text}\n`);
}

/** Returns the turn of a commit, from 0 to `TURNS` - 1. */
export function turnOfCommit(hash: string): number {
  return Number.parseInt(hash.slice(0, 8), 16) % TURNS;
}

/** Returns the files of a turn, the longest first. All turns take about the same time. */
export function filesOfTurn({ files }: FullRun, turn: number): string[] {
  const turns = Array.from({ length: TURNS }, () => ({ seconds: 0, files: [] as string[] }));
  for (const [file, seconds] of Object.entries(files).toSorted(([, a], [, b]) => b - a)) {
    const shortest = turns.reduce((best, each) => (each.seconds < best.seconds ? each : best));
    shortest.seconds += seconds;
    shortest.files.push(file);
  }
  return turns[turn]?.files ?? [];
}

/** Divides the seeds from 1 to `total` into `parts`, and returns the part of a turn. */
export function seedsOfTurn(
  total: number,
  parts: number,
  turn: number,
): { readonly from: number; readonly seeds: number } {
  const size = Math.ceil(total / parts);
  const before = (turn % parts) * size;
  return { from: before + 1, seeds: Math.min(size, total - before) };
}
