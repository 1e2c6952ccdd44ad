/**
 * The steps with which a primary gives up its epoch, for a switchover, a stop, an undo or a failure
 * (rule 16 in docs/protocol.md):
 *
 * 1. `announce` tells the standbys, and uploads as much as possible while the master still serves.
 * 2. `stopMaster` stops the master, so that no new writes appear.
 * 3. `shipAndRelease` ships (uploads) the last writes, and then appends the release.
 *
 * A primary that can't ship uses `releaseUnshipped` as its last step instead.
 */
import { hasCode, messageOf } from "../../base/errors.ts";
import { watchShipping, watchUploads } from "./handover-progress.ts";
import type { DiskCheck } from "../failures/disk-check.ts";
import type { FailedMember } from "../rules/failed-terms.ts";
import type { MemberDeps } from "../member-deps.ts";
import type { StatusRecord } from "../status/status-record.ts";
import {
  confirmAnswer,
  isAnyStandby,
  waitForAnswer,
  type AnswersDeps,
} from "./switchover-answers.ts";
import { withDeadline, withGrace } from "../../base/concurrency/deadline.ts";
import { Scope } from "../../base/concurrency/scope.ts";
import { FAILED_GRACE_MS } from "../rules/decisions.ts";
import type { Term } from "../term/term.ts";

/** The parts of a member that a handover uses. */
export interface HandoverDeps extends AnswersDeps {
  readonly deps: Pick<MemberDeps, "clock" | "logger" | "master" | "election" | "hooks">;
  readonly disk: Pick<DiskCheck, "error">;
  readonly status: StatusRecord;
  readonly stop: AbortSignal;
  readonly forceStop: AbortSignal;
}

/** Describes one handover: which term ends, who takes over, and within which limits. */
export interface Handover {
  /**
   * The member that should take over. With `ANY_STANDBY`, `announce` chooses one. If it is empty,
   * no member is chosen, and any standby may claim.
   */
  readonly to: string;
  readonly term: Term;
  /** The members on which the master failed, if that is why the term ends. */
  readonly failed?: readonly FailedMember[] | undefined;
  /** The master gets at most this long to stop, even if `stop.grace` is longer. */
  readonly graceMsMax?: number | undefined;
  /** A short time that replaces the usual wait for a standby's answer. */
  readonly waitMs?: number;
  /** The members that must not be chosen for `ANY_STANDBY`. */
  readonly except?: readonly string[] | undefined;
  /** Returns whether tables may take longer than `stop.shipTimeout`. See `mayWaitForTables`. */
  readonly mayWait?: (target: string) => boolean;
  /** No checkpoint is tried, because the files can't be shipped or the master no longer serves. */
  readonly skipsCheckpoint?: boolean;
  /** Called when everything is shipped. Must not reject. */
  readonly beforeRelease?: () => Promise<void>;
  /** Called at the end of each step, to measure it. */
  readonly lap: (step: "prepareMs" | "stopMs" | "shipMs") => void;
}

type Release = Pick<Handover, "term" | "to" | "failed">;

/**
 * Appends an entry that tells the standbys that this primary will stop, and ships a checkpoint
 * while the master still runs, so that little is left to ship afterwards. Unless `to` is empty, it
 * waits before and after the checkpoint for a standby to answer that it can take over.
 *
 * If the disk takes no writes or `skipsCheckpoint` is set, it skips the checkpoint, and only checks
 * that the first answer was not withdrawn.
 *
 * Returns that standby, or the empty string if `to` is empty. Rejects with `SwitchoverRefused` if
 * no suitable standby answers.
 */
