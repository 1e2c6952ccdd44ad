import { isLocked } from "../../base/system/instance-lock.ts";
import type { Logger } from "../../base/logger.ts";
import { StateStore } from "../../replica/disk/local-state.ts";
import type { ReplicaDeps } from "../../replica/disk/replica-deps.ts";
import { verifyDirectory } from "../../replica/verify/verify-directory.ts";
import type { VerifyReport } from "../../replica/verify/verify-bucket.ts";
import { lockDirectory } from "./lock-directory.ts";
import type { History } from "./open-history.ts";
import type { System } from "./system.ts";

/** Compares the data directory with the log. */
export async function verifyLocal(
  history: History,
  replica: ReplicaDeps,
  system: System,
  logger: Logger,
  signal: AbortSignal,
): Promise<VerifyReport> {
  // A folder that root creates here would lock the member out.
  const hasRun = (await replica.fs.stat(replica.folders.alive)) !== undefined;
  const deps = {
    replica,
    snapshots: history.snapshots,
    store: new StateStore(system.fs, replica.folders),
    isRunning: hasRun && (await isLocked(replica.folders.alive)),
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
