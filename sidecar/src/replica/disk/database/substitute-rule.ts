/**
 * Tells a master that adds a database from one that starts over beside its data.
 *
 * If the path of a database depends on the machine, the master finds nothing there after a
 * failover. RocksDB then creates an empty database, and the master serves it as a substitute for
 * the replicated one. But correct masters create databases too, such as shards. The only evidence
 * is the names, the time of the creation, and which of the older databases the master has opened.
 * See docs/decisions/0084-a-master-continues-with-the-data.md.
 *
 * All paths are relative to the data directory.
 */
import { MetaMasterError } from "../../../base/errors.ts";
import { below } from "../files/layout.ts";

/** A master that is ready for clients gets this long to open one of its older databases. */
export const SUBSTITUTE_GRACE_MS = 5000;

const BETWEEN_WORDS = /[-_.]/;

/** What is known of one run of the master. */
export interface RunFacts {
  /** The databases that existed before this run. */
  readonly inherited: readonly string[];
  /** Those of `inherited` that this run has neither opened nor removed. */
  readonly ignored: readonly string[];
  /** Those of `inherited` that this run has removed before it served, and has not moved. */
  readonly removed?: readonly string[];
  /** First the name of this member, then the names and addresses of its host. */
  readonly ownNames: readonly string[];
  /** The setting `databases`. */
  readonly listed: readonly string[];
}

/** A database that the master has created in this run. */
export interface CreatedDatabase {
  readonly path: string;
  /**
   * The database counts as created at the master's start: the master was never seen to serve
   * without it, so no client has asked for it.
   */
  readonly isFromStart: boolean;
}

/** A new database that the master may be using instead of an older one. */
export interface Substitute {
  readonly path: string;
  /** The older database, which has the replicated data. */
  readonly ignoredPath: string;
  /** The master has opened `ignoredPath` too, so only the names are suspicious. */
  readonly isOlderOpen?: boolean;
  /**
   * Why the new database looks like a substitute:
   *
   * - `OwnName`: the paths differ only where the new one has this machine's name or address.
   * - `FreshStart`: the master has created it at its start, and has opened no older database.
   * - `Unclear`: a correct master could do the same, so this one may serve.
   */
  readonly evidence: "OwnName" | "FreshStart" | "Unclear";
}

/**
 * Decides whether the master may be using a database that it has created instead of an older one.
 * Returns both paths and the kind of evidence, or undefined if nothing suggests that.
 */
export function findSubstitute(created: CreatedDatabase, run: RunFacts): Substitute | undefined {
  const { path, isFromStart } = created;
  const { inherited, ownNames } = run;
  const mayBeReplaced = (each: string): boolean => !areBothListed(run, path, each);
  const ignored = run.ignored.filter(mayBeReplaced);
  const unused = [...ignored, ...(run.removed ?? []).filter(mayBeReplaced)];
  const similar = (paths: readonly string[]): string[] =>
    paths.filter((each) => differOnlyInNumbers(each, path));

  // A master that opens `shards/1` may well add `shards/2`, unless that is named after the machine.
  const hasOpenedSimilar = similar(unused).length < similar(inherited).length;
  if (hasOpenedSimilar) {
    const [named] = pathsOfOtherMachines(path, similar(inherited).filter(mayBeReplaced), ownNames);
    const ofOtherOrdinal = similar(ignored).find((each) => !hasOrdinal(each, run));
    const numbered = isFromStart && hasOrdinal(path, run) ? ofOtherOrdinal : undefined;
    return unclearSubstitute(path, named ?? numbered);
  }

  const ofOtherMachine = mostSimilar(path, pathsOfOtherMachines(path, unused, ownNames));
  if (ofOtherMachine !== undefined) {
    return { path, ignoredPath: ofOtherMachine, evidence: "OwnName" };
  }

  const hasOpenedNone = unused.length === inherited.length;
  const ignoredPath = mostSimilar(path, hasOpenedNone ? unused : ignored);
  if (ignoredPath === undefined) return undefined;
  if (hasOpenedNone) {
    const isFreshStart = isFromStart && !extendsShards(path, inherited);
    return { path, ignoredPath, evidence: isFreshStart ? "FreshStart" : "Unclear" };
  }

  // The master uses a part of its data, but it may still have a substitute for another part.
  if (similar(ignored).length > 0 || isFromStart) return unclearSubstitute(path, ignoredPath);
  const isSibling = (each: string): boolean => onlyDifference(each, path) !== undefined;
  const siblings = ignored.filter(isSibling);
  const ignoresAllSiblings = siblings.length === inherited.filter(isSibling).length;
  return ignoresAllSiblings ? unclearSubstitute(path, siblings[0]) : undefined;
}

