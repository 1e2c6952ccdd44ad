import { MetaMasterError } from "./errors.ts";

/**
 * The newest version of each format that outlives a process or travels between members. A change of
 * a format needs a new number here, and new samples. Each format has its own number, so that a
 * change of a local file doesn't make new backups unreadable for the previous release.
 */
export const FORMAT_VERSIONS = {
  cluster: 2,
  entry: 1,
  snapshot: 1,
  encryption: 1,
  state: 1,
  tail: 2,
  peer: 1,
  cursor: 1,
} as const;

/** The name of one of MetaMaster's versioned formats. */
export type Format = keyof typeof FORMAT_VERSIONS;

/**
 * Builds the error for data in a format version that only a later MetaMaster can read. `what` names
 * the object, such as its key or its path.
 */
export function formatTooNew(format: Format, version: number, what: string): MetaMasterError {
  const supported = FORMAT_VERSIONS[format];
  return new MetaMasterError(
    "FormatTooNew",
    `${what} has version ${version} of the ${format} format, and this MetaMaster supports versions up to ${supported}.`,
    { details: { object: what, format, version, supported } },
  );
}

/**
 * Rejects data in a format version that only a later MetaMaster can read. Throws `FormatTooNew`
 * (invalid). Call it after the checksum, because a flipped bit is damage, and before any other
 * field, because a later version may have changed them all.
 */
export function checkVersion(format: Format, version: number, what: string): void {
  if (version > FORMAT_VERSIONS[format]) throw formatTooNew(format, version, what);
}
