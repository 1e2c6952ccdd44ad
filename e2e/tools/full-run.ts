/**
 * Reads and writes .ci/full-run.json, which says at which commit each part of `make all-tests` has
 * last passed. A part is a system test's file, a range of seeds, or one of the other suites.
 */
import { execFileSync, spawnSync } from "node:child_process";
import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";

const project = join(import.meta.dirname, "../..");
export const FULL_RUN = ".ci/full-run.json";
/** The paths that a test can depend on. So a commit of the record alone changes nothing. */
const TESTED = ["--", ".", `:!${FULL_RUN}`];
const HASH = ["--format=%h", "--abbrev=12"];

/** The last time that a part has passed. Without a commit, only its duration is known. */
export interface Pass {
  readonly seconds: number;
  readonly commit?: string;
  /** An ISO time in UTC. */
  readonly at?: string;
}

export type FullRun = Readonly<Record<string, Pass>>;

/** Returns the output of git, or undefined if it fails, as it does outside a clone. */
export function askGit(...args: string[]): string | undefined {
  const { status, stdout } = spawnSync("git", args, { cwd: project, encoding: "utf8" });
  return status === 0 ? stdout.trim() : undefined;
}

export function readFullRun(): FullRun {
  return JSON.parse(readFileSync(join(project, FULL_RUN), "utf8")) as FullRun;
}

/** Returns the commit whose files are being tested, or undefined if some of them have changed. */
export function testedCommit(): string | undefined {
  const isClean = askGit("status", "--porcelain", ...TESTED) === "";
  return isClean ? askGit("log", "-1", ...HASH, ...TESTED) : undefined;
}

/** Returns the commits at which a pass counts: `commit`, and all from `since` on if it is given. */
export function acceptedCommits(commit: string, since: string | undefined): string[] {
  if (since === undefined) return [commit];
  const args = ["log", ...HASH, commit, `^${since}^`];
  return execFileSync("git", args, { cwd: project, encoding: "utf8" }).trim().split("\n");
}

/**
 * Records that a part has just passed at `commit`, after `ms`. Does nothing if the files are no
 * longer those of that commit. It also drops the test files that are gone.
 */
export function recordPass(part: string, commit: string, ms: number): void {
  if (testedCommit() !== commit) return;
  const at = new Date().toISOString().replace(/\.\d+/, "");
  const lines = Object.entries({
    ...readFullRun(),
    [part]: { seconds: Math.round(ms / 1000), commit, at },
  })
    .filter(([name]) => !name.endsWith(".ts") || existsSync(join(project, name)))
    .map(([name, pass]) => `  ${JSON.stringify(name)}: ${JSON.stringify(pass)}`)
    .toSorted();

  // Two suites run at the same time, and neither may read half a file.
  const next = join(project, `.cache/full-run-${process.pid}.json`);
  writeFileSync(next, `{\n${lines.join(",\n")}\n}\n`);
  renameSync(next, join(project, FULL_RUN));
}