/**
 * Looks among the databases from before this run for one that the master uses instead of another.
 * Returns it with the evidence `Unclear`, or undefined. The sign is that of several numbered
 * databases, the master has opened one with this machine's name, or only those with its ordinal.
 *
 * Such a database is in the log because its evidence was unclear, or because an earlier version
 * accepted it. All of them may have acknowledged writes by now, so a person must choose.
 */
export function findEarlierSubstitute(run: RunFacts): Substitute | undefined {
  const ignored = new Set(run.ignored);

  for (const similar of Map.groupBy(run.inherited, withoutNumbers).values()) {
    const opened = similar.filter((each) => !ignored.has(each));
    const path = opened.find((each) => ownNameIn(each, run.ownNames) !== undefined) ?? opened[0];
    if (path === undefined) continue;

    const others = similar.filter((each) => each !== path && !areBothListed(run, path, each));
    const [named] = pathsOfOtherMachines(path, others, run.ownNames);
    const opensOnlyOwn = opened.every((each) => hasOrdinal(each, run));
    const numbered = opensOnlyOwn ? others.find((each) => !hasOrdinal(each, run)) : undefined;
    const found = unclearSubstitute(path, named ?? numbered);
    if (found !== undefined) return found;
  }
  return undefined;
}

/**
 * Returns whether a master that has deleted this database may be about to start over with an empty
 * one: it has opened no older database, or the path contains this member's name with another
 * number.
 */
export function mayGetSubstitute(path: string, run: RunFacts): boolean {
  const { inherited, ignored, removed = [], ownNames } = run;
  if (new Set([...ignored, ...removed]).size === inherited.length) return true;
  const anyMember = ownNames.slice(0, 1).map(withoutNumbers);
  const hasMemberName = ownNameIn(withoutNumbers(path), anyMember) !== undefined;
  return hasMemberName && ownNameIn(path, ownNames) === undefined;
}

/**
 * Returns the part of a path that is one of these names or addresses, if there is one. It matches
 * whole words with any case and punctuation, and ignores names that are a plain number or a single
 * character.
 */
export function ownNameIn(path: string, ownNames: readonly string[]): string | undefined {
  return namePattern(ownNames)?.exec(path)?.[0];
}

/** Builds the error `DatabaseIgnored`, with both paths and the remedy. */
export function databaseIgnored(dataDirectory: string, substitute: Substitute): MetaMasterError {
  const path = below(dataDirectory, substitute.path);
  const ignoredPath = below(dataDirectory, substitute.ignoredPath);
  const remedy = `the master so that it opens ${ignoredPath} on every member`;
  const hints: Record<Substitute["evidence"], string> = {
    OwnName: `The path depends on the name or address of the machine. Configure ${remedy}, and then restart the members. If the database is only a cache, add it to \`exclude\`.`,
    FreshStart: `Configure ${remedy}, and then restart the members. If the master needs both databases, list both in \`databases\`.`,
    Unclear: `Check that clients find their older data. If they don't, stop them, and configure ${remedy}. If the master opens its databases on demand, this warning ends when it opens the older one. If it needs both, list both in \`databases\`.`,
  };
  return new MetaMasterError(
    "DatabaseIgnored",
    substitute.isOlderOpen === true
      ? `The master has opened the database ${path}, and may be using it instead of ${ignoredPath}, which has the replicated data.`
      : `The master has opened the database ${path}, but not ${ignoredPath}, which has the replicated data.`,
    { hint: hints[substitute.evidence], details: { path, ignoredPath } },
  );
}

/** Builds the warning `DatabaseIgnored` for a master that has deleted the older database. */
export function databaseDeleted(dataDirectory: string, substitute: Substitute): MetaMasterError {
  const path = below(dataDirectory, substitute.path);
  const ignoredPath = below(dataDirectory, substitute.ignoredPath);
  return new MetaMasterError(
    "DatabaseIgnored",
    `The master has created the database ${path}, and has deleted ${ignoredPath}, which had the replicated data.`,
    {
      hint: `Check that clients find their older data. If they don't, configure the master so that it opens ${ignoredPath}, and undo the deletion (docs/operations/undo.md). This warning ends with the next switchover.`,
      details: { path, ignoredPath },
    },
  );
}

/**
 * Returns the candidates that equal `path`, except where `path` has a name or address of this
 * machine. Returns none if `path` has no such name.
 */
