/**
 * The role Primary. The `Term` renews leadership and ships writes, and the `MasterSupervisor` keeps
 * the master running. This file waits for the events that can end the term, and handles one at a
 * time.
 *
 * Most handlers get a function `endSupervision`. They call it before they stop the master, because
 * the supervisor would otherwise restart it.
 */
import { codeOf, hasCode, messageOf, MetaMasterError } from "../../base/errors.ts";
import type { MemberContext } from "../member-context.ts";
import { stopped, type Next } from "./next-role.ts";
import {
  announce,
  releaseFailed,
  releaseUnshipped,
  stopAndRelease,
  stopMaster,
  type Handover,
} from "../switchover/handover.ts";
import { pause, Scope } from "../../base/concurrency/scope.ts";
import type { Failure } from "../../../../api/src/failure-causes.ts";
import type { DiskFault } from "../failures/disk-check.ts";
import type { Resync } from "../failures/repeated-failures.ts";
import { ColdPrimary } from "../switchover/cold-primary.ts";
import { handOverIfCutOff } from "../switchover/cut-off-primary.ts";
import {
  diskFailure,
  handOverIfDiskFails,
  leaveFailingDisk,
  localFault,
  stopAndReleaseUnlessDiskHangs,
} from "../switchover/failing-disk.ts";
import { mayWaitForTables } from "../switchover/handover-progress.ts";
import { ANY_HOT_STANDBY, ANY_STANDBY } from "../switchover/switchover-answers.ts";
import { switchoverFailed, type PendingSwitchover } from "../switchover/switchover.ts";
import { FAILED_GRACE_MS } from "../rules/decisions.ts";
import type { Term } from "../term/term.ts";
import { runUndo } from "../undo/run-undo.ts";

const TARGET_POLL_MS = 100;
/** A master that has failed in a rollout serves no client, so it gets little time to stop. */
const ROLLOUT_GRACE_MS = 500;

/** What a primary must react to. `Lost` means that it has lost leadership. */
type Event =
  | { readonly kind: "Lost" }
  | { readonly kind: "Failed"; readonly failure: Failure }
  | { readonly kind: "Stop" }
  | { readonly kind: "Undo" }
  /** The master is still loading its state, and a hot standby is ready. */
  | { readonly kind: "Overtaken" }
  | { readonly kind: "Switchover"; readonly pending: PendingSwitchover };

/**
 * Runs the role Primary: starts and supervises the master until a failure, a stop, a switchover, an
 * undo, a hot standby that is ready sooner, or the loss of leadership ends the term. Returns the
 * next state, which is Fencing.
 */
export async function runPrimary(context: MemberContext, term: Term): Promise<Next> {
  // This member may have claimed only for an undo, because the master fails at every start.
  if (context.undos.waiting !== undefined) {
    const next = await undo(context, term, async () => {});
    if (next !== undefined) return next;
  }

  const cold = new ColdPrimary(context, term);
  if (await cold.findHotStandby()) return await giveWay(context, term, cold);

  const supervision = new Scope(term.signal);
  const { supervisor, replication, memory } = context;
  const onServing = (): void => {
    memory.steppedDown = false;
  };
  const hasHotStandby = (): boolean => cold.hasHotStandby;
  const supervised = term.track(
    supervisor.run({ term, replication, onServing, hasHotStandby }, supervision.signal),
  );
  if (context.config.settings.election === "Lease") {
    void term.track(handOverIfCutOff(context, supervision.signal));
  }
  void term.track(handOverIfDiskFails(context, term, supervision.signal));

  try {
    for (;;) {
      const event = await nextEvent(context, term, supervised, cold);
      const next = await handleEvent(context, term, cold, event, async () => {
        const mayServe = event.kind !== "Failed" && event.kind !== "Overtaken";
        if (mayServe && !supervision.signal.aborted) {
          await supervisor.checkBeforeStop(term);
        }
        supervision.abort(new MetaMasterError("TermEnded", "the term is ending"));
        // The supervisor may be checking the disk before a restart, and would hang with the disk.
        if (context.disk.fault?.kind !== "Hangs") await supervised;
      });
      if (next !== undefined) return next;
    }
  } catch (error) {
    return abortTermAfterError(context, term, error);
  } finally {
    supervision.abort(new MetaMasterError("TermEnded", "the term has ended"));
  }
}

