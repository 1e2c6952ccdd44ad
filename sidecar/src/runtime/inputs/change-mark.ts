// A member that has replaced its pod for new start inputs may try its master at once, because the
// change may be the correction of a mistake. An empty file on the data volume tells the new pod so.
import { rmSync, writeFileSync } from "node:fs";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";

/** Creates the mark. Only logs a failure, after which the new pod backs off as usual. */
export function writeChangeMark(path: string, logger: Logger): void {
  try {
    writeFileSync(path, "");
  } catch (error) {
    logger.debug({ err: error }, `Can't create ${path}: ${messageOf(error)}`);
  }
}

/** Removes the mark, and returns whether that has succeeded, which means that there was one. */
export function takeChangeMark(path: string): boolean {
  try {
    rmSync(path);
    return true;
  } catch {
    return false;
  }
}
