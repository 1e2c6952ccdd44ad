import { probeLock } from "../../base/system/instance-lock.ts";
import type { Logger } from "../../base/logger.ts";
import { StateStore } from "../../replica/disk/local-state.ts";
import type { ReplicaDeps } from "../../replica/disk/replica-deps.ts";
import { verifyDirectory } from "../../replica/verify/verify-directory.ts";
import type { VerifyReport } from "../../replica/verify/verify-bucket.ts";
import { lockDirectory } from "./lock-directory.ts";
import type { History } from "./open-history.ts";
import type { System } from "./system.ts";

/**
 * Compares the data directory with the log, and returns a report. If the directory's member is
 * stopped, it locks the directory for that time.
 */
export async function verifyLocal(
  history: History,
  replica: ReplicaDeps,
  system: System,
  logger: Logger,
  signal: AbortSignal,
): Promise<VerifyReport> {
  // A directory where no member has run is not locked. Locking creates a folder, and if root
  // created it, the member could not use it.
  const hasRun = (await replica.fs.stat(replica.folders.alive)) !== undefined;
  const deps = {
    replica,
    snapshots: history.snapshots,
    store: new StateStore(system.fs, replica.folders),
    isRunning: hasRun && (await probeLock(replica.folders.alive)),
  };
  if (!hasRun || deps.isRunning) return await verifyDirectory(deps, signal);

  const { folders } = replica;
  const lock = await lockDirectory({ system, logger, folders, waitsForOthers: false }, signal);
  try {
    return await verifyDirectory(deps, signal);
  } finally {
    await lock.release();
  }
}