/** Waits for the next event that the primary must react to. Rejects if `supervised` rejects. */
async function nextEvent(
  context: MemberContext,
  term: Term,
  supervised: Promise<void>,
  cold: ColdPrimary,
): Promise<Event> {
  const scope = new Scope();
  const { signal } = scope;
  try {
    return await Promise.race([
      onAbort(term.signal, signal).then((): Event => ({ kind: "Lost" })),
      onAbort(context.stop, signal).then((): Event => ({ kind: "Stop" })),
      term.failed.then((failure): Event => ({ kind: "Failed", failure })),
      cold.untilOvertaken(signal).then((): Event => ({ kind: "Overtaken" })),
      // Only an error of the supervisor matters here. It resolves only after one of the events
      // above.
      supervised.then(() => Promise.withResolvers<never>().promise),
      // These reject only after another event has won the race.
      context.deps.damage.wait(signal).then(({ message }): Event => ({
        kind: "Failed",
        failure: { cause: "DiskDamaged", reason: message },
      })),
      context.switchovers.next(signal).then((pending): Event => ({ kind: "Switchover", pending })),
      context.undos.untilWaiting(signal).then((): Event => ({ kind: "Undo" })),
    ]);
  } finally {
    scope.abort(new Error("another event came first"));
  }
}

/** Resolves with the reason when `watched` aborts. Stops listening when `until` aborts. */
function onAbort(watched: AbortSignal, until: AbortSignal): Promise<unknown> {
  return new Promise((resolve) => {
    const listener = (): void => resolve(watched.reason);
    if (watched.aborted) listener();
    else watched.addEventListener("abort", listener, { once: true, signal: until });
  });
}

/** Handles one event. Returns the next state, or undefined if this member stays primary. */
async function handleEvent(
  context: MemberContext,
  term: Term,
  cold: ColdPrimary,
  event: Event,
  endSupervision: () => Promise<void>,
): Promise<Next | undefined> {
  switch (event.kind) {
    case "Lost":
      return abortTermAfterError(context, term, term.signal.reason);
    case "Failed":
      await endSupervision();
      return await stepDown(context, term, cold, event.failure);
    case "Stop":
      return await stop(context, term, endSupervision);
    case "Undo":
      return await undo(context, term, endSupervision);
    case "Overtaken":
      await endSupervision();
      return await giveWay(context, term, cold);
    case "Switchover":
      break;
  }
  return await switchOver(context, term, event.pending, endSupervision);
}

/**
 * Aborts the term because of `error`, and returns the state Fencing. Rethrows failed assertions.
 */
function abortTermAfterError(context: MemberContext, term: Term, error: unknown): Next {
  if (hasCode(error, "AssertionFailed")) throw error;
  return abortTerm(context, term, { reason: messageOf(error), cause: error });
}

/**
 * Aborts the term, and returns the state Fencing, with Syncing after it. That counts as a failure
 * of this member unless `isPlanned`.
 */
function abortTerm({ config }: MemberContext, term: Term, resync: Resync, isPlanned = false): Next {
  const { reason } = resync;
  term.abort(reason);
  const after: Next = { ...resync, to: "Syncing", pauseMs: config.retry.minMs, isPlanned };
  return { to: "Fencing", reason, after };
}

/** Ends the term so that a hot standby takes over, and returns the state Fencing. */
async function giveWay(context: MemberContext, term: Term, cold: ColdPrimary): Promise<Next> {
  try {
    const isReleased = await cold.giveWay();
    if (isReleased) context.memory.steppedDown = true;
    const reason = isReleased ? "handed over to a hot standby" : "the handover failed";
    return abortTerm(context, term, { reason, kind: "SwitchoverFailed" }, isReleased);
  } catch (error) {
    return abortTermAfterError(context, term, error);
  }
}

/**
 * Ends the term because the master keeps failing or the disk is damaged, so that another member can
 * try. It stops the master, ships its last writes if possible, and tries to release the epoch with
 * a record of the failure. Returns the state Fencing.
 *
 * Until its master serves again, this process lets other members claim first. If its master was
 * stopped for ignoring the replicated data, it makes no further claim.
 */
