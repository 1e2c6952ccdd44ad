import { hasCode, isKind, messageOf, messageWithHint } from "../../base/errors.ts";
import type { Position } from "../../log/format/entry.ts";
import type { LogWriter } from "../../log/log-types.ts";
import { whyIneligible } from "../ineligible.ts";
import { Backoff } from "../../base/concurrency/backoff.ts";
import { releaseFailed } from "../switchover/handover.ts";
import { notePrimary, type MemberContext, type Next } from "../member-context.ts";
import type { Candidacy } from "../election/election.ts";
import { isUnusable } from "../decisions.ts";
import { FailoverTimer } from "../status/failover-record.ts";
import { pollLog, afterPollError, afterStale, afterTrim, findEnd } from "../poll-log.ts";
import { haltFor } from "../failures/halt-reasons.ts";
import { withGrace } from "../../base/concurrency/deadline.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { lossBeforeClaim, quarantineLostTail } from "../standby/accept-loss.ts";
import { needsRelease } from "../standby/standby-duties.ts";
import { EpochWriter } from "../epoch-writer.ts";
import { confirmClaim } from "./confirm-claim.ts";
import { stopStandby } from "./standby.ts";
import { Term } from "../term.ts";
import type { LogTracker } from "../log-tracker.ts";

type Claimed =
  | { readonly writer: LogWriter; readonly claim: Position; readonly isAfterLoss: boolean }
  | { readonly next: Next };

/**
 * Reads the rest of the log, claims the next slot and opens the epoch. primary.ts continues from
 * there.
 */
export async function runPromoting(
  context: MemberContext,
  tracker: LogTracker,
  candidacy: Candidacy,
): Promise<Next> {
  const { deps, board, memory } = context;
  board.enter("Promoting", `${candidacy.reason}: claiming epoch ${tracker.epoch + 1}`);
  const timer = new FailoverTimer(deps.clock, candidacy);
  const { epoch: epochBefore } = tracker;
  const claimed = await claimNextSlot(context, tracker, timer);
  if ("next" in claimed) return claimed.next;
  const { writer, claim } = claimed;
  const from = memory.lastPrimary?.member;
  notePrimary(context, context.config.member, writer.epoch);
  deps.logger.info(
    { epoch: writer.epoch, slot: claim.slot, from },
    `Claimed epoch ${writer.epoch}`,
  );
  const term = new Term(context, writer, { claim, timer, from });
  term.fallback = memory.switchedOverBy;
  memory.switchedOverBy = undefined;
  board.enter("Promoting", `won epoch ${writer.epoch}`, { epoch: writer.epoch });
  try {
    // The standby has checked the earlier claims, and a usual failover has no time for a request.
    if (tracker.epoch !== epochBefore || claimed.isAfterLoss)
      await quarantineLostTail(context, [...tracker.image.claims, claim.slot], term.signal);
    await term.open(tracker);
  } catch (error) {
    const reason = messageOf(error);
    deps.logger.error(
      { err: error, epoch: writer.epoch },
      `Can't open epoch ${writer.epoch} after claiming it: ${reason}`,
    );
    memory.diskRejectsWrites = hasCode(error, "DiskFull") || hasCode(error, "FileSystemFailure");
    const after = afterOpening(context, tracker, error);
    const isHopeless =
      after.to === "Halted" || hasCode(error, "PromotionStalled") || isKind(error, "corrupt");
    const isRepeated = after.to === "Syncing" && memory.failures.has(after);
    const mustRelease = isHopeless || isRepeated || memory.diskRejectsWrites;
    if ((mustRelease || term.fallback !== undefined) && !term.signal.aborted)
      await releaseFailed(context, term, memory.failedTerms.add(reason));
    term.abort(reason);
    return { to: "Fencing", reason, after };
  }
  return { to: "Primary", term };
}

function afterOpening(context: MemberContext, tracker: LogTracker, error: unknown): Next {
  if (isUnusable(error)) {
    return { to: "Halted", halt: haltFor(error, "LocalUnusable", context.deps.clock.wallMs()) };
  }
  const next = afterPollError(context, tracker, error);
  if (next?.to === "Halted") return next;
  // No halt if it repeats: the epoch is then released, and a later repair may still succeed.
  const { minMs } = context.config.retry;
  return { to: "Syncing", reason: messageOf(error), cause: error, pauseMs: minMs };
}

/**
 * Retries until the claim is won, another member shows that it is alive, or the disk must be
 * compared again.
 */
