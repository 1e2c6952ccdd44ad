import { errnoOf } from "../../base/system/node-file-errors.ts";

/** This process lacks descriptors or memory, which says nothing about the one that it reads. */
const SHORTAGES: ReadonlySet<string | undefined> = new Set(["EMFILE", "ENFILE", "ENOMEM"]);

/**
 * Undefined if the process has ended, has closed the file, or is hidden from this user. Throws if
 * this process can't read at all. Other errors concern one process or one of its files, and must
 * not keep a caller from finding and killing the rest. A hidden master still shows in /proc/locks.
 */
export function unlessGone<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    return ignoreGone(error);
  }
}

/** Like `unlessGone`, for the `catch` of a promise. */
export function ignoreGone(error: unknown): undefined {
  if (SHORTAGES.has(errnoOf(error))) throw error;
  return undefined;
}
