import type { Clock } from "../base/clock.ts";
import { pause } from "../base/concurrency/scope.ts";
import { hasCode, messageOf } from "../base/errors.ts";
import type { FileSystem } from "../base/file-system.ts";
import type { Logger } from "../base/logger.ts";
import type { Quarantines } from "../http/status-document.ts";

const CHECK_MS = 2000;

export interface QuarantineWatchDeps {
  readonly clock: Clock;
  readonly fs: FileSystem;
  readonly logger: Logger;
  readonly served: { quarantines: Quarantines | undefined };
}

/**
 * Shows in the status what the quarantine directory holds. It lists the directory, because earlier
 * runs have added to it, and a person removes from it. Returns when `signal` aborts.
 */
export async function watchQuarantines(
  directory: string,
  { clock, fs, logger, served }: QuarantineWatchDeps,
  signal: AbortSignal,
): Promise<void> {
  let hasFailed = false;
  do {
    try {
      const found = (await fs.list(directory)).filter(({ kind }) => kind === "directory");
      // Each name begins with its time.
      const newest = found.at(-1)?.name;
      served.quarantines =
        newest === undefined
          ? undefined
          : { count: found.length, newest: `${directory}/${newest}` };
      hasFailed = false;
    } catch (error) {
      if (hasCode(error, "FileNotFound")) served.quarantines = undefined;
      else if (!hasFailed)
        logger.warn({ err: error }, `Can't list the quarantines: ${messageOf(error)}`);
      hasFailed = !hasCode(error, "FileNotFound");
    }
  } while (await pause(clock, CHECK_MS, signal));
}
