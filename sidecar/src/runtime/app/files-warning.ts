import type { Clock } from "../../base/clock.ts";
import { pause } from "../../base/concurrency/scope.ts";
import type { Logger } from "../../base/logger.ts";

const CHECK_MS = 1000;

export interface FilesWarningDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly served: { filesWarning: string | undefined };
  /** Why earlier credentials, keys or an earlier CA are in use. */
  readonly warning: () => string | undefined;
}

/** Shows the warning in the status, and logs each change. Returns when `signal` aborts. */
export async function reportFilesWarning(
  { clock, logger, served, warning }: FilesWarningDeps,
  signal: AbortSignal,
): Promise<void> {
  while (await pause(clock, CHECK_MS, signal)) {
    const found = warning();
    if (found === served.filesWarning) continue;
    served.filesWarning = found;
    if (found === undefined)
      logger.info({}, "The files with credentials, keys and settings are valid again");
    else logger.warn({}, found);
  }
}