export async function announce(context: HandoverDeps, handover: Handover): Promise<string> {
  const { deps, config } = context;
  const { term, to, except } = handover;
  const { clock } = deps;
  const { graceMs, shipTimeoutMs: ms } = config.stop;
  const answerMs = handover.waitMs ?? config.switchover.answerMs;
  // The standbys poll the log often for this long.
  const forMs = handover.waitMs ?? graceMs + 2 * ms;
  const scope = new Scope(term.signal, context.forceStop);
  const { signal } = scope;
  const ask = async (member: string): Promise<number> => {
    const { position } = await withDeadline(
      { clock, ms, signal, what: "the announcement of the handover" },
      (inner) => term.track(term.writer.announce(member, forMs, inner)),
    );
    return position.slot;
  };

  try {
    const slot = await ask(to);
    const target =
      to === "" ? to : await waitForAnswer(context, { to, except, slot, ms: answerMs }, signal);

    const sinceMs = clock.monotonicMs();
    const canShip = context.disk.error === undefined && handover.skipsCheckpoint !== true;
    if (canShip) await shipCheckpoint(context, { ...handover, to: target }, signal);
    if (to === "") return to;

    await withDeadline({ clock, ms, signal, what: `the answer of ${target}` }, (inner) =>
      confirmAnswer(context, target, slot, inner),
    );
    if (!canShip) return target;

    // Ask again, because a standby answers only when it has applied all earlier entries. It
    // downloads while this member uploads, so it needs at most as long again as the checkpoint
    // took.
    const limitMs = answerMs + clock.monotonicMs() - sinceMs;
    const question = { to: target, slot: await ask(target), ms: limitMs };
    // That limit may be hours, in which the primary would not act on a stop or a failure. So a
    // shorter deadline applies, which is extended only while `mayWait` allows it.
    const hasProgressed = (): boolean => handover.mayWait?.(target) === true;
    return await withDeadline(
      { clock, ms: 2 * answerMs + ms, signal, hasProgressed, what: `the answer of ${target}` },
      (inner) => waitForAnswer(context, question, inner),
    );
  } finally {
    scope.close();
    handover.lap("prepareMs");
  }
}

/**
 * Ships a checkpoint before a handover. Without it, this member would have to download the tables
 * that it has compacted away before it could take over again.
 *
 * If the tables make progress but take longer than the handover may wait, it gives up the
 * checkpoint. A switchover then still waits for the writes that are not durable yet. Rejects if the
 * upload stalls.
 */
async function shipCheckpoint(
  { deps, config, stop }: HandoverDeps,
  { term, to, mayWait }: Handover,
  signal: AbortSignal,
): Promise<void> {
  const limit = { clock: deps.clock, ms: config.stop.shipTimeoutMs, signal };
  const isUploading = watchUploads(term);
  const hasUploaded = watchUploads(term);

  try {
    const hasProgressed = (): boolean =>
      (hasUploaded() || term.downloads.isWaiting) && mayWait?.(to) === true;
    await withDeadline(
      { ...limit, hasProgressed, what: "the checkpoint before the handover" },
      (inner) => term.track(term.shipper.checkpoint("Stop", inner)),
    );
  } catch (error) {
    const isAdvancing = isUploading() || term.downloads.isWaiting;
    if (!hasCode(error, "DeadlineExceeded") || !isAdvancing) throw error;
    deps.logger.info({}, "Handing over without a checkpoint, because its tables take too long");
    if (to === "") return;

    // A stop or a failure limits this wait, because the primary acts on them only afterwards.
    const isShipping = watchShipping(term);
    const hasProgressed = (): boolean => isShipping() && !term.hasFailed && !stop.aborted;
    await withDeadline({ ...limit, hasProgressed, what: "shipping before the handover" }, (inner) =>
      term.ship(inner),
    );
  }
}

/**
 * Stops the master, ships its last writes, and releases the epoch. Returns true on success, and
 * false if the writes or the release did not become durable in time. Rejects with the term's reason
 * if leadership is lost, or with `MasterWillNotDie`.
 */
export async function stopAndRelease(context: HandoverDeps, handover: Handover): Promise<boolean> {
  const wasRunning = context.deps.master.running;
  await stopMaster(context, handover);
  return await shipAndRelease(context, handover, wasRunning);
}

/**
 * Moves the term to the phase Stopping, stops the master, and records its exit in the status. A
 * hung master gets only a short grace period, and a forced stop, a pause or the end of the term
 * kills it at once. Rejects with `MasterWillNotDie`.
 */
export async function stopMaster(
  context: HandoverDeps,
  handover: Handover,
  isDiskHanging = false,
): Promise<void> {
  const { deps, config, forceStop, status } = context;
  const { term, to, failed } = handover;
  term.enter("Stopping");
  if (to !== "" && !isAnyStandby(to) && failed === undefined) status.handedOverEpoch = term.epoch;

  const isHung = term.isMasterFailing || deps.hooks?.isMasterHung?.() === true;
  const hungGraceMs = isHung ? FAILED_GRACE_MS : Infinity;
  const stopNow = new Scope(forceStop, term.signal, term.pauseSignal);
  try {
    await deps.hooks?.masterStopping?.({ isFailure: failed !== undefined, isHung });
    status.masterExit = await deps.master.stop({
      graceMs: Math.min(config.stop.graceMs, handover.graceMsMax ?? Infinity, hungGraceMs),
      killWithinMs: config.killWithinMs,
      forceStop: stopNow.signal,
      isDiskHanging,
    });
  } finally {
    stopNow.close();
    handover.lap("stopMs");
  }
}

