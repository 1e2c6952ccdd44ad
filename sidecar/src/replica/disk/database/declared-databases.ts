/**
 * The setting `databases`, with which a user declares where the master may create and delete
 * databases, and the error for a master that does so elsewhere. The rule is in
 * docs/reference/files-and-pod.md#new-and-deleted-databases.
 *
 * All paths are relative to the data directory.
 */
import { MetaMasterError } from "../../../base/errors.ts";
import { matchedBy } from "../../../base/glob.ts";
import { below, type Layout } from "../files/layout.ts";

/** A master that has created an undeclared database gets this long to open the older ones. */
export const OPEN_GRACE_MS = 5000;

/** What a master has done with its databases that the setting `databases` doesn't allow. */
export interface UndeclaredChange {
  /** A database of the log that the master has not opened. */
  readonly unopened: string;
  /** The master has deleted `unopened`. */
  readonly isRemoved: boolean;
  /** A database that the master has opened at a new path, if there is one. */
  readonly created: string | undefined;
}

/** Returns a function that says whether `databases` lists a path, or has a pattern for it. */
export function declaredIn({
  databases,
  databasePatterns = [],
}: Layout): (path: string) => boolean {
  const matchesPattern = matchedBy(databasePatterns);
  return (path) => databases.includes(path) || matchesPattern(path);
}

/**
 * Returns a pattern that matches this database and the ones that the master is likely to put beside
 * it: `shard-*` for `shard-7/db`, and `tenants/*` for `tenants/alice` or `tenants/alice/db`. It is
 * only advice.
 */
export function suggestPattern(path: string): string {
  const beforeNumber = /^((?:.*\/)?[^\d/]*)\d+(?:\/|$)/.exec(path)?.[1];
  const names = path.split("/");
  const parents = names.slice(0, names.length > 2 ? -2 : -1).map((name) => `${name}/`);
  return patternFrom(beforeNumber ?? parents.join(""));
}

/** Returns a pattern for all paths that begin with `start`. */
function patternFrom(start: string): string {
  return `${start.replace(/[*?{}].*/s, "")}*`;
}

/** Builds the error `DatabaseIgnored`, with the paths and the line that would allow the change. */
export function databaseIgnored(layout: Layout, change: UndeclaredChange): MetaMasterError {
  const { dataDirectory, databases, databasePatterns = [] } = layout;
  const { unopened, isRemoved, created } = change;
  const changed = [created, isRemoved ? unopened : undefined].filter((path) => path !== undefined);
  // A database that is only deleted needs no pattern for others beside it.
  const patterns = created === undefined ? [patternFrom(unopened)] : changed.map(suggestPattern);
  const entries = new Set([...databases, ...databasePatterns, ...patterns]);
  const quoted = [...entries].map((entry) => JSON.stringify(entry));
  const line = `databases: [${quoted.join(", ")}]`;

  const ignoredPath = below(dataDirectory, unopened);
  if (created === undefined) {
    const message = `The database ${ignoredPath}, which has replicated data, was deleted although the master has not opened it.`;
    return new MetaMasterError("DatabaseIgnored", message, {
      hint: `The bucket still has it. If it is meant to go, set \`${line}\`, and restart the members. Otherwise make sure that nothing deletes it, and restart this member.`,
      details: { path: ignoredPath, ignoredPath },
    });
  }

  const path = below(dataDirectory, created);
  const message = `The master has opened the database ${path}, but not ${ignoredPath}, which has the replicated data.`;
  return new MetaMasterError("DatabaseIgnored", message, {
    hint: `Configure the master so that it opens ${ignoredPath} on every member, and restart the members. Only if the master creates databases on purpose, such as shards, set \`${line}\` instead. Narrow that pattern if you can, because a wrong path that matches it goes unnoticed.`,
    details: { path, ignoredPath },
  });
}