async function claimNextSlot(
  context: MemberContext,
  tracker: LogTracker,
  timer: FailoverTimer,
): Promise<Claimed> {
  const { deps, config, stop } = context;
  const backoff = new Backoff(config.retry, deps.random);
  for (;;) {
    if (stop.aborted) return { next: await stopStandby(context, tracker) };
    try {
      const found = await readToEnd(context, tracker);
      if (tracker.stale) return { next: afterStale(tracker) };
      timer.drained();
      if (whyIneligible(context, tracker) !== undefined) {
        return { next: { to: "Standby", tracker, reason: "its master can't be started now" } };
      }
      if (needsRelease(context, tracker))
        return { next: { to: "Standby", tracker, reason: "the log names tails" } };
      const nowMs = deps.clock.monotonicMs();
      deps.election.wantToLead(nowMs);
      if (deps.election.candidacy(nowMs) === undefined) {
        const reason = found ? "another member is alive" : "the lease is no longer available";
        return { next: { to: "Standby", tracker, reason } };
      }
      const claimed = await tryClaim(context, tracker, timer);
      if (claimed !== undefined) return claimed;
      deps.logger.info(
        { slot: tracker.end.slot + 1 },
        "Lost the claim, because another member took the slot",
      );
    } catch (error) {
      if (stop.aborted) {
        deps.logger.warn(
          { err: error },
          `Stopping during a claim whose outcome is unknown: ${messageOf(error)}`,
        );
        continue;
      }
      const next = afterPollError(context, tracker, error);
      if (next !== undefined) return { next };
      await pause(deps.clock, backoff.nextMs(), stop);
    }
  }
}

/**
 * A claim may succeed although its caller was told to stop. So this member still waits a while for
 * the outcome, and releases an epoch that it has won.
 */
async function tryClaim(
  context: MemberContext,
  tracker: LogTracker,
  timer: FailoverTimer,
): Promise<Claimed | undefined> {
  const { deps, config, status, stop, forceStop } = context;
  const { clock } = deps;
  const acceptedLoss = lossBeforeClaim(context, tracker);
  const onError = (error: Error): void => {
    status.lastError = `The claim of slot ${tracker.end.slot + 1} is not durable yet: ${messageWithHint(error)}`;
  };
  const graceMs = Math.min(config.leaseMs / 3, config.stop.shipTimeoutMs);
  return await withGrace({ clock, signal: forceStop, stop, graceMs }, async (signal) => {
    // A store that lost its newest entries looks like the end of the log to a member that had read
    // them, and to one that had not. A claim behind or in the gap would make a second primary.
    if ((await findEnd(context, tracker, signal)) === "trimmed")
      return { next: afterTrim(tracker) };
    deps.election.wantToLead(clock.monotonicMs());
    const { namespace } = deps.election;
    const leaseRenewedWallMs = (): number | undefined => deps.election.leaseRenewedWallMs;
    const options = { acceptedLoss, namespace, leaseRenewedWallMs, onError };
    const result = await context.replication.claim(tracker.end, tracker.epoch + 1, signal, options);
    status.lastError = undefined;
    timer.claimTried();
    if (result.outcome === "lost") return undefined;
    const { writer } = result;
    const claim = writer.position;
    const next = await confirmClaim(context, tracker.end, writer, signal);
    if (next !== undefined) return { next };
    if (!stop.aborted) return { writer, claim, isAfterLoss: acceptedLoss !== undefined };
    await releaseClaim(context, tracker, writer, signal);
    return { next: await stopStandby(context, tracker) };
  });
}

/**
 * Releases an epoch that was claimed just before a stop, so that the others need not wait for a
 * lease. If this disk holds writes that the log lacks, the epoch is kept: the next start ships
 * them, unless another member claims first.
 */
async function releaseClaim(
  context: MemberContext,
  tracker: LogTracker,
  writer: LogWriter,
  signal: AbortSignal,
): Promise<void> {
  const { config, deps } = context;
  const { epoch } = writer;
  if (tracker.reconciled === "Ahead" || tracker.reconciled === "Adoptable") {
    deps.logger.info(
      { epoch },
      "Stopping without a release, because this disk holds writes that the log lacks",
    );
    return;
  }
  try {
    await new EpochWriter(writer, () => undefined).release(
      "",
      config.switchover.reservedMs,
      signal,
    );
    deps.logger.info({ epoch }, `Stopping right after a claim, released epoch ${epoch}`);
  } catch (error) {
    deps.logger.warn(
      { err: error, epoch },
      `Can't release epoch ${epoch}, another member takes over after a lease: ${messageOf(error)}`,
    );
  }
}

/** True if there were new entries. */
async function readToEnd(context: MemberContext, tracker: LogTracker): Promise<boolean> {
  let found = false;
  for (;;) {
    const entries = await pollLog(context, tracker);
    if (entries.length === 0 || tracker.stale) return found;
    found = true;
  }
}
