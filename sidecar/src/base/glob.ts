import { braceExpand, Minimatch } from "minimatch";
import { MetaMasterError } from "./errors.ts";

/** Names in the data directory that belong to MetaMaster or to the file system. */
const RESERVED: ReadonlySet<string> = new Set([".metamaster", "lost+found", ".snapshot"]);

/**
 * Options that turn off minimatch's extra syntax. By default, `!logs` would exclude all but `logs`.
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
  const globs = patterns.map((pattern) => {
    const fault = globFault(pattern);
    if (fault !== undefined) {
      const message = `The pattern ${JSON.stringify(pattern)} in \`exclude\` is invalid: ${fault}.`;
      throw new MetaMasterError("ExcludeInvalid", message, { details: { pattern } });
    }
    return new Minimatch(`${escaped(pattern)}/**`, OPTIONS);
  });

  return (path) => {
    if (path === "") return false;
    // With the slash, `logs/**` also matches `logs` itself.
    return (
      RESERVED.has(path.split("/", 1)[0] ?? "") || globs.some((glob) => glob.match(`${path}/`))
    );
  };
}

/** Says why a pattern of `exclude` is invalid. Undefined if the pattern is valid. */
export function globFault(pattern: string): string | undefined {
  if (pattern.includes("\0")) return "it contains a zero byte";
  if (pattern.length > LENGTH_MAX) return `it has more than ${LENGTH_MAX} characters`;

  // The slash keeps an empty alternative in the list.
  const all = braceExpand(`/${escaped(pattern)}`, { braceExpandMax: ALTERNATIVES_MAX + 1 });
  if (/\{[^{},]*\}/.test(pattern) || all.some((each) => /[{}]/.test(each))) {
    return "braces must enclose a list like {pid,sock}; write '?' for a brace in a name";
  }
  if (all.length > ALTERNATIVES_MAX) return `it has more than ${ALTERNATIVES_MAX} alternatives`;

  return all.map((each) => segmentsFault(each.split("/").slice(1))).find(Boolean);
}

/** Says why the path segments of a glob without braces are invalid. Undefined if they are valid. */
function segmentsFault(parts: readonly string[]): string | undefined {
  if (parts.some((part) => part === "" || part === "." || part === "..")) {
    return "it is relative to the data directory, and no segment may be empty, '.' or '..'";
  }
  if (parts.some((part) => part.includes("**") && part !== "**")) {
    return "'**' must be a whole segment";
  }
  return parts.every((part) => part === "*" || part === "**") ? "it matches everything" : undefined;
}

/** Makes brackets and backslashes plain characters, and drops a final slash. */
function escaped(pattern: string): string {
  return pattern.replace(/\/$/, "").replaceAll(/[[\]\\]/g, String.raw`[\$&]`);
}

/** Whether `child` is `parent` or lies below it. Both must be normalized. */
export function isWithin(parent: string, child: string): boolean {
  return `${child}/`.startsWith(parent.endsWith("/") ? parent : `${parent}/`);
}
