import { hasCode, messageOf } from "../../base/errors.ts";
import { watchShipping, watchUploads } from "./handover-progress.ts";
import type { DiskCheck } from "../failures/disk-check.ts";
import type { FailedMember } from "../rules/failed-terms.ts";
import type { MemberDeps } from "../member-deps.ts";
import type { StatusRecord } from "../status/status-record.ts";
import { confirmAnswer, waitForAnswer, type AnswersDeps } from "./switchover-answers.ts";
import { withDeadline, withGrace } from "../../base/concurrency/deadline.ts";
import { Scope } from "../../base/concurrency/scope.ts";
import { FAILED_GRACE_MS } from "../rules/decisions.ts";
import type { Term } from "../term/term.ts";

export interface HandoverDeps extends AnswersDeps {
  readonly deps: Pick<MemberDeps, "clock" | "logger" | "master" | "election" | "hooks">;
  readonly disk: Pick<DiskCheck, "error">;
  readonly status: StatusRecord;
  readonly stop: AbortSignal;
  readonly forceStop: AbortSignal;
}

export interface Handover {
  /** Empty: any standby may take over. */
  readonly to: string;
  readonly term: Term;
  /** The members on which the master failed, if that is why the term ends. */
  readonly failed?: readonly FailedMember[] | undefined;
  /** The master gets at most this long to stop, even if `stop.grace` is longer. */
  readonly graceMsMax?: number | undefined;
  /** With `ANY_STANDBY`: these may not take over. */
  readonly except?: readonly string[] | undefined;
  /** See `mayWaitForTables`. Without it, tables get `stop.shipTimeout`. */
  readonly mayWait?: (target: string) => boolean;
  /** The primary's files can't be shipped, so no checkpoint is tried. */
  readonly cantShip?: boolean;
  /** Called when everything is shipped. Must not reject. */
  readonly beforeRelease?: () => Promise<void>;
  /** Called at the end of each step, to measure it. */
  readonly lap: (step: "prepareMs" | "stopMs" | "shipMs") => void;
}

type Release = Pick<Handover, "term" | "to" | "failed">;

/**
 * Tells the standbys that this primary will stop, and ships a checkpoint while the master still
 * runs. So little is left to ship afterwards. Unless `to` is empty, it waits for the answer of a
 * standby before and after that. Returns the member that takes over.
 */
export async function announce(context: HandoverDeps, handover: Handover): Promise<string> {
  const { deps, config } = context;
  const { term, to, except } = handover;
  const { clock } = deps;
  const { graceMs, shipTimeoutMs: ms } = config.stop;
  const { answerMs } = config.switchover;
  const scope = new Scope(term.signal, context.forceStop);
  const { signal } = scope;
  const ask = async (member: string): Promise<number> => {
    const { position } = await withDeadline(
      { clock, ms, signal, what: "the announcement of the handover" },
      (inner) => term.track(term.writer.announce(member, graceMs + 2 * ms, inner)),
    );
    return position.slot;
  };
  try {
    const slot = await ask(to);
    const target =
      to === "" ? to : await waitForAnswer(context, { to, except, slot, ms: answerMs }, signal);
    const sinceMs = clock.monotonicMs();
    const canShip = context.disk.error === undefined && handover.cantShip !== true;
    if (canShip) await shipCheckpoint(context, { ...handover, to: target }, signal);
    if (to === "") return to;
    await withDeadline({ clock, ms, signal, what: `the answer of ${target}` }, (inner) =>
      confirmAnswer(context, target, slot, inner),
    );
    if (!canShip) return target;
    // A standby answers when it has applied all earlier entries. It downloads while this member
    // uploads, so it needs at most as long again.
    const limitMs = answerMs + clock.monotonicMs() - sinceMs;
    const question = { to: target, slot: await ask(target), ms: limitMs };
    // That may be hours, in which the primary would not act on a stop or a failure.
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
 * Without the checkpoint this member must download what it has compacted, before it can take over
 * again. So it is left out only if it takes long and the handover can't wait. A switchover still
 * waits for the writes that are not durable, for as long as they make progress.
 */
async function shipCheckpoint(
  { deps, config, stop }: HandoverDeps,
  { term, to, mayWait }: Handover,
  signal: AbortSignal,
): Promise<void> {
  const limit = { clock: deps.clock, ms: config.stop.shipTimeoutMs, signal };
  const [isUploading, hasUploaded] = [watchUploads(term), watchUploads(term)];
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
    // The primary acts on a stop or a failure only afterwards.
    const isShipping = watchShipping(term);
    const hasProgressed = (): boolean => isShipping() && !term.hasFailed && !stop.aborted;
    await withDeadline({ ...limit, hasProgressed, what: "shipping before the handover" }, (inner) =>
      term.ship(inner),
    );
  }
}

/**
 * The planned end of a term: stops the master, ships its last writes and releases the epoch. False:
 * not everything became durable in time, so the epoch is not released. Rejects with the term's
 * reason if leadership is lost, and with `MasterWillNotDie`.
 */
export async function stopAndRelease(context: HandoverDeps, handover: Handover): Promise<boolean> {
  const wasRunning = context.deps.master.running;
  await stopMaster(context, handover);
  return await shipAndRelease(context, handover, wasRunning);
}

export async function stopMaster(
  context: HandoverDeps,
  handover: Handover,
  isDiskHanging = false,
): Promise<void> {
  const { deps, config, forceStop, status } = context;
  const { term, to, failed } = handover;
  term.enter("Stopping");
  if (to !== "" && failed === undefined) status.handedOverEpoch = term.epoch;
  const isHung = term.isMasterFailing || deps.hooks?.isMasterHung?.() === true;
  const hungGraceMs = isHung ? FAILED_GRACE_MS : Infinity;
  const stopNow = new Scope(forceStop, term.signal);
  try {
    await deps.hooks?.masterStopping?.();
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
 * `wasRunning`: the master has not crashed, see `Shipper.finish`. `hurry` shortens the shipping
 * like a forced stop.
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
    await inShipTime({ ...context, forceStop: hurry }, term, finish, hasProgressed);
    if (handover.beforeRelease !== undefined) await handover.beforeRelease();
    await inShipTime(context, term, (signal) =>
      term.track(term.writer.release(to, reservedMs(context, to, failed), signal, failed)),
    );
    deps.election.released();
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

/** After a release the standbys poll the log often for as long as it reserves the next claim. */
function reservedMs(
  { config }: HandoverDeps,
  to: string,
  failed: readonly FailedMember[] = [],
): number {
  return to === "" && failed.some(({ terms }) => terms > 1) ? 0 : config.switchover.reservedMs;
}

/**
 * Releases the epoch of a failed term, so that the others need not wait for a lease. What this
 * member could not ship stays on its disk. False: the release failed, because the bucket does not
 * answer or the master still runs.
 */
export function releaseFailed(context: HandoverDeps, handover: Release): Promise<boolean> {
  const { deps, config } = context;
  return releaseUnshipped(context, handover, () => deps.master.kill(config.killWithinMs));
}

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
      // Shipping ends at once, but closing its files takes forever on a disk that hangs.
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
  deps.election.released();
  logger.warn({ epoch: term.epoch }, `Released epoch ${term.epoch}, the other members go first`);
  return true;
}

/** After a forced stop, shipping may take this much longer. */
const forcedGraceMs = 2000;

export async function inShipTime(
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
