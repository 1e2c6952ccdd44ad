import { hasCode, messageOf, MetaMasterError } from "../../base/errors.ts";
import { noteSuccessor, stopped, type MemberContext, type Next } from "../member-context.ts";
import { announce, releaseFailed, stopAndRelease, type Handover } from "../switchover/handover.ts";
import { canaryReason } from "../switchover/failed-canary.ts";
import { pause, Scope } from "../../base/concurrency/scope.ts";
import { superviseMaster, type MasterFailure } from "../supervise-master.ts";
import { handOverIfCutOff } from "../switchover/cut-off-primary.ts";
import { ANY_STANDBY } from "../switchover/switchover-answers.ts";
import { switchoverFailed, type PendingSwitchover } from "../switchover/switchover.ts";
import type { Term } from "../term.ts";
import { runUndo } from "../undo/run-undo.ts";

const successorPollMs = 100;

type Event =
  | { readonly kind: "Lost"; readonly reason: string }
  | { readonly kind: "Failed"; readonly failure: MasterFailure }
  | { readonly kind: "Damaged"; readonly reason: string }
  | { readonly kind: "Stop" }
  | { readonly kind: "Undo" }
  | { readonly kind: "Switchover"; readonly pending: PendingSwitchover };

/** Runs the master from its first start in this epoch to the end of the term. */
export async function runPrimary(context: MemberContext, term: Term): Promise<Next> {
  // This member may have claimed only for an undo, because the master fails at every start.
  if (context.memory.undos.waiting !== undefined) {
    const next = await undo(context, term, async () => {});
    if (next !== undefined) return next;
  }
  const supervision = new Scope(term.signal);
  const failed = term.track(superviseMaster(context, term, supervision.signal));
  if (context.config.settings.election === "Lease")
    void term.track(handOverIfCutOff(context, supervision.signal));
  try {
    for (;;) {
      const event = await nextEvent(context, term, failed);
      const next = await act(context, term, event, async () => {
        supervision.abort(new MetaMasterError("TermEnded", "the term is ending"));
        await failed;
      });
      if (next !== undefined) return next;
    }
  } catch (error) {
    return fencing(context, term, error);
  } finally {
    supervision.abort(new MetaMasterError("TermEnded", "the term has ended"));
  }
}

