import { readUnlessDamaged } from "../../log/log-positions.ts";
import { messageOf } from "../../base/errors.ts";
import type { ReadEntry } from "../../log/format/entry.ts";
import { compareSettings } from "../compare-settings.ts";
import { becameIneligible } from "../ineligible.ts";
import { Backoff } from "../../base/concurrency/backoff.ts";
import {
  leaveElection,
  noteEntry,
  stopped,
  type MemberContext,
  type Next,
} from "../member-context.ts";
import { isOwnEpoch } from "../decisions.ts";
import { pollLog, afterPollError, afterStale, afterTrim, observeIdentity } from "../poll-log.ts";
import { RoleAwareRunner } from "../role-aware.ts";
import { HandoverRequest } from "../switchover/cut-off-primary.ts";
import { answerHandover } from "../switchover/switchover-answers.ts";
import { sleepOrNotified } from "../../base/concurrency/notify.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { needsRelease, StandbyDuties } from "../standby/standby-duties.ts";
import type { LogTracker } from "../log-tracker.ts";

/** How often the log is polled until the bucket conformance check has passed. */
const CONFORMANCE_POLL_MS = 500;

/** Follows the log until this member may claim, must compare its disk again, or has to stop. */
export async function runStandby(
  context: MemberContext,
  tracker: LogTracker,
  reason: string,
): Promise<Next> {
  const { board, memory, status } = context;
  board.enter("Standby", reason);
  memory.tracker = tracker;
  const duties = new StandbyDuties(context, tracker);
  status.successor = () => duties.status;
  try {
    return await follow(context, tracker, duties);
  } finally {
    await duties.end();
    status.successor = undefined;
  }
}

async function follow(
  context: MemberContext,
  tracker: LogTracker,
  duties: StandbyDuties,
): Promise<Next> {
  const { deps, config, stop, status } = context;
  const { clock, election } = deps;
  const backoff = new Backoff(config.retry, deps.random);
  const roleAware = new RoleAwareRunner(context);
  const handoverRequest = new HandoverRequest(context);
  const handovers: ReadEntry[] = [];
  let hasJoined = false;
  // An earlier promotion may have left it.
  let mayHoldLease = true;
  let hasReleasedTails = false;
  let savedMs = clock.monotonicMs();
  const { changed } = election;
  while (!stop.aborted) {
    const since = changed.count;
    try {
      if (await becameIneligible(context, tracker)) hasJoined = false;
      if (!hasJoined) {
        status.canTakeOver = false;
        await startElection(context, tracker, handovers);
      }
      hasJoined = true;
      const canTakeOver = isCandidate(context) && election.ineligibleReason === undefined;
      status.canTakeOver = canTakeOver;
      if (duties.isTrimmed) return afterTrim(tracker);
      if (tracker.stale) return afterStale(tracker);
      const entries = await pollLog(context, tracker);
      if (tracker.stale) return afterStale(tracker);
      await roleAware.keepRunning(tracker);
      const nowMs = clock.monotonicMs();
      if (nowMs - savedMs >= config.saveIntervalMs) {
        await tracker.save();
        savedMs = nowMs;
      }
      // Before `wantToLead`, which may take the Lease and so block other members.
      await checkDiskWritable(context);
      if (await duties.afterPoll(canTakeOver, entries.length === 0)) continue;
      const hasTails = needsRelease(context, tracker);
      if (hasTails ? duties.mayRelease : isCandidate(context)) {
        mayHoldLease = true;
        election.wantToLead(nowMs);
        const candidacy = election.candidacy(nowMs);
        if (candidacy !== undefined && !hasTails)
          return { to: "Promoting", tracker, candidacy: duties.explain(candidacy) };
        if (candidacy !== undefined) {
          await duties.releaseTails();
          hasReleasedTails = true;
          continue;
        }
        if (election.wantsHandover) await handoverRequest.send();
      } else if (mayHoldLease && (hasTails || hasReleasedTails)) {
        // The Lease would keep the members that can take over from doing it.
        mayHoldLease = hasReleasedTails = hasJoined = false;
        await leaveElection(context);
        continue;
      }
      backoff.reset();
      // There may be more entries to read.
      if (entries.length > 0) continue;
      const delayMs = Math.max(1, election.pollDelayMs(clock.monotonicMs()));
      await sleepOrNotified(clock, delayMs, { notify: changed, since }, stop);
    } catch (error) {
      if (stop.aborted) break;
      const next = afterPollError(context, tracker, error);
      if (next !== undefined) return next;
      await pause(clock, backoff.nextMs(), stop);
    }
  }
  return await stopStandby(context, tracker);
}

