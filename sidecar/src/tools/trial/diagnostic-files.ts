import { closeSync, openSync, readSync } from "node:fs";
import { hostname } from "node:os";
import { basename, dirname, extname, join } from "node:path";
import { excludedBy } from "../../base/glob.ts";
import { databasesIn, isDatabaseFile, survey } from "./survey.ts";

const START_BYTES = 16 * 1024;
/** The files by which `databasesIn` finds a database. */
const OF_DATABASE = /(^|\/)(CURRENT|MANIFEST-\d+)$/;

/** A file that has no state for the master, and may be left out of a copy. */
export interface Exclusion {
  readonly glob: string;
  readonly reason: "a process ID" | "a text log";
}

/** A time and a level near the start of a line, or the prefix of glog. */
const LOG_LINE =
  /^(?=.{0,40}\d\d:\d\d:\d\d)(?:.{0,80}\b(?:TRACE|DEBUG|INFO|WARN|WARNING|ERROR|Note|Warning)\b|.{0,40}\[(?:[IWE]|info|warn)\]|\[?[IWEF]\d{4,8} |\[[^\]]{19,26} [IWE] )/;

/** Searches a data directory several times a second, so it reads only files that have changed. */
export class DiagnosticFiles {
  readonly #root: string;
  readonly #isExcluded: (path: string) => boolean;
  #known = new Map<string, { version: string; exclusion: Exclusion | undefined }>();

  constructor(root: string, exclude: readonly string[]) {
    this.#root = root;
    this.#isExcluded = excludedBy(exclude);
  }

  /** `synced`: the files that the master has synced. Of those, only a pid file has no state. */
  find(synced: ReadonlySet<string>): Exclusion[] {
    const entries = survey(this.#root, (path) => mayBeDiagnostic(path) || OF_DATABASE.test(path));
    const [databases, before] = [databasesIn(entries), this.#known];
    const found = new Map<string, Exclusion>();
    this.#known = new Map();
    for (const [path, { kind, version }] of entries) {
      if (kind !== "file" || !mayBeDiagnostic(path) || isDatabaseFile(path, databases)) continue;
      if (this.#isExcluded(path) || (synced.has(path) && !path.endsWith(".pid"))) continue;
      const known = before.get(path);
      const exclusion =
        known?.version === version
          ? known.exclusion
          : exclusionOf(path, startOf(join(this.#root, path)), hostname());
      this.#known.set(path, { version, exclusion });
      if (exclusion !== undefined) found.set(exclusion.glob, exclusion);
    }
    return [...found.values()];
  }
}

/** Whether `exclusionOf` needs the file's contents. */
function mayBeDiagnostic(path: string): boolean {
  return /(\.(pid|log|err|out|INFO|WARNING|ERROR)(\.[\d._-]+)?$)|(^|\/)logs?\//.test(path);
}

/**
 * `start`: the first bytes of the file. Name and contents must both fit, because a journal can be
 * called `journal.log`, and excluding it would lose data.
 */
export function exclusionOf(path: string, start: string, host: string): Exclusion | undefined {
  if (!mayBeDiagnostic(path) || /[*?{}]/.test(path)) return undefined;
  const glob = join(dirname(path), globOf(basename(path), host));
  if (path.endsWith(".pid"))
    return /^\d{1,7}\s*$/.test(start) ? { glob, reason: "a process ID" } : undefined;
  const lines = start.split("\n").slice(0, -1);
  const isLog =
    !start.includes("\0") && lines.filter((line) => LOG_LINE.test(line)).length > lines.length / 2;
  return isLog ? { glob, reason: "a text log" } : undefined;
}

/** Also matches the file of another host or another day. */
function globOf(name: string, host: string): string {
  if (name === `${host}.pid` || name === `${host}.err`) return `*${extname(name)}`;
  return name.replace(/(?<=[A-Za-z][._-])20\d\d-?\d\d-?\d\d/, "20*");
}

/** Empty if the file is gone or can't be read, so that it stays replicated. */
function startOf(path: string): string {
  try {
    const [file, bytes] = [openSync(path, "r"), Buffer.alloc(START_BYTES)];
    try {
      return bytes.toString("latin1", 0, readSync(file, bytes));
    } finally {
      closeSync(file);
    }
  } catch {
    return "";
  }
}
