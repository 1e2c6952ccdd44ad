/**
 * Chooses what a run tests beyond the basic tests.
 *
 * `make all-tests` takes hours, so it is divided into `TURNS` turns, beginning with what has passed
 * longest ago. CI can't update the record of that (full-run.ts), so each commit after the record's
 * takes the next turn. In its turn, a test file runs exactly as in `make all-tests`. Only the files
 * and seeds that have run there take part.
 */
import { askGit, FULL_RUN, type FullRun } from "./full-run.ts";

export const TURNS = 30;
/** The projects of jest.config.js whose files take turns. */
export const ROTATING_SUITES = ["integration", "kube", "timing", "cluster", "kind"];
/** How much longer than the average a turn may get. */
const SLACK = 1.05;

/** A range of the simulator's seeds, with its name in the record. */
export interface SeedPart {
  readonly name: string;
  readonly from: number;
  readonly seeds: number;
}

/** Returns the turn of a commit, from 0 to `TURNS` - 1. Without git it is 0. */
export function turnOfCommit(commit: string): number {
  return Number(askGit("rev-list", "--count", commit) ?? 0) % TURNS;
}

/** Returns by how many turns `turn` follows that of the last commit that changed the record. */
export function stepsSinceRecord(turn: number): number {
  const recorded = askGit("log", "-1", "--format=%H", "--", FULL_RUN) ?? "HEAD";
  return (turn - turnOfCommit(recorded) + TURNS) % TURNS;
}

/**
 * Returns the files that run so many turns after the oldest ones, the longest first. All turns take
 * about the same time.
 */
export function filesOfTurn(fullRun: FullRun, steps: number): string[] {
  const files = oldestFirst(fullRun).filter((name) => name.endsWith(".ts"));
  const secondsOf = (file: string): number => fullRun[file]?.seconds ?? 0;
  const secondsMax = (SLACK * files.reduce((sum, file) => sum + secondsOf(file), 0)) / TURNS;

  const turns = Array.from({ length: TURNS }, () => ({ seconds: 0, files: [] as string[] }));
  for (const file of files) {
    const shortest = turns.reduce((best, each) => (each.seconds < best.seconds ? each : best));
    const turn = turns.find(({ seconds }) => seconds + secondsOf(file) <= secondsMax) ?? shortest;
    turn.seconds += secondsOf(file);
    turn.files.push(file);
  }
  return turns[steps]?.files.toSorted((a, b) => secondsOf(b) - secondsOf(a)) ?? [];
}

/** Divides a suite's seeds from 1 to `total` into parts of `size` seeds. */
export function seedParts(suite: string, total: number, size: number): SeedPart[] {
  return Array.from({ length: Math.ceil(total / size) }, (_, index) => {
    const from = index * size + 1;
    const seeds = Math.min(size, total - from + 1);
    return { name: `${suite} ${from}-${from + seeds - 1}`, from, seeds };
  });
}

/** Returns the one part that runs so many turns after the oldest. Throws if none has ever passed. */
export function seedsOfTurn(
  fullRun: FullRun,
  parts: readonly SeedPart[],
  steps: number,
): SeedPart[] {
  const passed = oldestFirst(fullRun).flatMap((name) => parts.filter((part) => part.name === name));
  const part = passed[steps % passed.length];
  if (part === undefined) throw new Error(`${parts[0]?.name} has never passed: run make all-tests`);
  return [part];
}

/** Divides a part into `count` shares, and returns the one with this index, modulo `count`. */
export function shareOf({ name, from, seeds }: SeedPart, index: number, count: number): SeedPart {
  const share = index % count;
  const first = from + Math.floor((share * seeds) / count);
  const last = from + Math.floor(((share + 1) * seeds) / count) - 1;
  return { name: `${first}-${last} of ${name}`, from: first, seeds: last - first + 1 };
}

/** Returns the names of all parts, beginning with those that have no time. */
function oldestFirst(fullRun: FullRun): string[] {
  return Object.entries(fullRun)
    .toSorted(([, a], [, b]) => (a.at ?? "").localeCompare(b.at ?? ""))
    .map(([name]) => name);
}
