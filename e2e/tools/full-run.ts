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
interface Pass {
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

/**
 * Returns the commit whose files are being tested, or undefined if the files differ from those of
 * `built`, the commit at which the build began.
 */
export function testedCommit(built: string): string | undefined {
  const isSame = askGit("diff", "--quiet", built, ...TESTED) !== undefined;
  const isClean = askGit("status", "--porcelain", ...TESTED) === "";
  return isSame && isClean ? askGit("log", "-1", ...HASH, built, ...TESTED) : undefined;
}

/** Returns the commits at which a pass counts: `commit`, and all from `since` on if it is given. */
export function acceptedCommits(commit: string, since: string | undefined): string[] {
  if (since === undefined) return [commit];
  const later = listCommits("--ancestry-path", `${since}..${commit}`);
  return [commit, ...listCommits("-1", since, ...TESTED), ...later];
}

/** Returns the hashes that `git log` lists. Throws if git doesn't know a commit in `args`. */
function listCommits(...args: string[]): string[] {
  const text = execFileSync("git", ["log", ...HASH, ...args], { cwd: project, encoding: "utf8" });
  return text.match(/\w+/g) ?? [];
}

/** Records that a part has just passed at `commit`, after `ms`, unless the files have changed. */
export function recordPass(part: string, commit: string, ms: number): void {
  if (testedCommit(commit) !== commit) {
    process.stderr.write(`${part} is not recorded, because the files differ from ${commit}.\n`);
    return;
  }
  const at = new Date().toISOString().replace(/\.\d+/, "");
  write(part, { seconds: Math.round(ms / 1000), commit, at });
}

/**
 * Records that a part has failed, so that its earlier pass no longer counts, and CI runs it first.
 */
export function recordFailure(part: string): void {
  write(part, { seconds: readFullRun()[part]?.seconds ?? 0 });
}

/** Replaces a part's entry, and drops the test files that are gone. */
function write(part: string, entry: Pass): void {
  const lines = Object.entries({ ...readFullRun(), [part]: entry })
    .filter(([name]) => !name.endsWith(".ts") || existsSync(join(project, name)))
    .map(([name, pass]) => `  ${JSON.stringify(name)}: ${JSON.stringify(pass)}`)
    .toSorted();

  // Two suites run at the same time, and neither may read half a file.
  const next = join(project, `.cache/full-run-${process.pid}.json`);
  writeFileSync(next, `{\n${lines.join(",\n")}\n}\n`);
  renameSync(next, join(project, FULL_RUN));
}
