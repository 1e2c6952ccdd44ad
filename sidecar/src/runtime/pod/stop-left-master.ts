import type { Clock } from "../../base/clock.ts";
import { retry } from "../../base/concurrency/retry.ts";
import { hasCode } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { Problems } from "../../base/problems.ts";
import type { Master } from "../../member/master.ts";

const KILL_MS = 10_000;
const PAUSE_MS = 1000;

interface LeftMasterDeps {
  readonly master: Pick<Master, "stop">;
  /** A process has a database open. */
  readonly isRunning: boolean;
  readonly graceMs: number;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly problems: Problems;
}

/**
 * Stops a master that an earlier run of the sidecar has left behind, and locks the databases. The
 * master's last writes are uploaded once this member is primary again.
 *
 * Tries at least once. After `MasterWillNotDie`, reports a problem and retries until `signal`
 * aborts, and then rejects with the signal's reason.
 */
export async function stopLeftMaster(
  { master, isRunning, graceMs, clock, logger, problems }: LeftMasterDeps,
  signal: AbortSignal,
): Promise<void> {
  const locked = "The databases are locked until this member is primary";
  logger.info({}, isRunning ? `${locked}, stopping the running master` : locked);

  const onRetry = (error: unknown): void => {
    if (!hasCode(error, "MasterWillNotDie")) throw error;
    problems.set("Sync", error, "Can't stop the running master, retrying");
  };
  const stop = (): Promise<unknown> => master.stop({ graceMs, killWithinMs: KILL_MS });
  try {
    // Try even if `signal` has aborted, because the master must not outlive this process.
    await stop();
  } catch (error) {
    signal.throwIfAborted();
    onRetry(error);
    await clock.sleep(PAUSE_MS, signal);
    await retry({ clock, signal, pauseMs: () => PAUSE_MS, onError: onRetry }, stop);
  }
  problems.clear("Sync");
}
