import { rethrowFailedAssertion } from "../../base/assert.ts";
import { codeOf } from "../../base/errors.ts";
import { EMPTY_FILE_SET } from "../../log/format/file-set.ts";
import { Backoff } from "../../base/concurrency/backoff.ts";
import type { MemberContext } from "../member-context.ts";
import { Standby } from "../standby/standby-state.ts";
import { stopped, type Next } from "./next-role.ts";
import { afterSyncError, isLocalFault } from "../rules/decisions.ts";
import { haltFor } from "../rules/halt-reasons.ts";
import { pause, untilAborted } from "../../base/concurrency/scope.ts";
import { FollowingTracker, AheadTracker, type LogTracker } from "../log-tracker.ts";

/**
 * Runs the role Syncing after `pauseMs`: kills a leftover master, connects to the bucket, compares
 * the disk with the log, and repairs it. Returns the state Standby. It retries until then, unless
 * the member is told to stop, must halt, or can't connect with its configuration.
 */
export async function runSyncing(
  context: MemberContext,
  reason: string,
  pauseMs: number,
): Promise<Next> {
  const { deps, board, config, stop, memory, status, tailUploader } = context;
  board.enter("Syncing", reason);
  // The position from before the term no longer applies.
  memory.standby = undefined;
  const backoff = new Backoff(config.retry, deps.random);
  await pause(deps.clock, pauseMs, stop);

  for (;;) {
    if (stop.aborted) return stopped(status);
    let isConnecting = false;
    try {
      // Kill the master first, which needs no bucket. Another member may lead by now, and the
      // master's files may be replaced below.
      await deps.master.kill(config.killWithinMs);

      isConnecting = true;
      memory.replication ??= await deps.connect(stop);
      isConnecting = false;

      const { tracker, how } = await reconcileDisk(context);
      // These problems were kept until now, because they explain why the member was no standby.
      deps.problems.clear("Sync", "Follow", "Master");
      const { slot } = tracker.fileSet.position;
      const where = slot < 0 ? "before the first entry" : `at slot ${slot}`;
      const hasRebooted = memory.hasSynced !== true && memory.replication.hasRebooted;
      memory.hasSynced = true;
      return {
        to: "Standby",
        standby: new Standby(context, tracker, hasRebooted),
        reason: `the disk is ${how} ${where}`,
      };
    } catch (error) {
      rethrowFailedAssertion(error);
      if (stop.aborted) return stopped(status);
      const decided = afterSyncError(error);
      // This member has claimed nothing, so a master that can't be killed is no reason to halt:
      // retry and log it.
      if (decided.action === "Halt" && decided.reason !== "MasterWillNotDie") {
        return { to: "Halted", halt: haltFor(error, decided.reason, deps.clock.wallMs()) };
      }
      if (isConnecting && !mayConnectAgain(context, error)) return { to: "Failed", error };

      const what = isConnecting ? "connect to the bucket" : "reconcile the disk with the log";
      deps.problems.set("Sync", error, `Can't ${what}, retrying`);
      if (memory.replication !== undefined && isLocalFault(error)) tailUploader.start();
      await pause(deps.clock, backoff.nextMs(), stop);
    }
  }
}

/**
 * Returns whether the member should keep running and connect again after `error`. A successor on
 * which the primary depends outlasts every error of the bucket, such as denied access, because its
 * exit would stop the service.
 */
function mayConnectAgain(context: MemberContext, error: unknown): boolean {
  if (context.deps.isRetryable(error)) return true;
  return codeOf(error).startsWith("Bucket") && context.link.holdsBacklog;
}

/**
 * Compares the disk with the log and repairs it, which may move data to quarantine. Returns the
 * tracker with which the standby follows the log, and in `how` the disk's condition for the
 * status.
 */
async function reconcileDisk(
  context: MemberContext,
): Promise<{ readonly tracker: LogTracker; readonly how: string }> {
  const { deps, replication, stop } = context;
  const { logger } = deps;
  const reconciled = await untilAborted(replication.reconcile(stop), stop);
  switch (reconciled.state) {
    case "Empty":
      return {
        tracker: new FollowingTracker("Empty", await replication.makeFollower(EMPTY_FILE_SET)),
        how: "empty",
      };
    case "Following":
      if (reconciled.quarantine !== undefined) {
        const { directory, databases } = reconciled.quarantine;
        logger.warn(
          { directory, databases },
          `Moved data that is not in the log to quarantine: ${directory}`,
        );
        deps.hooks?.quarantined?.(directory);
      }
      logger.info(
        {
          how: reconciled.how,
          slot: reconciled.fileSet.position.slot,
          epoch: reconciled.fileSet.epoch,
        },
        `The disk equals the log at slot ${reconciled.fileSet.position.slot}`,
      );
      return {
        tracker: new FollowingTracker(
          "Following",
          await replication.makeFollower(reconciled.fileSet),
        ),
        how: reconciled.how === "Followed" ? "in line with the log" : reconciled.how.toLowerCase(),
      };
    case "Adoptable":
    case "Ahead":
      break;
  }

  const { state, fileSet } = reconciled;
  const mayBeClone = state === "Ahead" && reconciled.mayBeClone;
  const { reader, prepareAhead } = replication;
  return {
    tracker: new AheadTracker(state, fileSet, reader, prepareAhead, mayBeClone),
    how: state.toLowerCase(),
  };
}
