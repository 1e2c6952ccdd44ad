import { codeOf, hasCode, isKind, messageOf } from "../../base/errors.ts";
import type { Position } from "../../log/format/entry.ts";
import type { LogWriter } from "../../log/log-types.ts";
import { Backoff } from "../../base/concurrency/backoff.ts";
import { releaseFailed } from "../switchover/handover.ts";
import type { MemberContext } from "../member-context.ts";
import type { Candidacy } from "../election/election.ts";
import { isDiskFailure, isUnusable } from "../rules/decisions.ts";
import { whyNotClaim } from "../rules/takeover.ts";
import { FailoverTimer } from "../status/failover-record.ts";
import type { Standby } from "../standby/standby-state.ts";
import { afterPollError, afterStale, afterTrim, type Next } from "./next-role.ts";

import { haltFor } from "../failures/halt-reasons.ts";
import { withGrace } from "../../base/concurrency/deadline.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { lossBeforeClaim, quarantineLostTail } from "../standby/accept-loss.ts";
import { BusyLog } from "../standby/busy-log.ts";
import { EpochWriter } from "../term/epoch-writer.ts";
import { confirmClaim } from "./confirm-claim.ts";
import { stopStandby } from "./standby.ts";
import { Term } from "../term/term.ts";
import type { LogTracker } from "../standby/log-tracker.ts";

type Claimed =
  | { readonly writer: LogWriter; readonly claim: Position; readonly isAfterLoss: boolean }
  | { readonly next: Next };

/**
 * Reads the rest of the log, claims the next slot and opens the epoch. primary.ts continues from
 * there.
 */
export async function runPromoting(
  context: MemberContext,
  standby: Standby,
  candidacy: Candidacy,
): Promise<Next> {
  const { deps, board, memory, terms } = context;
  const { tracker } = standby;
  board.enter("Promoting", `${candidacy.reason}: claiming epoch ${tracker.epoch + 1}`);
  const timer = new FailoverTimer(deps.clock, candidacy);
  const { epoch: epochBefore } = tracker;
  const claimed = await claimNextSlot(context, standby, timer);
  if ("next" in claimed) return claimed.next;
  const { writer, claim } = claimed;
  const from = terms.lastPrimary?.member;
  terms.claimed(context.config.member, writer.epoch);
  deps.logger.info(
    { epoch: writer.epoch, slot: claim.slot, from },
    `Claimed epoch ${writer.epoch}`,
  );
  const term = new Term(context, writer, {
    claim,
    timer,
    from,
    switchedOverBy: terms.takeSwitchover(),
  });
  memory.term = term;
  board.enter("Promoting", `won epoch ${writer.epoch}`, { epoch: writer.epoch });
  try {
    // The standby has checked the earlier claims, and a usual failover has no time for a request.
    if (tracker.epoch !== epochBefore || claimed.isAfterLoss) {
      const err = await quarantineLostTail(
        context,
        [...tracker.image.claims, claim.slot],
        term.signal,
      );
      if (err !== undefined) deps.logger.error({ err }, err.message);
    }
    await term.open(tracker);
  } catch (error) {
    if (hasCode(error, "AssertionFailed")) throw error;
    const reason = messageOf(error);
    deps.logger.error(
      { err: error, epoch: writer.epoch },
      `Can't open epoch ${writer.epoch} after claiming it: ${reason}`,
    );
    context.disk.note(error);
    const after = afterOpening(context, tracker, error);
    const isHopeless =
      after.to === "Halted" ||
      hasCode(error, "PromotionStalled", "DiskHangs") ||
      isKind(error, "corrupt");
    const isRepeated = after.to === "Syncing" && context.failures.has(after);
    const to = term.switchedOverBy;
    const mustRelease = isHopeless || isRepeated || isDiskFailure(error) || to !== undefined;
    if (mustRelease && !term.signal.aborted) {
      const failed = terms.failed.add({ cause: "OpenFailed", code: codeOf(error), reason });
      if (await releaseFailed(context, { term, to: to ?? "", failed })) memory.steppedDown = true;
    }
    term.abort(reason);
    return { to: "Fencing", reason, after };
  }
  return { to: "Primary", term };
}

