import { rethrowFailedAssertion } from "../../base/assert.ts";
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

import { haltFor } from "../rules/halt-reasons.ts";
import { withGrace } from "../../base/concurrency/deadline.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { lossBeforeClaim, quarantineLostTail } from "../standby/accept-loss.ts";
import { BusyLog } from "../standby/busy-log.ts";
import { EpochWriter } from "../term/epoch-writer.ts";
import { checkClaim, confirmClaim } from "./confirm-claim.ts";
import { stopStandby } from "./standby.ts";
import { Term } from "../term/term.ts";
import type { LogTracker } from "../log-tracker.ts";

/** A claim that was won, or else the state in which the member continues. */
type ClaimOutcome =
  | { readonly writer: LogWriter; readonly claim: Position; readonly isAfterLoss: boolean }
  | { readonly next: Next };

/**
 * Runs the role Promoting: reads the rest of the log, claims the next slot, begins a term, and
 * prepares the disk for the master. Returns the state Primary, in which the master starts, or
 * another state if a step fails. If the claimed epoch can't be opened, it may release it again.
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
  terms.recordClaim(context.config.member, writer.epoch);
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
    // This costs a request, for which a usual failover has no time. So it is skipped if the standby
    // has already checked all earlier claims, and this claim accepts no loss.
    if (tracker.epoch !== epochBefore || claimed.isAfterLoss) {
      const err = await quarantineLostTail(
        context,
        [...tracker.fileSet.claims, claim.slot],
        term.signal,
      );
      if (err !== undefined) deps.logger.error({ err }, err.message);
    }
    await term.open(tracker);
  } catch (error) {
    rethrowFailedAssertion(error);
    const reason = messageOf(error);
    deps.logger.error(
      { err: error, epoch: writer.epoch },
      `Can't open epoch ${writer.epoch} after claiming it: ${reason}`,
    );
    context.disk.recordError(error);
    const after = afterFailedOpening(context, tracker, error);

    const to = term.switchedOverBy;
    const mustRelease = isLikelyToFailAgain(context, error, after) || to !== undefined;
    if (mustRelease && !term.signal.aborted) {
      const failed = terms.failed.recordOwnFailure({
        cause: "OpenFailed",
        code: codeOf(error),
        reason,
      });
      if (await releaseFailed(context, { term, to: to ?? "", failed })) memory.steppedDown = true;
    }
    term.abort(reason);
    return { to: "Fencing", reason, after };
  }
  return { to: "Primary", term };
}

/**
 * Returns whether this member would probably fail to open its next epoch too, so that another
 * member should try. `after` is the state to which `error` leads.
 */
function isLikelyToFailAgain(context: MemberContext, error: unknown, after: Next): boolean {
  const isHopeless =
    after.to === "Halted" ||
    hasCode(error, "PromotionStalled", "DiskHangs") ||
    isKind(error, "corrupt");
  const isRepeated = after.to === "Syncing" && context.failures.has(after);
  return isHopeless || isRepeated || isDiskFailure(error);
}

/**
 * Decides whether a member halts or resyncs after it failed to open the epoch that it claimed. May
 * also log the error or report it as a problem.
 */
function afterFailedOpening(context: MemberContext, tracker: LogTracker, error: unknown): Next {
  if (isUnusable(error)) {
    return { to: "Halted", halt: haltFor(error, "LocalUnusable", context.deps.clock.wallMs()) };
  }
  const next = afterPollError(context.deps, tracker.end, error);
  if (next?.to === "Halted") return next;
  // A repetition doesn't halt the member. It then releases the epoch, and a later repair may
  // succeed.
  const { minMs } = context.config.retry;
  return { to: "Syncing", reason: messageOf(error), cause: error, pauseMs: minMs };
}

/**
 * Checks again that this member may claim, and writes the claim (rule 10 in docs/protocol.md).
 * After an error or a lost race, it reads the log to its end and retries. Returns the claim, or the
 * next state if the member may no longer claim, must resync or halt, or is told to stop.
 */
async function claimNextSlot(
  context: MemberContext,
  standby: Standby,
  timer: FailoverTimer,
): Promise<ClaimOutcome> {
  const { deps, config, stop } = context;
  const { tracker } = standby;
  const backoff = new Backoff(config.retry, deps.random);
  // The role Standby has just polled. If an entry has come since, the claim finds its slot taken.
  for (let isFirst = true; ; isFirst = false) {
    if (stop.aborted) return { next: await stopStandby(context, standby) };
    try {
      const found = isFirst ? "Nothing" : await readToEnd(context, standby);
      if (tracker.stale) return { next: afterStale(tracker.end) };
      if (found === "Busy") {
        return { next: { to: "Standby", standby, reason: "another member is alive" } };
      }
      timer.recordDrained();
      deps.problems.clear("Follow");

      const why = whyNotClaim(standby.facts);
      if (why !== undefined) {
        return {
          next: { to: "Standby", standby, reason: `it can't take over now: ${why.message}` },
        };
      }
      if (standby.needsRelease) {
        return {
          next: { to: "Standby", standby, reason: "only a member with a tail may take over" },
        };
      }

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
 * Makes one attempt to write a claim into the next slot and to confirm it. Returns the claim,
 * undefined if another member took the slot, or the next state if no term can begin.
 *
 * A claim in flight may succeed although the member was told to stop. So after a stop it still
 * waits a while for the outcome, and releases an epoch that it has won.
 */
async function tryClaim(
  context: MemberContext,
  standby: Standby,
  timer: FailoverTimer,
): Promise<ClaimOutcome | undefined> {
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
    // If the bucket has lost its newest entries, the gap looks like the end of the log, both to a
    // member that had read them and to one that had not. A claim in or after the gap would make a
    // second primary.
    if ((await standby.checkBeforeWrite(signal)) === "trimmed") {
      return { next: afterTrim(tracker.end) };
    }

    standby.wantToLead();
    const { namespace } = deps.election;
    const leaseRenewedWallMs = (): number | undefined => deps.election.leaseRenewedWallMs;
    let check: Promise<string | undefined> | undefined;
    const onStored = (claim: Position): void => {
      check = checkClaim(context, tracker.end, claim, signal);
      // `confirmClaim` handles the error, unless the claim fails first.
      check.catch(() => undefined);
    };
    const options = { acceptedLoss, namespace, leaseRenewedWallMs, onError, onStored };
    const result = await context.replication.claim(tracker.end, tracker.epoch + 1, signal, options);
    deps.problems.clear("Follow");
    timer.recordClaimAttempt();
    if (result.outcome === "lost") return undefined;

    const { writer } = result;
    const claim = writer.position;
    const next = await confirmClaim(context, { end: tracker.end, writer, check }, signal);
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

/**
 * Makes the standby follow the log to its end, and returns whether there were new entries. Returns
 * `Busy` early if another member keeps writing. Also stops if the disk turns out to need a resync.
 */
async function readToEnd(
  { deps, replication, stop }: MemberContext,
  standby: Standby,
): Promise<"Nothing" | "Entries" | "Busy"> {
  const busy = new BusyLog(replication.reader, deps.clock);
  let found: "Nothing" | "Entries" = "Nothing";
  while ((await standby.poll()) && !standby.tracker.stale) {
    if (await busy.checkCaughtUp(standby.tracker.end.slot, stop)) return "Busy";
    found = "Entries";
  }
  return found;
}