async function nextEvent(
  context: MemberContext,
  term: Term,
  failed: Promise<MasterFailure | undefined>,
): Promise<Event> {
  const scope = new Scope();
  const { signal } = scope;
  try {
    return await Promise.race([
      onAbort(term.signal, signal).then((reason): Event => ({
        kind: "Lost",
        reason: messageOf(reason),
      })),
      onAbort(context.stop, signal).then((): Event => ({ kind: "Stop" })),
      failed.then((failure): Event =>
        failure === undefined
          ? { kind: "Lost", reason: messageOf(term.signal.reason) }
          : { kind: "Failed", failure },
      ),
      term.canaryFailure.promise.then((reason): Event => ({
        kind: "Failed",
        failure: { reason, canShip: true, isCanary: true },
      })),
      // These reject only after another event has won the race.
      context.deps.damage
        .wait(signal)
        .then(({ message }): Event => ({ kind: "Damaged", reason: message })),
      context.switchovers.next(signal).then((pending): Event => ({ kind: "Switchover", pending })),
      context.memory.undos.untilWaiting(signal).then((): Event => ({ kind: "Undo" })),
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

/** Undefined: stay primary. */
async function act(
  context: MemberContext,
  term: Term,
  event: Event,
  endSupervision: () => Promise<void>,
): Promise<Next | undefined> {
  switch (event.kind) {
    case "Lost":
      return fencing(context, term, term.signal.reason ?? event.reason);
    case "Failed":
      await endSupervision();
      return await stepDown(context, term, event.failure);
    case "Damaged":
      await endSupervision();
      return await stepDown(context, term, {
        reason: event.reason,
        canShip: context.deps.damage.isOnlyTables && !term.shipper.hasEnded,
      });
    case "Stop":
      return await stop(context, term, endSupervision);
    case "Undo":
      return await undo(context, term, endSupervision);
    case "Switchover":
      break;
  }
  return await switchOver(context, term, event.pending, endSupervision);
}

function fencing(context: MemberContext, term: Term, error: unknown, isPlanned = false): Next {
  const reason = messageOf(error);
  term.abort(reason);
  const { minMs } = context.config.retry;
  const after: Next = { to: "Syncing", reason, cause: error, pauseMs: minMs, isPlanned };
  return { to: "Fencing", reason, after };
}

/** The master keeps failing here, or the disk is damaged; another member may do better. */
async function stepDown(
  context: MemberContext,
  term: Term,
  { reason: failure, canShip, isCanary = false }: MasterFailure,
): Promise<Next> {
  const { memory, deps } = context;
  const reason = `the master could not be kept running: ${failure}`;
  deps.logger.error(
    { epoch: term.epoch, failure },
    `Stepping down, another member may take over: ${reason}`,
  );
  memory.steppedDown = true;
  const failed = memory.failedTerms.add(isCanary ? canaryReason(failure) : failure);
  term.fallback = memory.canaryFallback() ?? term.fallback;
  const handover: Handover = { to: term.fallback ?? "", term, failed, isCanary, lap: () => {} };
  const isReleased = canShip && (await stopAndRelease(context, handover));
  // After a release all members take turns, with the growing pauses of `FailedTerms`.
  const isPlanned = isReleased || (await releaseFailed(context, term, failed));
  return fencing(context, term, reason, isPlanned);
}

async function stop(
  context: MemberContext,
  term: Term,
  endSupervision: () => Promise<void>,
): Promise<Next> {
  const { deps, forceStop, memory } = context;
  const { masterFailure, failedTerms } = memory;
  const failed = masterFailure === undefined ? undefined : failedTerms.add(masterFailure);
  const handover: Handover = { to: "", term, failed, lap: () => {} };
  deps.logger.info(
    { epoch: term.epoch },
    "Stopping: the master ends, its last writes are shipped, and the epoch is released",
  );
  if (!forceStop.aborted && deps.master.running) {
    await announce(context, handover).catch((error: unknown) => {
      deps.logger.warn(
        { err: error },
        `Can't announce the stop, stopping anyway: ${messageOf(error)}`,
      );
    });
  }
  await endSupervision();
  const shipped = await stopAndRelease(context, handover);
  const reason = "stopping on request";
  term.abort(reason);
  return { to: "Fencing", reason, after: stopped(context, !shipped) };
}

async function undo(
  context: MemberContext,
  term: Term,
  endSupervision: () => Promise<void>,
): Promise<Next | undefined> {
  const pending = context.memory.undos.take();
  if (pending === undefined) return undefined;
  try {
    const end = await runUndo(context, term, pending, endSupervision);
    if (end === "Refused") return undefined;
    if (end === "Failed") return fencing(context, term, "a restore in place was interrupted");
    context.memory.steppedDown = true;
    return fencing(context, term, "released the epoch for a restore in place", true);
  } catch (error) {
    return fencing(context, term, error);
  }
}

async function switchOver(
  context: MemberContext,
  term: Term,
  pending: PendingSwitchover,
  endSupervision: () => Promise<void>,
): Promise<Next | undefined> {
  const { deps, switchovers, memory } = context;
  const { to: named = "" } = pending.request;
  const to = named === "" ? ANY_STANDBY : named;
  const handover: Handover = { to, term, lap: (step) => pending.lap(step) };
  pending.taken = true;
  deps.logger.info(
    { epoch: term.epoch, to },
    `Switching over to ${to === ANY_STANDBY ? "the first standby that answers" : to}`,
  );
  let successor: string;
  try {
    successor = await announce(context, handover);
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
  await endSupervision();
  const shipped = await stopAndRelease(context, { ...handover, to: successor });
  if (shipped) {
    pending.release = { epoch: term.epoch, to: successor };
    memory.steppedDown = true;
    void reportSuccessor(context, term, pending);
  } else {
    switchovers.fail(
      switchoverFailed(
        "The last writes could not be made durable in time. This member tries to stay primary.",
      ),
    );
  }
  return fencing(
    context,
    term,
    shipped ? "handed over to another member" : "the switchover failed",
    shipped,
  );
}

/**
 * Reads the successor's entries while this member still compares its disk with the log, so that the
 * caller of the switchover need not wait for that. Never rejects.
 */
async function reportSuccessor(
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
        noteSuccessor(context, entry);
        continue;
      }
    } catch (error) {
      deps.logger.debug(
        { err: error },
        `Can't read the entries of the successor: ${messageOf(error)}`,
      );
    }
    await pause(deps.clock, successorPollMs, context.stop);
  }
}