function pathsOfOtherMachines(
  path: string,
  candidates: readonly string[],
  ownNames: readonly string[],
): string[] {
  const names = namePattern(ownNames);
  if (names?.test(path) !== true) return [];
  const fixedParts = path.split(names).map((part) => part.replaceAll(/[^\w/]/g, "\\$&"));
  const withAnyName = new RegExp(`^${fixedParts.join("[^/]+")}$`);
  return candidates.filter((each) => withAnyName.test(each));
}

/**
 * Builds a pattern that matches any of the names as whole words, with any punctuation, because
 * programs often write 10.0.0.7 as 10-0-0-7 or 10_0_0_7. Leaves out plain numbers and single
 * characters, and returns undefined if no name remains.
 */
function namePattern(ownNames: readonly string[]): RegExp | undefined {
  // A shard could be named by a number or a single letter just as well.
  const distinctive = ownNames.filter((name) => !/^(\d*|.)$/.test(name));
  if (distinctive.length === 0) return undefined;
  const alternatives = distinctive
    .toSorted((a, b) => b.length - a.length)
    .map((name) => name.replaceAll(/[^a-z\d]/gi, "[^a-z\\d/]"));
  return new RegExp(`(?<![a-z\\d])(?:${alternatives.join("|")})(?![a-z\\d])`, "i");
}

/**
 * Whether several older databases differ from `path` in the same one directory, as `shards/a` and
 * `shards/b` do from `shards/c`. So this master has added databases there before.
 */
function extendsShards(path: string, inherited: readonly string[]): boolean {
  const names = path.split("/");
  return names.some((name, index) => {
    const siblings = inherited
      .filter((each) => onlyDifference(each, path) === index)
      .map((each) => each.split("/")[index] ?? "");
    return siblings.length >= 2 && !areOfOneMachine(siblings, name);
  });
}

/**
 * Returns whether these names look like the databases of one machine instead of shards, because
 * they share a number or a word that `newName` replaces. For example, `meta-1` is not the next
 * shard after `meta-0` and `journal-0`. The same holds for `meta-east` and `journal-east`.
 */
function areOfOneMachine(names: readonly string[], newName: string): boolean {
  const numbers = new Set(names.map((name) => /\d+/.exec(name)?.[0]));
  const similar = names.filter((name) => differOnlyInNumbers(name, newName));
  if (numbers.size === 1 && similar.length === 1) return true;

  return names.some((name) => {
    const index = onlyDifference(name, newName, BETWEEN_WORDS);
    const word = name.split(BETWEEN_WORDS)[index ?? -1] ?? "";
    // Shards may share a plain number, such as the year.
    return /\D/.test(word) && names.every((each) => each.split(BETWEEN_WORDS).includes(word));
  });
}

/** Returns the index of the part in which two paths differ, if there is exactly one. */
function onlyDifference(left: string, right: string, separator = /\//): number | undefined {
  const leftParts = left.split(separator);
  const rightParts = right.split(separator);
  if (leftParts.length !== rightParts.length) return undefined;
  const indexes = [...leftParts.keys()].filter((index) => leftParts[index] !== rightParts[index]);
  return indexes.length === 1 ? indexes[0] : undefined;
}

/** Whether a path contains the number at the end of this member's name. */
function hasOrdinal(path: string, { ownNames }: RunFacts): boolean {
  const ordinal = /\d+$/.exec(ownNames[0] ?? "")?.[0];
  return ordinal !== undefined && path.split(/\D+/).includes(ordinal);
}

/**
 * Returns whether the setting `databases` lists both paths, by which the user says that the master
 * needs both.
 */
function areBothListed({ listed }: RunFacts, path: string, other: string): boolean {
  return listed.includes(path) && listed.includes(other);
}

/**
 * Builds a `Substitute` with the evidence `Unclear`, or returns undefined if there is no
 * `ignoredPath`.
 */
function unclearSubstitute(path: string, ignoredPath: string | undefined): Substitute | undefined {
  return ignoredPath === undefined ? undefined : { path, ignoredPath, evidence: "Unclear" };
}

/**
 * Returns the first candidate that differs from `path` only in numbers, or else the first
 * candidate, if any.
 */
function mostSimilar(path: string, candidates: readonly string[]): string | undefined {
  return candidates.find((each) => differOnlyInNumbers(each, path)) ?? candidates[0];
}

function differOnlyInNumbers(left: string, right: string): boolean {
  return withoutNumbers(left) === withoutNumbers(right);
}

/** Returns the path with each number replaced by 0. */
function withoutNumbers(path: string): string {
  return path.replaceAll(/\d+/g, "0");
}
