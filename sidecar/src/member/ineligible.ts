import { messageWithHint, MetaMasterError } from "../base/errors.ts";
import { leaveElection, type MemberContext } from "./member-context.ts";
import { isEligible, isOwnEpoch } from "./decisions.ts";
import type { LogTracker } from "./log-tracker.ts";

/** In a pod, the master's container and the watchdog start within this time after the sidecar. */
const STARTING_MS_MAX = 15_000;

/**
 * Why this standby may not claim: it has no databases to start the cluster with, or its master
 * can't be started, so that it would only block the others. Writes of its own last epoch are an
 * exception, because shipping them needs no master, and they would go to quarantine if another
 * member claimed.
 */
export function whyIneligible(
  { config, deps, memory }: MemberContext,
  { reconciled, image }: LogTracker,
): Error | undefined {
  const { isFounder, reader } = memory.replication ?? {};
  const ofOthers = reader?.cluster.hasFounder === true ? undefined : config.bootstrap;
  const bootstrap = isFounder === true ? "New" : ofOthers;
  if (isOwnEpoch(reconciled, memory.steppedDown)) return undefined;
  // An undo needs no master either.
  if (memory.undos.waiting !== undefined && image.files.size > 0) return undefined;
  return isEligible({ reconciled, bootstrap, imageFiles: image.files.size })
    ? deps.master.ineligibleReason
    : adoptionPending();
}

function adoptionPending(): MetaMasterError {
  return new MetaMasterError(
    "AdoptionPending",
    "This cluster starts with the data of another member, which is not in the bucket yet.",
  );
}

export function ineligibleText(error: Error): string {
  return `This member can't become primary: ${messageWithHint(error)}`;
}

/**
 * True when the member has just become ineligible. Then it gives back a lease that it may have won,
 * and the caller joins the election again to notice when the master can start.
 */
export async function becameIneligible(
  context: MemberContext,
  tracker: LogTracker,
): Promise<boolean> {
  const { memory, deps } = context;
  const { clock, logger } = deps;
  const before = memory.ineligible;
  const reason = whyIneligible(context, tracker);
  if (reason === undefined) {
    memory.ineligible = undefined;
    if (before?.isError === true) logger.info({}, "This member can become primary again");
    return false;
  }
  const nowMs = clock.monotonicMs();
  const { sinceMs } = before ?? { sinceMs: nowMs };
  const isError = nowMs - sinceMs >= STARTING_MS_MAX;
  memory.ineligible = { reason, sinceMs, isError };
  if (isError && before?.isError === false) logger.warn({ err: reason }, ineligibleText(reason));
  if (before !== undefined) return false;
  await leaveElection(context);
  return true;
}
