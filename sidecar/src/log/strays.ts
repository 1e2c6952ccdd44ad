import { hasCode, isKind, MetaMasterError } from "../base/errors.ts";
import type { ListedObject } from "../bucket/bucket.ts";

/** The most strays that one process reports, and the most that it remembers. */
const REPORTED_MAX = 100;
const REMEMBERED_MAX = 10_000;

/** The store has the object, but refuses to return it, or this process lacks its key. */
const LOCKED: ReadonlySet<string> = new Set([
  "BucketAccessDenied",
  "BucketEncryptionKeyMissing",
  "BucketRequestInvalid",
]);

/** Whether an error may concern only one object, so that others are worth reading. */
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

/** What reading an object has shown. An error: it can't be used. */
export type Inspected = "ours" | "gone" | MetaMasterError;

/**
 * Keeps track of the objects below the prefix that are not part of this cluster's history
 * (docs/decisions/0027). Each is reported once, and is not read again while it stays the same.
 */
export class Strays {
  readonly #onStray: (key: string, why: string) => void;
  readonly #reported = new Map<string, string>();
  readonly #errors = new Map<string, MetaMasterError>();

  constructor(onStray: (key: string, why: string) => void = () => undefined) {
    this.#onStray = onStray;
  }

  /** The reasons, by key. */
  get reported(): ReadonlyMap<string, string> {
    return this.#reported;
  }

  /**
   * `read` resolves with undefined if the object is gone. Throws transient errors, and
   * `FormatTooNew`: only a later release can tell whether such an object is a stray.
   */
  async inspect(object: ListedObject, read: () => Promise<unknown>): Promise<Inspected> {
    try {
      return (
        this.#errors.get(versionOf(object)) ?? ((await read()) === undefined ? "gone" : "ours")
      );
    } catch (error) {
      if (hasCode(error, "FormatTooNew")) throw error;
      if (isKind(error, "corrupt") || isKind(error, "invalid")) return error;
      throw error;
    }
  }

  /** `error`: from `inspect`. */
  add(object: ListedObject, error: MetaMasterError): void {
    if (this.#errors.size < REMEMBERED_MAX) this.#errors.set(versionOf(object), error);
    const why = isMisplaced(error)
      ? error.message
      : `It can't be read (${error.code}), and the log does not lead to it.`;
    this.report(object.key, why);
  }

  /** `why`: a sentence. */
  report(key: string, why: string): void {
    if (this.#reported.has(key) || this.#reported.size >= REPORTED_MAX) return;
    this.#reported.set(key, why);
    this.#onStray(key, why);
  }
}

function versionOf({ key, size, modifiedMs }: ListedObject): string {
  return `${key} ${size} ${modifiedMs}`;
}
