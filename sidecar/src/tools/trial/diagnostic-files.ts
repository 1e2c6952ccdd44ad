import { hostname } from "node:os";
import { basename, dirname, extname, join } from "node:path";
import { excludedBy } from "../../base/glob.ts";
import { isTextLog, mayBeDiagnostic, readStart } from "../../runtime/durability/text-logs.ts";
import { databasesIn, isDatabaseFile, survey } from "./survey.ts";

/** The files by which `databasesIn` finds a database. */
const OF_DATABASE = /(^|\/)(CURRENT|MANIFEST-\d+)$/;

/** A suggestion for the setting `exclude`: files that hold none of the master's state. */
export interface Exclusion {
  readonly glob: string;
  readonly reason: "a process ID" | "a text log";
}

/**
 * Finds pid files and text logs in a data directory, which need not be replicated. It runs several
 * times per second, so it rereads only files that have changed.
 */
export class DiagnosticFiles {
  readonly #root: string;
  readonly #isExcluded: (path: string) => boolean;
  #known = new Map<string, { version: string; exclusion: Exclusion | undefined }>();

  constructor(root: string, exclude: readonly string[]) {
    this.#root = root;
    this.#isExcluded = excludedBy(exclude);
  }

  /**
   * Scans the directory, and returns globs for the pid files and text logs that are not excluded
   * yet. A log that the master has synced (`synced`) may hold state, so it is not suggested.
   */
  find(synced: ReadonlySet<string>): Exclusion[] {
    const entries = survey(this.#root, (path) => mayBeDiagnostic(path) || OF_DATABASE.test(path));
    const databases = databasesIn(entries);
    const before = this.#known;
    const found = new Map<string, Exclusion>();
    this.#known = new Map();

    for (const [path, { kind, version }] of entries) {
      if (kind !== "file" || !mayBeDiagnostic(path) || isDatabaseFile(path, databases)) continue;
      if (this.#isExcluded(path) || (synced.has(path) && !path.endsWith(".pid"))) continue;

      const known = before.get(path);
      const exclusion =
        known?.version === version
          ? known.exclusion
          : exclusionOf(path, readStart(join(this.#root, path)), hostname());
      this.#known.set(path, { version, exclusion });
      if (exclusion !== undefined) found.set(exclusion.glob, exclusion);
    }
    return [...found.values()];
  }
}

/**
 * Returns a glob to exclude if the file is a pid file or a text log, and otherwise undefined.
 * `start` has the first bytes of the file. Name and contents must both fit, because a journal can
 * be called `journal.log`, and excluding it would lose data.
 */
export function exclusionOf(path: string, start: string, host: string): Exclusion | undefined {
  if (!mayBeDiagnostic(path) || /[*?{}]/.test(path)) return undefined;

  const glob = join(dirname(path), globOf(basename(path), host));
  if (path.endsWith(".pid")) {
    return /^\d{1,7}\s*$/.test(start) ? { glob, reason: "a process ID" } : undefined;
  }

  return isTextLog(path, start) ? { glob, reason: "a text log" } : undefined;
}

/** Turns a file name into a glob that also matches the same file of another host or another day. */
function globOf(name: string, host: string): string {
  if (name === `${host}.pid` || name === `${host}.err`) return `*${extname(name)}`;
  return name.replace(/(?<=[A-Za-z][._-])20\d\d-?\d\d-?\d\d/, "20*");
}
