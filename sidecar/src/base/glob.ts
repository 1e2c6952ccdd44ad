import { MetaMasterError } from "./errors.ts";

/** Names in the data directory that belong to MetaMaster or to the file system. */
const RESERVED: ReadonlySet<string> = new Set([".metamaster", "lost+found", ".snapshot"]);

const ANY_SEGMENTS = Symbol("**");
type Segment = RegExp | typeof ANY_SEGMENTS;

/**
 * Returns a test for paths relative to the data directory: is this one, or a directory above it,
 * not replicated? In a glob `*` matches any characters within a segment, `?` one character, and
 * `**` any number of whole segments. No other character is special. Throws `ExcludeInvalid`.
 */
export function excludedBy(patterns: readonly string[]): (path: string) => boolean {
  const globs = patterns.map((pattern) => {
    const fault = globFault(pattern);
    if (fault !== undefined) {
      const message = `The pattern ${JSON.stringify(pattern)} in \`exclude\` is invalid: ${fault}.`;
      throw new MetaMasterError("ExcludeInvalid", message, { details: { pattern } });
    }
    return partsOf(pattern).map((part) => (part === "**" ? ANY_SEGMENTS : segmentExpression(part)));
  });
  return (path) => {
    if (path === "") return false;
    const names = path.split("/");
    return RESERVED.has(names[0] ?? "") || globs.some((glob) => matches(glob, names));
  };
}

/** Undefined if the pattern is valid. */
export function globFault(pattern: string): string | undefined {
  const parts = partsOf(pattern);
  if (parts.some((part) => part === "" || part === "." || part === ".."))
    return "it is relative to the data directory, and no segment may be empty, '.' or '..'";
  if (parts.some((part) => part.includes("**") && part !== "**"))
    return "'**' must be a whole segment";
  if (parts.every((part) => part === "*" || part === "**")) return "it matches everything";
  return pattern.includes("\0") ? "it contains a zero byte" : undefined;
}

function partsOf(pattern: string): string[] {
  return pattern.replace(/\/$/, "").split("/");
}

function segmentExpression(part: string): RegExp {
  const source = part
    .replace(/[\\^$.|+()[\]{}]/g, "\\$&")
    .replaceAll("*", ".*")
    .replaceAll("?", ".");
  return new RegExp(`^${source}$`, "su");
}

/**
 * Runs the pattern as a state machine whose states are positions in it. Takes linear time, without
 * backtracking.
 */
function matches(segments: readonly Segment[], path: readonly string[]): boolean {
  let states = closure(segments, new Set([0]));
  for (const name of path) {
    if (states.has(segments.length)) return true;
    const next = new Set<number>();
    for (const state of states) {
      const segment = segments[state];
      if (segment === undefined) continue;
      if (segment === ANY_SEGMENTS) next.add(state);
      else if (segment.test(name)) next.add(state + 1);
    }
    states = closure(segments, next);
  }
  return states.has(segments.length);
}

/** `**` also matches no segment. */
function closure(segments: readonly Segment[], states: Set<number>): Set<number> {
  for (const state of states) {
    if (segments[state] === ANY_SEGMENTS) states.add(state + 1);
  }
  return states;
}
