import { REPLICATED_PATH_BYTES_MAX } from "./entry.ts";

/** Says what is wrong with a path of a file set, or returns undefined if it is valid. */
export function replicatedPathFault(path: string): string | undefined {
  if (Buffer.byteLength(path) > REPLICATED_PATH_BYTES_MAX) {
    return `is longer than ${REPLICATED_PATH_BYTES_MAX} bytes`;
  }

  // A fast path for tables, because a takeover checks each of their paths several times.
  if (/^[\w%:-]+\/\d+\.sst$/.test(path)) return undefined;

  const segments = path.split("/");
  if (segments.length < 2) return "does not name a file in a database";
  // The directory of a database.
  if (segments.length === 2 && segments[1] === "") segments.pop();
  if (segments.some((segment) => segment === "" || segment === "." || segment === "..")) {
    return "has an empty, '.' or '..' segment";
  }
  if (segments.includes(".metamaster")) return "points into .metamaster";
  for (const character of path) {
    if (character < " " || character === "\u007f") return "has a control character";
  }
  return undefined;
}