/**
 * Ships the last writes of a stopped master, appends the release, and tells the election. Returns
 * true on success. Logs an error and returns false if that fails or stalls, but rejects if
 * leadership is lost.
 *
 * `wasRunning` says that the master was stopped and has not crashed (see `Shipper.finish`). Once
 * `hurry` aborts, the shipping gets only two more seconds.
 */
export async function shipAndRelease(
  context: HandoverDeps,
  handover: Handover,
  wasRunning: boolean,
  hurry = context.forceStop,
): Promise<boolean> {
  const { deps } = context;
  const { term, to, failed } = handover;
  term.signal.throwIfAborted();

  const isShipping = watchShipping(term);
  const hasProgressed = (): boolean => {
    if (!isShipping()) return false;
    term.enter("Stopping");
    return true;
  };

  try {
    const finish = (signal: AbortSignal): Promise<unknown> =>
      term.track(term.shipper.finish(signal, wasRunning));
    await withShipTimeout({ ...context, forceStop: hurry }, term, finish, hasProgressed);
    if (handover.beforeRelease !== undefined) await handover.beforeRelease();
    await withShipTimeout(context, term, (signal) =>
      term.track(term.writer.release(to, reservedMs(context, to, failed), signal, failed)),
    );
    deps.election.giveUpLease();
    return true;
  } catch (error) {
    term.signal.throwIfAborted();
    deps.logger.error(
      { err: error, epoch: term.epoch },
      `Can't make the last writes durable in time. They stay on this disk, and the next start ships them unless another member claims first: ${messageOf(error)}`,
    );
    return false;
  } finally {
    handover.lap("shipMs");
  }
}

/**
 * Returns for how long a release reserves the next claim. The standbys poll the log often during
 * that time, so it is 0 if the release has no target and a member has failed repeatedly.
 */
function reservedMs(
  { config }: HandoverDeps,
  to: string,
  failed: readonly FailedMember[] = [],
): number {
  return to === "" && failed.some(({ terms }) => terms > 1) ? 0 : config.switchover.reservedMs;
}

/**
 * Kills the master and releases the epoch of a failed term, so that the others need not wait for a
 * lease. Writes that are not shipped yet stay on this disk. Returns false if the release fails, for
 * example because the bucket is unavailable or the master still runs.
 */
export function releaseFailed(context: HandoverDeps, handover: Release): Promise<boolean> {
  const { deps, config } = context;
  return releaseUnshipped(context, handover, () => deps.master.kill(config.killWithinMs));
}

/**
 * Calls `kill` if it is given, abandons shipping, and releases the epoch. Writes that are not
 * shipped yet stay on this disk. Returns whether the epoch was released, and logs any error.
 */
export async function releaseUnshipped(
  context: HandoverDeps,
  { term, to, failed }: Release,
  kill?: () => Promise<void>,
): Promise<boolean> {
  const { deps, config } = context;
  const { clock, logger } = deps;
  const ms = Math.min(config.stop.shipTimeoutMs, config.leaseMs);
  term.enter("Releasing");

  try {
    await kill?.();
    await withDeadline({ clock, ms, signal: term.signal, what: "the release" }, async (signal) => {
      // Don't wait for this. Shipping ends at once, but closing its files takes forever if the disk
      // hangs.
      void term.track(term.endShipping());
      await term.track(term.writer.release(to, reservedMs(context, to, failed), signal, failed));
    });
  } catch (error) {
    logger.warn(
      { err: error, epoch: term.epoch },
      `Can't release epoch ${term.epoch}, another member takes over after a lease: ${messageOf(error)}`,
    );
    return false;
  }

  deps.election.giveUpLease();
  logger.warn({ epoch: term.epoch }, `Released epoch ${term.epoch}, the other members go first`);
  return true;
}

/** After a forced stop, shipping may take this much longer. */
const forcedGraceMs = 2000;

/**
 * Runs `work` with the time limit `stop.shipTimeout`, which is extended while `hasProgressed`
 * returns true. The work is also aborted when the term ends, and two seconds after a forced stop.
 */
export async function withShipTimeout(
  context: HandoverDeps,
  term: Term,
  work: (signal: AbortSignal) => Promise<unknown>,
  hasProgressed?: () => boolean,
): Promise<void> {
  const { deps, config, forceStop } = context;
  const { clock } = deps;
  const ms = config.stop.shipTimeoutMs;
  await withDeadline(
    { clock, ms, signal: term.signal, hasProgressed, what: "shipping the last writes" },
    (signal) => withGrace({ clock, signal, stop: forceStop, graceMs: forcedGraceMs }, work),
  );
}
