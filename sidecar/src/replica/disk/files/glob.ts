import { MetaMasterError } from "../../../base/errors.ts";

/**
 * A path or glob relative to the data directory. `*` matches any characters within a segment, `?`
 * one character, and `**` any number of whole segments. A pattern that matches a directory includes
 * everything below it. No other character is special, so a pattern means the same on every member.
 */
export interface Glob {
  readonly pattern: string;
  /** The leading segments without wildcards, where a search starts. */
  readonly root: readonly string[];
  /** True if the pattern matches the path or a directory above it. */
  matches(path: readonly string[]): boolean;
  /** False only if nothing below this directory can match. */
  mayMatchBelow(directory: readonly string[]): boolean;
}

const ANY_SEGMENTS = Symbol("**");
type Segment = RegExp | typeof ANY_SEGMENTS;

/** Throws `ExtraFileInvalid` (invalid). */
export function parseGlob(pattern: string): Glob {
  const parts = pattern.replace(/\/$/, "").split("/");
  for (const part of parts) checkPart(pattern, part);
  const segments: Segment[] = parts.map((part) =>
    part === "**" ? ANY_SEGMENTS : segmentExpression(part),
  );
  const wild = parts.findIndex((part) => /[*?]/.test(part));
  return {
    pattern,
    root: wild === -1 ? parts : parts.slice(0, wild),
    matches: (path) => reach(segments, path).matched,
    mayMatchBelow: (directory) => {
      const end = reach(segments, directory);
      return end.matched || end.alive;
    },
  };
}

function checkPart(pattern: string, part: string): void {
  const why =
    part === "" || part === "." || part === ".."
      ? "its segments must not be empty, '.' or '..' (it is relative to the data directory)"
      : part.includes("**") && part !== "**"
        ? "'**' must be a whole segment"
        : part === ".metamaster"
          ? "'.metamaster' belongs to MetaMaster"
          : part.includes("\0")
            ? "it contains a zero byte"
            : undefined;
  if (why === undefined) return;
  throw new MetaMasterError(
    "ExtraFileInvalid",
    `The extra file ${JSON.stringify(pattern)} is invalid: ${why}.`,
    { details: { pattern } },
  );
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
function reach(
  segments: readonly Segment[],
  path: readonly string[],
): { matched: boolean; alive: boolean } {
  let states = closure(segments, new Set([0]));
  for (const name of path) {
    if (states.has(segments.length)) return { matched: true, alive: true };
    const next = new Set<number>();
    for (const state of states) {
      const segment = segments[state];
      if (segment === undefined) continue;
      if (segment === ANY_SEGMENTS) next.add(state);
      else if (segment.test(name)) next.add(state + 1);
    }
    states = closure(segments, next);
  }
  return { matched: path.length > 0 && states.has(segments.length), alive: states.size > 0 };
}

/** `**` also matches no segment. */
function closure(segments: readonly Segment[], states: Set<number>): Set<number> {
  for (const state of states) {
    if (segments[state] === ANY_SEGMENTS) states.add(state + 1);
  }
  return states;
}
