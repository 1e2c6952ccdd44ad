import { MetaMasterError } from "../base/errors.ts";

/** The longest key that S3 and GCS allow, including the prefix. */
const maxKeyLength = 1024;
/**
 * The longest text between two slashes of a key. Linux file names have at most 255 bytes, and some
 * stores append to them (fake-gcs-server appends 20).
 */
const maxSegmentLength = 220;

/**
 * The characters of a key's segment. The rule for the first one excludes `.`, `..`, `.nfs1234` and
 * `-option`. `~` is reserved for a bucket implementation's own files. `%`, `\`, `:` and others are
 * excluded because they have a meaning in URLs, shells or other systems.
 */
const segmentPattern = /^[A-Za-z0-9_][A-Za-z0-9!_.*'()=+,@-]*$/;

/** Returns whether the text is allowed between two slashes of an object's key. */
export function isKeySegment(segment: string): boolean {
  return segment.length <= maxSegmentLength && segmentPattern.test(segment);
}

/** Builds a `BucketKeyInvalid` error, with a hint that lists the allowed characters. */
function badKey(what: string, key: string, why: string): MetaMasterError {
  return new MetaMasterError(
    "BucketKeyInvalid",
    `The ${what} ${JSON.stringify(key)} is invalid: ${why}.`,
    {
      hint: "Use letters, digits and !_.*'()=+,@- in segments of at most 220 characters, separated by single slashes.",
      details: { key },
    },
  );
}

/** Throws `BucketKeyInvalid` (invalid) unless every store can hold `key`. */
export function checkKey(key: string): void {
  if (key.length === 0 || key.length > maxKeyLength) {
    throw badKey(
      "key",
      key.slice(0, 80),
      `it has ${key.length} characters, and 1 to ${maxKeyLength} are allowed`,
    );
  }
  for (const segment of key.split("/")) {
    if (!isKeySegment(segment)) {
      throw badKey("key", key, `the segment ${JSON.stringify(segment)} is not allowed`);
    }
  }
}

/**
 * Validates the prefix of a listing, which is "" or the beginning of a key. It may end anywhere.
 * Throws `BucketKeyInvalid`.
 */
export function checkKeyPrefix(prefix: string): void {
  if (prefix === "") return;
  checkKey(prefix.endsWith("/") ? prefix.slice(0, -1) : prefix);
}

/**
 * Returns a bucket's prefix in the form to which keys are appended: "" or a folder with one slash
 * at its end. Both `/a/b` and `a/b/` become `a/b/`. Throws `BucketKeyInvalid`.
 */
export function normalizePrefix(prefix: string): string {
  const trimmed = prefix.replace(/^\/+/, "").replace(/\/+$/, "");
  if (trimmed === "") return "";
  checkKey(trimmed);
  return `${trimmed}/`;
}

/**
 * Builds an object's key in the store: checks `key`, and adds the prefix. Throws
 * `BucketKeyInvalid`.
 */
export function fullKey(normalizedPrefix: string, key: string): string {
  checkKey(key);
  const full = normalizedPrefix + key;
  if (full.length > maxKeyLength) {
    throw badKey(
      "key",
      key,
      `with the prefix it has ${full.length} characters, and ${maxKeyLength} are allowed`,
    );
  }
  return full;
}
