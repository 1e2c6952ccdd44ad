import { dirname } from "node:path";
import { excludedBy } from "../../base/glob.ts";
import { databasesIn, isDatabaseFile, type EntryKind, type Survey } from "./survey.ts";

/** A file that the primary has and a restored copy lacks, with the reason to show the user. */
export interface MissingFile {
  /** Relative to the data directory. A directory stands for all that is below it. */
  readonly path: string;
  readonly reason: string;
}

const REASONS: Readonly<Record<EntryKind, string>> = {
  file: "not in the bucket",
  directory: "an empty directory",
  link: "a symbolic link, which is not replicated",
  socket: "a socket, which is not replicated",
  special: "a pipe or a device, which is not replicated",
};

export interface Comparison {
  /** The primary's directory before and after the restore. A file in only one is temporary. */
  readonly before: Survey;
  readonly after: Survey;
  readonly copy: Survey;
  readonly exclude: readonly string[];
}

/**
 * Returns the files that the primary has and the restored copy lacks, each with a reason. It
 * ignores files that the primary created or deleted during the restore. A database in the copy
 * counts as complete, because the same rows can be in different WALs and tables.
 */
export function missingFiles({ before, after, copy, exclude }: Comparison): MissingFile[] {
  const excludes = excludedBy(exclude);
  const databases = databasesIn(copy);
  const absent = new Set<string>();
  const missing: MissingFile[] = [];

  for (const [path, { kind }] of after) {
    if (!before.has(path) || copy.has(path) || isDatabaseFile(path, databases)) continue;
    const isExcluded = excludes(path);
    // Report the directory's files instead, because all of them may be excluded.
    if (kind === "directory" && !isExcluded && hasEntries(after, path)) continue;

    absent.add(path);
    if (!absent.has(dirname(path))) {
      missing.push({ path, reason: isExcluded ? "excluded" : REASONS[kind] });
    }
  }
  return missing;
}

function hasEntries(entries: Survey, directory: string): boolean {
  return [...entries.keys()].some((path) => path.startsWith(`${directory}/`));
}