async function stepDown(
  context: MemberContext,
  term: Term,
  cold: ColdPrimary,
  failure: Failure,
): Promise<Next> {
  const { memory, deps, terms } = context;
  const { cause, isRollout = false } = failure;
  const reason = `the master could not be kept running: ${failure.reason}`;
  deps.logger.error(
    { epoch: term.epoch, cause, failure: failure.reason },
    `Stepping down, another member may take over: ${reason}`,
  );
  memory.steppedDown = true;
  memory.wrongDatabase = term.databaseCheck.rejection;

  const handover: Handover = {
    to: term.probation?.fallback ?? (cold.hasHotStandby ? ANY_HOT_STANDBY : ""),
    term,
    failed: terms.failed.recordOwnFailure(failure),
    graceMsMax: isRollout ? ROLLOUT_GRACE_MS : FAILED_GRACE_MS,
    lap: () => {},
  };

  const canShip =
    cause === "DiskDamaged"
      ? deps.damage.isOnlyTables && !term.shipper.hasEnded
      : cause !== "RestartRefused";
  const fault = localFault(context, term);
  let isReleased = false;
  if (canShip && fault !== undefined && fault.kind !== "Low") {
    isReleased = await leaveFailingDisk(context, handover, fault);
  } else {
    if (canShip) isReleased = await stopAndRelease(context, handover);
    if (!isReleased) isReleased = await releaseFailed(context, handover);
  }

  if (isReleased) await reportChangesOfWrongMaster(context, term);
  // After a release, the resync counts as planned and needs no pause of its own, because all
  // members take turns with the growing pauses of `FailedTerms`.
  return abortTerm(context, term, { reason, kind: "SteppedDown" }, isReleased);
}

/**
 * Checks the replicated files if the master has broken the rule for new and deleted databases. Such
 * a master may also have deleted files that an empty database didn't know. Any change is reported
 * as damage, so that the disk is repaired.
 */
async function reportChangesOfWrongMaster(context: MemberContext, term: Term): Promise<void> {
  const { inherited, fileSet } = term.shipper;
  if (inherited.violation === undefined) return;
  try {
    await context.replication.checkBeforeRestart(fileSet, term.isShipped, context.forceStop);
  } catch (error) {
    // The check has reported the damage.
    if (!hasCode(error, "LocalDamaged")) throw error;
  }
}

/**
 * Ends the term because this member was told to stop. It announces the stop, unless that is forced,
 * or the master is paused or doesn't run. Then it stops the master, and tries to ship its last
 * writes and to release the epoch to any standby. Returns Fencing, with End after it, which says
 * whether writes may have stayed on this disk. If `mayLeaveToSuccessor`, it only stops the master.
 */
async function stop(
  context: MemberContext,
  term: Term,
  endSupervision: () => Promise<void>,
): Promise<Next> {
  const { deps, forceStop, supervisor, terms } = context;
  const failed = supervisor.failure && terms.failed.recordOwnFailure(supervisor.failure);
  const handover: Handover = { to: "", term, failed, lap: () => {} };
  deps.logger.info(
    { epoch: term.epoch },
    "Stopping: the master ends, its last writes are shipped, and the epoch is released",
  );

  const isServing = deps.master.running && !term.clock.isPaused;
  if (!forceStop.aborted && isServing && !mayLeaveToSuccessor(context, term)) {
    const mayWait = mayWaitForTables(context, term);
    // A checkpoint is free only while the master serves. Otherwise the clients would wait for it.
    const skipsCheckpoint = deps.hooks?.isMasterEvicted?.() === true;
    await announce(context, { ...handover, mayWait, skipsCheckpoint }).catch((error: unknown) => {
      deps.logger.warn(
        { err: error },
        `Can't announce the stop, stopping anyway: ${messageOf(error)}`,
      );
    });
  }

  await endSupervision();
  let shipped = false;
  if (mayLeaveToSuccessor(context, term)) {
    deps.logger.warn(
      { epoch: term.epoch },
      "The bucket is unavailable, so this member stops without a release. Its successor has the acknowledged writes too",
    );
    await stopMaster(context, handover);
  } else {
    const fault = diskFailure(context, term);
    const isHanging = fault?.kind === "Hangs";
    const isReleased = await releaseTo(context, handover, isHanging ? fault : undefined);
    shipped = isReleased && !isHanging && !deps.master.running;
  }

  const reason = "stopping on request";
  term.abort(reason);
  return { to: "Fencing", reason, after: stopped(context.status, !shipped) };
}

/**
 * Returns whether the bucket is unavailable, and a successor that still grants has all that the
 * master has acknowledged. Waiting for the bucket would then only delay that successor, which may
 * have it, and takes over once the pings stop.
 */
function mayLeaveToSuccessor({ deps }: MemberContext, term: Term): boolean {
  const isProtected = deps.hooks?.protectsWrites?.() === true;
  return isProtected && term.writer.pieces?.isCutOff === true && !term.clock.isPaused;
}

/**
 * Takes the waiting undo request and runs it, which ends the term. Returns the state Fencing, or
 * undefined if no request waits or it is refused, so that this member stays primary.
 */