function afterOpening(context: MemberContext, tracker: LogTracker, error: unknown): Next {
  if (isUnusable(error)) {
    return { to: "Halted", halt: haltFor(error, "LocalUnusable", context.deps.clock.wallMs()) };
  }
  const next = afterPollError(context.deps, tracker.end, error);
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
  standby: Standby,
  timer: FailoverTimer,
): Promise<Claimed> {
  const { deps, config, stop } = context;
  const { tracker } = standby;
  const backoff = new Backoff(config.retry, deps.random);
  for (;;) {
    if (stop.aborted) return { next: await stopStandby(context, standby) };
    try {
      const found = await readToEnd(context, standby);
      if (tracker.stale) return { next: afterStale(tracker.end) };
      if (found === "Busy")
        return { next: { to: "Standby", standby, reason: "another member is alive" } };
      timer.drained();
      deps.problems.clear("Follow");
      const why = whyNotClaim(standby.facts);
      if (why !== undefined)
        return {
          next: { to: "Standby", standby, reason: `it can't take over now: ${why.message}` },
        };
      if (standby.needsRelease)
        return {
          next: { to: "Standby", standby, reason: "only a member with a tail may take over" },
        };
      standby.wantToLead();
      if (deps.election.candidacy(deps.clock.monotonicMs()) === undefined) {
        const reason =
          found === "Entries" ? "another member is alive" : "the lease is no longer available";
        return { next: { to: "Standby", standby, reason } };
      }
      const claimed = await tryClaim(context, standby, timer);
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
      const next = afterPollError(context.deps, tracker.end, error);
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
  standby: Standby,
  timer: FailoverTimer,
): Promise<Claimed | undefined> {
  const { deps, config, stop, forceStop } = context;
  const { tracker } = standby;
  const { clock } = deps;
  const acceptedLoss = lossBeforeClaim(standby);
  const onError = (error: Error): void =>
    deps.problems.set(
      "Follow",
      error,
      `The claim of slot ${tracker.end.slot + 1} is not durable yet`,
    );
  const graceMs = Math.min(config.leaseMs / 3, config.stop.shipTimeoutMs);
  return await withGrace({ clock, signal: forceStop, stop, graceMs }, async (signal) => {
    // A store that lost its newest entries looks like the end of the log to a member that had read
    // them, and to one that had not. A claim behind or in the gap would make a second primary.
    if ((await standby.findEnd(signal)) === "trimmed") return { next: afterTrim(tracker.end) };
    standby.wantToLead();
    const { namespace } = deps.election;
    const leaseRenewedWallMs = (): number | undefined => deps.election.leaseRenewedWallMs;
    const options = { acceptedLoss, namespace, leaseRenewedWallMs, onError };
    const result = await context.replication.claim(tracker.end, tracker.epoch + 1, signal, options);
    deps.problems.clear("Follow");
    timer.claimTried();
    if (result.outcome === "lost") return undefined;
    const { writer } = result;
    const claim = writer.position;
    const next = await confirmClaim(context, tracker.end, writer, signal);
    if (next !== undefined) return { next };
    if (!stop.aborted) return { writer, claim, isAfterLoss: acceptedLoss !== undefined };
    await releaseClaim(context, tracker, writer, signal);
    return { next: await stopStandby(context, standby) };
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

/** `Busy`: another member keeps writing, so the log has no end. */
async function readToEnd(
  { deps, replication, stop }: MemberContext,
  standby: Standby,
): Promise<"Nothing" | "Entries" | "Busy"> {
  const busy = new BusyLog(replication.reader, deps.clock);
  let found: "Nothing" | "Entries" = "Nothing";
  while ((await standby.poll()) && !standby.tracker.stale) {
    if (await busy.isNew(standby.tracker.end.slot, stop)) return "Busy";
    found = "Entries";
  }
  return found;
}
