import { braceExpand, Minimatch } from "minimatch";
import { MetaMasterError } from "./errors.ts";

/** Names in the data directory that belong to MetaMaster or to the file system. */
const RESERVED: ReadonlySet<string> = new Set([".metamaster", "lost+found", ".snapshot"]);

/**
 * Options that turn off minimatch's extra syntax. By default, `!logs` would exclude all but `logs`.
 *
 * The globs decide which files are replicated, so their meaning must never change by accident.
 * Before a major upgrade of minimatch, compare both versions on many random paths and globs.
 */
const OPTIONS = { dot: true, nonegate: true, nocomment: true, noext: true };
const ALTERNATIVES_MAX = 100;
const LENGTH_MAX = 4096;

/**
 * Compiles the globs of `exclude` into a function that says whether a path is left out of
 * replication. The path is relative to the data directory. It is excluded if it or a directory
 * above it matches a glob, or if its first segment is a reserved name, like `.metamaster`. Throws
 * `ExcludeInvalid`.
 *
 * In a glob `*` matches any characters within a segment, `?` one character, `**` any number of
 * whole segments, and `{a,b}` either text. No other character is special.
 */
export function excludedBy(patterns: readonly string[]): (path: string) => boolean {
  for (const pattern of patterns) {
    const fault = excludeFault(pattern);
    if (fault === undefined) continue;
    const message = `The pattern ${JSON.stringify(pattern)} in \`exclude\` is invalid: ${fault}.`;
    throw new MetaMasterError("ExcludeInvalid", message, { details: { pattern } });
  }

  const isMatched = matchedBy(patterns);
  return (path) => path !== "" && (RESERVED.has(path.split("/", 1)[0] ?? "") || isMatched(path));
}

/**
 * Compiles valid globs into a function that says whether one of them matches a relative path, or a
 * directory above it. The empty path is matched only by a glob that matches everything.
 */
export function matchedBy(patterns: readonly string[]): (path: string) => boolean {
  const globs = patterns.map((pattern) => new Minimatch(`${escaped(pattern)}/**`, OPTIONS));
  // With the slash, `logs/**` also matches `logs` itself.
  return (path) =>
    path === "" ? patterns.some(matchesEverything) : globs.some((glob) => glob.match(`${path}/`));
}

/** Whether a text has a wildcard or braces, and so can match more than one path. */
export function isGlob(text: string): boolean {
  return /[*?{]/.test(text);
}

/** Says why a pattern of `exclude` is invalid. Undefined if the pattern is valid. */
export function excludeFault(pattern: string): string | undefined {
  return globFault(pattern) ?? (matchesEverything(pattern) ? "it matches everything" : undefined);
}

/** Says why a glob is invalid. Undefined if it is valid. */
export function globFault(pattern: string): string | undefined {
  if (pattern.includes("\0")) return "it contains a zero byte";
  if (pattern.length > LENGTH_MAX) return `it has more than ${LENGTH_MAX} characters`;

  const all = alternativesOf(pattern);
  if (/\{[^{},]*\}/.test(pattern) || all.some((each) => /[{}]/.test(each))) {
    return "braces must enclose a list like {pid,sock}; write '?' for a brace in a name";
  }
  if (all.length > ALTERNATIVES_MAX) return `it has more than ${ALTERNATIVES_MAX} alternatives`;

  return all.map((each) => segmentsFault(each.split("/"))).find(Boolean);
}

/** Expands the braces of a glob. It stops after one alternative too many. */
function alternativesOf(pattern: string): string[] {
  // The slash keeps an empty alternative in the list.
  const all = braceExpand(`/${escaped(pattern)}`, { braceExpandMax: ALTERNATIVES_MAX + 1 });
  return all.map((each) => each.slice(1));
}

/** Whether an alternative of the glob consists only of the segments `*` and `**`. */
function matchesEverything(pattern: string): boolean {
  return alternativesOf(pattern).some((each) => /^\*\*?(\/\*\*?)*$/.test(each));
}

/** Says why the path segments of a glob without braces are invalid. Undefined if they are valid. */
function segmentsFault(parts: readonly string[]): string | undefined {
  if (parts.some((part) => part === "" || part === "." || part === "..")) {
    return "it is relative to the data directory, and no segment may be empty, '.' or '..'";
  }
  const isPartial = parts.some((part) => part.includes("**") && part !== "**");
  return isPartial ? "'**' must be a whole segment" : undefined;
}

/** Makes brackets and backslashes plain characters, and drops a final slash. */
function escaped(pattern: string): string {
  return pattern.replace(/\/$/, "").replaceAll(/[[\]\\]/g, String.raw`[\$&]`);
}

/** Whether `child` is `parent` or lies below it. Both must be normalized. */
export function isWithin(parent: string, child: string): boolean {
  return `${child}/`.startsWith(parent.endsWith("/") ? parent : `${parent}/`);
}