async function undo(
  context: MemberContext,
  term: Term,
  endSupervision: () => Promise<void>,
): Promise<Next | undefined> {
  const pending = context.undos.take();
  if (pending === undefined) return undefined;
  try {
    const end = await runUndo(context, term, pending, endSupervision);
    if (end === "Refused") return undefined;
    if (end === "Failed") {
      return abortTerm(context, term, {
        reason: "a restore in place was interrupted",
        kind: "UndoFailed",
      });
    }
    context.memory.steppedDown = true;
    return abortTerm(context, term, { reason: "released the epoch for a restore in place" }, true);
  } catch (error) {
    return abortTermAfterError(context, term, error);
  }
}

/**
 * Runs a switchover: finds a standby that can take over, stops the master, ships its last writes,
 * and releases the epoch to that standby. Returns the state Fencing, or undefined if it gave up
 * before stopping the master, so that this member stays primary. Any failure rejects `pending`.
 */
async function switchOver(
  context: MemberContext,
  term: Term,
  pending: PendingSwitchover,
  endSupervision: () => Promise<void>,
): Promise<Next | undefined> {
  const { deps, switchovers, memory } = context;
  const { to: named = "", ofDisk } = pending.request;
  const to = named === "" ? ANY_STANDBY : named;
  const handover: Handover = { to, except: ofDisk?.except, term, lap: (step) => pending.lap(step) };
  pending.taken = true;
  const targetText = to === ANY_STANDBY ? "the first standby that answers" : to;
  deps.logger.info({ epoch: term.epoch, to }, `Switching over to ${targetText}`);

  let target: string;
  try {
    const skipsCheckpoint = localFault(context, term)?.kind === "CantShip";
    const mayWait = mayWaitForTables(context, term);
    target = await announce(context, { ...handover, mayWait, skipsCheckpoint });
  } catch (error) {
    term.signal.throwIfAborted();
    if (hasCode(error, "SwitchoverRefused")) {
      deps.logger.warn({ err: error }, `Refused the switchover: ${messageOf(error)}`);
      switchovers.fail(error);
      return undefined;
    }
    const message = `This member stays primary and its master kept running: ${messageOf(error)}`;
    deps.logger.warn({ err: error }, `The switchover failed. ${message}`);
    switchovers.fail(switchoverFailed(message, error));
    return undefined;
  }

  const fault = localFault(context, term);
  if (ofDisk !== undefined && fault === undefined) {
    deps.logger.info({}, "The disk works again, this member stays primary");
    switchovers.fail(switchoverFailed("The disk works again."));
    return undefined;
  }

  await endSupervision();
  const shipped = await releaseTo(context, { ...handover, to: target }, fault);
  if (shipped) {
    pending.release = { epoch: term.epoch, to: target };
    memory.steppedDown = true;
    void watchSwitchoverTarget(context, term, pending);
  } else {
    switchovers.fail(
      switchoverFailed(
        "The last writes could not be made durable in time. This member tries to stay primary.",
      ),
    );
  }

  const reason = shipped ? "handed over to another member" : "the switchover failed";
  return abortTerm(context, term, { reason, kind: "SwitchoverFailed" }, shipped);
}

/**
 * Stops the master, ships what the disk allows, and releases the epoch to `handover.to`. Returns
 * whether the epoch was released. The release records a disk failure if a fault is already `known`,
 * or if a hanging disk keeps the master from exiting.
 */
async function releaseTo(
  context: MemberContext,
  handover: Handover,
  known: DiskFault | undefined,
): Promise<boolean> {
  const releasedOrFault = known ?? (await stopAndReleaseUnlessDiskHangs(context, handover));
  if (typeof releasedOrFault === "boolean") return releasedOrFault;

  const { error } = releasedOrFault;
  const failure: Failure = { cause: "DiskFailed", code: codeOf(error), reason: error.message };
  const failed = { ...handover, failed: context.terms.failed.recordOwnFailure(failure) };
  return await (known
    ? leaveFailingDisk(context, failed, known)
    : releaseUnshipped(context, failed));
}

/**
 * Polls the log after a release until the pending switchover has succeeded or failed, which the
 * entries of the new primary decide. So the caller of the switchover need not wait until this
 * member has compared its disk with the log and follows it again. Never rejects.
 */
async function watchSwitchoverTarget(
  context: MemberContext,
  { writer }: Term,
  pending: PendingSwitchover,
): Promise<void> {
  const { deps, switchovers } = context;
  let { position } = writer;
  while (switchovers.pending === pending && !context.stop.aborted) {
    try {
      const entry = await context.replication.reader.next(position, context.stop);
      if (entry !== undefined) {
        position = entry.position;
        context.terms.observeAhead(entry);
        continue;
      }
    } catch (error) {
      deps.logger.debug(
        { err: error },
        `Can't read the entries of the target: ${messageOf(error)}`,
      );
    }
    await pause(deps.clock, TARGET_POLL_MS, context.stop);
  }
}
