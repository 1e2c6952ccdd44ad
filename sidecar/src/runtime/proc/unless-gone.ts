import { errnoOf } from "../../base/system/node-file-errors.ts";

/**
 * The errors that mean that we lack descriptors or memory. They say nothing about the process that
 * is being inspected.
 */
const SHORTAGES: ReadonlySet<string | undefined> = new Set(["EMFILE", "ENFILE", "ENOMEM"]);

/**
 * Runs a read of /proc and returns its result. Returns undefined if it fails, usually because the
 * process has exited, has closed the file, or is hidden from this user.
 *
 * Throws only if we are out of descriptors or memory. Other errors concern one process or one of
 * its files, and must not keep a caller from finding and killing the rest. A hidden master still
 * shows in /proc/locks.
 */
export function unlessGone<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    return ignoreGone(error);
  }
}

/**
 * Swallows the error of a read of /proc, but rethrows it if we are out of descriptors or memory.
 * This is `unlessGone` for the `catch` of a promise.
 */
export function ignoreGone(error: unknown): undefined {
  if (SHORTAGES.has(errnoOf(error))) throw error;
  return undefined;
}
