import { hasCode, messageOf, MetaMasterError } from "../../base/errors.ts";
import { targetText } from "../../log/format/undos.ts";
import type { Draft } from "../../log/log-types.ts";
import type { RoleBoard } from "../role-board.ts";
import { announce, inShipTime, stopAndRelease, type HandoverDeps } from "../switchover/handover.ts";
import { ANY_STANDBY } from "../switchover/switchover-answers.ts";
import type { Term } from "../term/term.ts";
import { checkEpoch } from "./request-undo.ts";
import type { PendingUndo } from "./undo-requests.ts";

const lap = (): void => {};

/**
 * A switchover that appends the undo's group before the release (docs/decisions/0044). Settles the
 * result. `Refused`: the master was not touched, and the term continues.
 */
export async function runUndo(
  context: HandoverDeps & { readonly board: RoleBoard },
  term: Term,
  pending: PendingUndo,
  endSupervision: () => Promise<void>,
): Promise<"Refused" | "Released" | "Failed"> {
  const { deps } = context;
  const { request, prepared, result } = pending;
  let isStopping = false;
  const stop = async (): Promise<void> => {
    isStopping = true;
    await endSupervision();
    term.enter("Undoing");
  };
  try {
    check(term, pending);
    deps.logger.warn(
      { ...request },
      `Restoring the cluster in place to ${targetText(prepared.to)}`,
    );
    // The supervision of a failing master would let the lease run out.
    if (context.board.state.role !== "Primary" || !deps.master.running) await stop();
    const to = await findTarget(context, term, isStopping);
    if (!isStopping) check(term, pending);
    await stop();
    const beforeRelease = (): Promise<void> => commit(context, term, pending, to);
    const isReleased = await stopAndRelease(context, { to, term, lap, beforeRelease });
    result.reject(undoFailed("The master's last writes could not be made durable in time."));
    return isReleased ? "Released" : "Failed";
  } catch (error) {
    const isRefusal = hasCode(error, "UndoRefused", "UndoRepeated", "TargetTooOld");
    result.reject(isRefusal ? error : undoFailed(messageOf(error), error));
    if (isStopping) throw error;
    deps.logger.warn({ err: error }, `Refused to restore in place: ${messageOf(error)}`);
    return "Refused";
  }
}

function check(term: Term, { request, prepared }: PendingUndo): void {
  checkEpoch(request, term.epoch);
  // Only this disk may have what takes the undo back.
  const { bucketProblem } = term.facts;
  if (bucketProblem !== undefined) throw bucketProblem;
  prepared.check(term.shipper.image);
}

/** A standby starts its master sooner than this member, whose container or pod must be replaced. */
async function findTarget(context: HandoverDeps, term: Term, isStopping: boolean): Promise<string> {
  try {
    return await announce(context, { to: ANY_STANDBY, term, lap });
  } catch (error) {
    term.signal.throwIfAborted();
    if (isStopping || hasCode(error, "SwitchoverRefused")) return context.config.member;
    throw error;
  }
}

/** Never rejects: the epoch is released in any case, and the next claim discards an open group. */
async function commit(
  context: HandoverDeps,
  term: Term,
  pending: PendingUndo,
  target: string,
): Promise<void> {
  const { deps } = context;
  const { request, prepared, result } = pending;
  let isSent = false;
  const append = (draft: Draft): Promise<void> =>
    inShipTime(context, term, (signal) => {
      term.enter("Undoing");
      isSent = !draft.more;
      return term.track(term.writer.append(draft, signal));
    });
  try {
    // No trim may name a table between the check and the group.
    await inShipTime(context, term, () => term.tasksEnded());
    check(term, pending);
    const { image } = term.shipper;
    await term.track(prepared.commit(image, append, term.signal));
    const replaced = image.position.slot;
    deps.logger.warn(
      { ...request, replaced },
      `Restored the cluster in place to ${targetText(prepared.to)}. Slot ${replaced} takes that back`,
    );
    result.resolve({ replaced, target });
  } catch (error) {
    const failure = isSent ? unconfirmed(error) : undoFailed(messageOf(error), error);
    deps.logger.error({ err: error, ...request }, failure.message);
    result.reject(failure);
  }
}

function undoFailed(why: string, cause?: unknown): MetaMasterError {
  return new MetaMasterError("UndoFailed", `The cluster was not restored: ${why}`, { cause });
}

function unconfirmed(cause: unknown): MetaMasterError {
  const message = `The bucket has not confirmed the last entry of the undo: ${messageOf(cause)}`;
  return new MetaMasterError("UndoUnconfirmed", message, { cause });
}
