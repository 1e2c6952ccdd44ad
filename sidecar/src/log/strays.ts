import { hasCode, isKind, MetaMasterError } from "../base/errors.ts";
import type { ListedObject } from "../bucket/bucket.ts";

/** The most strays that one process reports, and the most that it remembers. */
const REPORTED_MAX = 100;
const REMEMBERED_MAX = 10_000;

/**
 * The error codes for an object that the store refuses to return, or that this process can't
 * decrypt.
 */
const LOCKED: ReadonlySet<string> = new Set([
  "BucketAccessDenied",
  "BucketEncryptionKeyMissing",
  "BucketRequestInvalid",
]);

/**
 * Whether the error means that an object is corrupt, is refused by the store, or needs a missing
 * encryption key. That may concern only this object, so others are still worth reading.
 */
export function isUnusableObject(error: unknown): error is MetaMasterError {
  return isKind(error, "corrupt") || (isKind(error, "invalid") && LOCKED.has(error.code));
}

/**
 * Whether the error says that an object is intact, and belongs to another cluster or under another
 * name. Any other object that can't be read may be one of ours.
 */
export function isMisplaced(error: unknown): boolean {
  return error instanceof MetaMasterError && error.details["isMisplaced"] === true;
}

/** What reading an object has shown: it is this cluster's, it is gone, or why it can't be used. */
export type Inspected = "ours" | "gone" | MetaMasterError;

/**
 * Keeps track of strays: objects below the prefix that are not part of this cluster's history. Each
 * is reported once, and is not read again while it stays the same.
 */
export class Strays {
  readonly #onStray: (key: string, why: string) => void;
  readonly #reported = new Map<string, string>();
  readonly #errors = new Map<string, MetaMasterError>();

  constructor(onStray: (key: string, why: string) => void = () => undefined) {
    this.#onStray = onStray;
  }

  /** Returns the keys of the reported strays, each with the reason why it is ignored. */
  get reported(): ReadonlyMap<string, string> {
    return this.#reported;
  }

  /**
   * Calls `read` to classify an object. Returns `ours` if the read succeeds, `gone` if it gives
   * undefined, or the error that makes the object unusable. A known stray is not read again.
   *
   * Throws transient errors. Also throws `FormatTooNew`, because only a later release can tell
   * whether such an object is a stray.
   */
  async inspect(object: ListedObject, read: () => Promise<unknown>): Promise<Inspected> {
    try {
      const knownError = this.#errors.get(versionOf(object));
      if (knownError !== undefined) return knownError;
      return (await read()) === undefined ? "gone" : "ours";
    } catch (error) {
      if (hasCode(error, "FormatTooNew")) throw error;
      if (isKind(error, "corrupt") || isKind(error, "invalid")) return error;
      throw error;
    }
  }

  /**
   * Remembers that an object is not part of this cluster's history, so that it is not read again,
   * and reports it. `error` is the result of `inspect`.
   */
  add(object: ListedObject, error: MetaMasterError): void {
    if (this.#errors.size < REMEMBERED_MAX) this.#errors.set(versionOf(object), error);
    const why = isMisplaced(error)
      ? error.message
      : `It can't be read (${error.code}), and the log does not lead to it.`;
    this.report(object.key, why);
  }

  /**
   * Records why an object in the bucket is ignored, and passes that to `onStray`, once per key and
   * for at most 100 keys. `why` is a whole sentence.
   */
  report(key: string, why: string): void {
    if (this.#reported.has(key) || this.#reported.size >= REPORTED_MAX) return;
    this.#reported.set(key, why);
    this.#onStray(key, why);
  }
}

/** Returns a cache key that changes when the object's size or modification time does. */
function versionOf({ key, size, modifiedMs }: ListedObject): string {
  return `${key} ${size} ${modifiedMs}`;
}
