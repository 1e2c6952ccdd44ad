import { Backoff } from "../../base/concurrency/backoff.ts";
import { sleepOrNotified } from "../../base/concurrency/notify.ts";
import { CANCELLED, pause, Scope } from "../../base/concurrency/scope.ts";
import { messageOf } from "../../base/errors.ts";
import type { Problems } from "../../base/problems.ts";
import type { MemberContext } from "../member-context.ts";
import { isDiskFailure, isLocalFault } from "../rules/decisions.ts";
import { standbyStep, wantsToLead, type StandbyStep } from "../rules/takeover.ts";
import { StandbyDuties } from "../standby/standby-duties.ts";
import type { Standby } from "../standby/standby-state.ts";
import { watchTakeover } from "../standby/takeover-problem.ts";
import { HandoverRequest } from "../switchover/cut-off-primary.ts";
import { afterPollError, afterStale, afterTrim, stopped, type Next } from "./next-role.ts";

/** The longest pause between two polls of the log after the primary's pings have stopped. */
const SILENT_POLL_MS = 250;

/**
 * Runs the role Standby: follows the log, and acts as successor if it is named. Returns the next
 * state once this member may claim, must compare its disk with the log again, halts or stops.
 */
export async function runStandby(
  context: MemberContext,
  standby: Standby,
  reason: string,
): Promise<Next> {
  const { board, memory, deps } = context;
  memory.standby = standby;
  // What the election has seen before a failed promotion no longer counts.
  standby.isInElection = false;
  board.enter("Standby", reason);

  const scope = new Scope();
  const problems = deps.problems.childUntil(scope.signal);
  const duties = new StandbyDuties(context, standby, problems);
  standby.successor = () => duties.status;
  watchTakeover(problems, deps.clock, () => standby.facts);

  try {
    const next = await follow(context, standby, duties, problems);
    if (next.to === "Promoting") context.link.disconnect();
    return next;
  } finally {
    scope.abort(CANCELLED);
    duties.end();
    standby.successor = undefined;
  }
}

/**
 * Runs the main loop of a standby, and returns the next state. Each pass applies new log entries,
 * saves the progress if that is due, and takes the next step in the election. Errors are retried
 * unless they require a resync or a halt.
 */
async function follow(
  context: MemberContext,
  standby: Standby,
  duties: StandbyDuties,
  problems: Problems,
): Promise<Next> {
  const { deps, config, disk, tailUploader, stop } = context;
  const { clock, election } = deps;
  const { tracker } = standby;
  const { headStart } = standby.outage;
  const backoff = new Backoff(config.retry, deps.random);
  const handoverRequest = new HandoverRequest(context);
  let savedMs = clock.monotonicMs();

  while (!stop.aborted) {
    const since = election.changed.count;
    try {
      // Refresh the problems now, because the time that a master may take to start counts from
      // here.
      problems.update();
      await standby.answers.reconsider();
      if (!standby.isInElection) await standby.join();

      if (duties.isTrimmed) return afterTrim(tracker.end);
      duties.beforePoll();
      const isAtEnd = !tracker.stale && !(await standby.poll());
      if (tracker.stale) return afterStale(tracker.end);
      await standby.roleAware.keepRunning(problems);

      const nowMs = clock.monotonicMs();
      if (nowMs - savedMs >= config.saveIntervalMs || disk.error !== undefined) {
        await tracker.save();
        disk.clearRecordedError();
        savedMs = nowMs;
      }

      await tailUploader.stop();
      await duties.afterPoll(isAtEnd);
      const step = nextStep(context, standby, duties, isAtEnd);
      if (step.action === "Release") await duties.release(step.as);
      if (step.action === "LeaveElection") await standby.leave();
      deps.problems.clear("Follow");
      backoff.reset();
      if (step.action === "Claim") {
        return { to: "Promoting", standby, candidacy: duties.withFailoverReason(step.candidacy) };
      }
      if (step.action !== "Wait") continue;

      if (standby.mayHoldLease && election.wantsHandover) await handoverRequest.send(stop);
      if (step.pollsAtOnce) continue;
      const delayMs = pollDelayMs(context, standby);
      headStart.markIdleUntil(clock.monotonicMs() + delayMs);
      await sleepOrNotified(clock, delayMs, { notify: election.changed, since }, stop);
      headStart.markDueSince(clock.monotonicMs());
    } catch (error) {
      if (stop.aborted) break;
      const next = await handleError(context, standby, error);
      if (next !== undefined) return next;
      await pause(clock, backoff.nextMs(), stop);
    }
  }
  return await stopStandby(context, standby);
}

/**
 * Returns how many milliseconds to wait before the next poll. The end of a head start shortens the
 * wait, because a takeover may be due then.
 */
function pollDelayMs({ deps }: MemberContext, standby: Standby): number {
  const maxMs = standby.outage.arePingsMissing ? SILENT_POLL_MS : Infinity;
  const usualMs = Math.min(maxMs, deps.election.pollDelayMs(deps.clock.monotonicMs()));
  // While the Lease is unreachable, the head start stands still, and the wait would stay short.
  const leftMs = standby.canTakeOver ? standby.outage.headStartLeftMs : 0;
  return Math.max(1, leftMs > 0 ? Math.min(usualMs, leftMs) : usualMs);
}

/**
 * Handles an error in the standby's main loop. Returns the next state, or undefined if the standby
 * should retry.
 */
async function handleError(
  { deps, disk, tailUploader }: MemberContext,
  standby: Standby,
  error: unknown,
): Promise<Next | undefined> {
  if (isLocalFault(error)) tailUploader.start();
  const next = afterPollError(deps, standby.tracker.end, error);
  if (next !== undefined) return next;

  disk.recordError(error);
  // Polls that still succeed would keep a Lease alive, which this member can't use.
  if (isDiskFailure(error) && standby.mayHoldLease) await standby.leave();
  return undefined;
}

/**
 * Decides what the standby does after a poll, such as to wait, release or claim. On the way it
 * tells the election if this member wants to lead, and closes the connection to a silent primary.
 */
function nextStep(
  context: MemberContext,
  standby: Standby,
  duties: StandbyDuties,
  isAtEnd: boolean,
): StandbyStep {
  const { clock, election } = context.deps;
  const { facts: candidate, mayHoldLease } = standby;
  const { tails, silence, mayBeLeading } = duties;
  const yields = standby.outage.updateHeadStart() || duties.yieldsToLongerTail;
  const facts = { candidate, isAtEnd, tails, silence, mayBeLeading, yields, mayHoldLease };
  if (wantsToLead(facts)) standby.wantToLead();
  const step = standbyStep(facts, election.candidacy(clock.monotonicMs()));
  if (step.action !== "HangUp") return step;
  context.link.hangUp();
  return nextStep(context, standby, duties, isAtEnd);
}

/**
 * Stops the master of a hot standby, and saves what was applied, so that the next start need not
 * apply it again. A failed save is only logged. Returns the state End.
 */
export async function stopStandby(context: MemberContext, { tracker }: Standby): Promise<Next> {
  const { deps, config, forceStop, status } = context;
  if (deps.master.running) {
    status.masterExit = await deps.master.stop({
      graceMs: config.stop.graceMs,
      killWithinMs: config.killWithinMs,
      forceStop,
    });
  }

  try {
    await tracker.save();
  } catch (error) {
    deps.logger.warn(
      { err: error },
      `Can't save what was applied, the next start applies it again: ${messageOf(error)}`,
    );
  }
  return stopped(status);
}
