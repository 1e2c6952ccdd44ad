import { hasCode, messageOf, MetaMasterError } from "../../base/errors.ts";
import { targetText } from "../../log/format/undos.ts";
import type { Draft } from "../../log/log-types.ts";
import type { RoleBoard } from "../role-board.ts";
import {
  announce,
  withShipTimeout,
  stopAndRelease,
  type HandoverDeps,
} from "../switchover/handover.ts";
import { ANY_STANDBY } from "../switchover/switchover-answers.ts";
import type { Term } from "../term/term.ts";
import { checkEpoch } from "./request-undo.ts";
import type { PendingUndo } from "./undo-requests.ts";

const lap = (): void => {};

/**
 * Runs a prepared undo on the primary, and settles `pending.result`. It works like a switchover
 * that appends the undo's entries just before the release. The return value says what became of the
 * term, not whether the undo succeeded:
 *
 * - `Refused`: the master was not touched, and the term continues.
 * - `Released`: the master is stopped, and the epoch is released.
 * - `Failed`: the master is stopped, but the epoch could not be released.
 *
 * Rejects after an error that comes once the supervision of the master has ended.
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

    // End the supervision of a failing master early, because it would let the lease run out.
    if (context.board.state.role !== "Primary" || !deps.master.running) await stop();
    const to = await findTarget(context, term, isStopping);
    if (!isStopping) check(term, pending);

    await stop();
    const beforeRelease = (): Promise<void> => commit(context, term, pending, to);
    const isReleased = await stopAndRelease(context, { to, term, lap, beforeRelease });
    // This has no effect if `commit` has already settled the result.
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

/**
 * Throws unless the undo can run now: it must be for this epoch, the bucket must lack nothing that
 * a restore needs, and the target must still be valid.
 */
function check(term: Term, { request, prepared }: PendingUndo): void {
  checkEpoch(request, term.epoch);
  // If the bucket lacks objects, only this disk may have the data to revert the undo.
  const { bucketProblem } = term.facts;
  if (bucketProblem !== undefined) throw bucketProblem;
  prepared.check(term.shipper.fileSet);
}

/**
 * Announces a handover, and returns the member that should be primary after the undo. It prefers a
 * standby, which starts its master sooner because this member's container or pod must be replaced.
 * Returns this member if no standby can take over or, with `isStopping`, if the announcement
 * fails.
 */
async function findTarget(context: HandoverDeps, term: Term, isStopping: boolean): Promise<string> {
  try {
    return await announce(context, { to: ANY_STANDBY, term, lap });
  } catch (error) {
    term.signal.throwIfAborted();
    if (isStopping || hasCode(error, "SwitchoverRefused")) return context.config.member;
    throw error;
  }
}

/**
 * Checks the undo once more, appends its entries to the log, and settles `pending.result`. Never
 * rejects, because the epoch is released in any case. The next claim discards an incomplete undo.
 */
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
    withShipTimeout(context, term, (signal) => {
      term.enter("Undoing");
      isSent = !draft.more;
      return term.track(term.writer.append(draft, signal));
    });

  try {
    // Wait for the background tasks, so that no trim removes a table between the check and the
    // undo.
    await withShipTimeout(context, term, () => term.untilTasksEnded());
    check(term, pending);
    const { fileSet } = term.shipper;
    await term.track(prepared.commit(fileSet, append, term.signal));

    const replaced = fileSet.position.slot;
    deps.logger.warn(
      { ...request, replaced },
      `Restored the cluster in place to ${targetText(prepared.to)}. To revert this, restore to slot ${replaced}`,
    );
    result.resolve({ replaced, target });
  } catch (error) {
    const failure = isSent ? unconfirmed(error) : undoFailed(messageOf(error), error);
    deps.logger.error({ err: error, ...request }, failure.message);
    result.reject(failure);
  }
}

/** Builds the error for an undo that has certainly not taken effect. */
function undoFailed(why: string, cause?: unknown): MetaMasterError {
  return new MetaMasterError("UndoFailed", `The cluster was not restored: ${why}`, { cause });
}

/** Builds the error for an undo whose last entry was sent, and may or may not be in the log. */
function unconfirmed(cause: unknown): MetaMasterError {
  const message = `The bucket has not confirmed the last entry of the undo: ${messageOf(cause)}`;
  return new MetaMasterError("UndoUnconfirmed", message, { cause });
}