/**
 * Follows the log until the bucket conformance check has passed, then joins the election.
 * `handovers`: handovers to answer then; they survive a failed poll. Entries from before tell
 * nothing about which members are alive now, except the last one.
 */
async function startElection(
  context: MemberContext,
  tracker: LogTracker,
  handovers: ReadEntry[],
): Promise<void> {
  const { deps, identity, memory, stop } = context;
  await deps.election.locate(stop);
  let last = (await readToEnd(context, tracker)).at(-1);
  identity.arm(tracker.end.slot);
  while (
    !tracker.stale &&
    !(await context.replication.conformance.within(CONFORMANCE_POLL_MS, stop))
  ) {
    const entries = await readToEnd(context, tracker);
    last = entries.at(-1) ?? last;
    handovers.push(...entries.filter(({ header }) => header.kind === "handover"));
  }
  if (tracker.stale) return;
  const { slot } = tracker.end;
  last ??= await readIntact(context, slot);
  const claim = last ? undefined : await readIntact(context, tracker.image.claims.at(-1) ?? -1);
  if (last !== undefined) noteEntry(context, last);
  if (last !== undefined) compareSettings(context, last);
  deps.election.startStandby({
    slot,
    last,
    claim,
    ownEpoch: isOwnEpoch(tracker.reconciled, memory.steppedDown),
    mayBeClone: tracker.mayBeClone,
    atMs: deps.clock.monotonicMs(),
  });
  // Only now the election knows whether this member may take over from that primary. The last entry
  // may be a handover that came while it was syncing.
  await answerHandover(context, tracker, last === undefined ? handovers : [...handovers, last]);
  handovers.length = 0;
}

async function readIntact(
  { replication, stop }: MemberContext,
  slot: number,
): Promise<ReadEntry | undefined> {
  const entry = slot < 0 ? undefined : await readUnlessDamaged(replication.reader, slot, stop);
  return entry === "damaged" ? undefined : entry;
}

/** Returns only the last batch: a long log would not fit into memory. */
async function readToEnd(
  context: MemberContext,
  tracker: LogTracker,
): Promise<readonly ReadEntry[]> {
  let read: readonly ReadEntry[] = [];
  for (;;) {
    const entries = await tracker.poll(context.stop);
    for (const entry of entries) {
      observeIdentity(context, entry);
      noteEntry(context, entry);
    }
    if (entries.length === 0 || tracker.stale) return read;
    read = entries;
  }
}

/**
 * A claim that can't be opened blocks all other members for a lease. So after one, the disk must
 * accept a write before the next.
 */
async function checkDiskWritable({ deps, memory, status }: MemberContext): Promise<void> {
  if (!memory.diskRejectsWrites) return;
  await deps.records.writeFailovers(status.failovers);
  memory.diskRejectsWrites = false;
}

function isCandidate({ memory, deps }: MemberContext): boolean {
  if (memory.ineligible !== undefined) return false;
  if (memory.undos.waiting !== undefined) return true;
  return memory.failedTerms.pauseMs(deps.clock.monotonicMs()) <= 0;
}

/** Saves what was applied, so that the next start need not apply it again. */
export async function stopStandby(context: MemberContext, tracker: LogTracker): Promise<Next> {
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
  return stopped(context);
}
