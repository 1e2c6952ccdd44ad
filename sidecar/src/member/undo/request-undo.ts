import { CANCELLED, pause, Scope, untilAborted } from "../../base/concurrency/scope.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import { undoRefusal, undoRefused } from "../../replica/undo/undo-refusal.ts";
import type { UndoRequest } from "../../replica/undo/undo-watch.ts";
import type { MemberContext } from "../member-context.ts";
import type { UndoResult, UndoSteps } from "./undo-requests.ts";

const POLL_MS = 200;

type UndoFacts = Pick<
  MemberContext,
  "config" | "deps" | "board" | "terms" | "memory" | "undos" | "switchovers"
>;

/** Downloads the target, and gives the undo to a term of this member. See `Member.undo`. */
export async function requestUndo(
  facts: UndoFacts,
  request: UndoRequest,
  signal: AbortSignal,
): Promise<UndoResult> {
  const { undos, switchovers, memory } = facts;
  const running = undos.resultOf(request);
  if (running !== undefined) return await untilAborted(running, signal);
  checkAllowed(facts);
  if (!undos.hasDownloaded(request)) imageToDownloadFor(facts, request);
  const { replication } = memory;
  if (replication === undefined) throw notLeading(facts);
  if (undos.isRunning || switchovers.pending !== undefined)
    throw undoRefused(
      "A switchover or another restore is running.",
      "Try again when it has ended.",
    );
  const steps: UndoSteps = {
    download: (onProgress, inner) => {
      const current = imageToDownloadFor(facts, request);
      return replication.prepareUndo(request, { current, onProgress }, inner);
    },
    discard: replication.discardUndo,
    untilAble: async (inner) => {
      while (chanceOf(facts) === undefined) await facts.deps.clock.sleep(POLL_MS, inner);
    },
    check: (prepared) => {
      // The setting may have changed during a download of hours.
      checkAllowed(facts);
      prepared.check(imageToUndo(facts, request));
    },
    // A standby claims at once.
    onWaiting: () => facts.deps.election.changed.notify(),
  };
  const scope = new Scope();
  void abortIfLedElsewhere(facts, scope.signal);
  return await undos.run(request, steps, signal).finally(() => scope.abort(CANCELLED));
}

function checkAllowed({ config }: UndoFacts): void {
  const refusal = undoRefusal(config);
  if (refusal !== undefined) throw refusal;
}

/**
 * The epoch in which this member could undo now. A primary can, whatever its master does. So can a
 * standby while no member leads because the master fails everywhere: it claims the next epoch.
 */
function chanceOf({
  board,
  terms,
  memory,
}: UndoFacts): { readonly epoch: number; readonly image: () => ImageState } | undefined {
  const { role } = board.state;
  const [{ term }, tracker] = [memory, memory.standby?.tracker];
  if (term?.shipStatus !== undefined && !term.signal.aborted)
    return { epoch: term.epoch, image: () => term.shipper.image };
  const mayClaim = role === "Standby" && terms.failed.isBetweenTerms;
  if (tracker === undefined || (!mayClaim && role !== "Promoting")) return undefined;
  return { epoch: term?.epoch ?? tracker.epoch + 1, image: () => tracker.image };
}

/** The image that this member would replace in the epoch of the request. Throws if it can't. */
function imageToUndo(facts: UndoFacts, request: UndoRequest): ImageState {
  const chance = chanceOf(facts);
  if (chance === undefined) throw notLeading(facts);
  checkEpoch(request, chance.epoch);
  return chance.image();
}

/** A standby need not wait with its download while another member tries a failing master again. */
function imageToDownloadFor(facts: UndoFacts, request: UndoRequest): ImageState {
  const { board, terms, memory } = facts;
  const { failed, lastPrimary } = terms;
  const tracker = board.state.role === "Standby" ? memory.standby?.tracker : undefined;
  const isRetrying = lastPrimary?.epoch === request.epoch && failed.includes(lastPrimary.member);
  return tracker !== undefined && isRetrying ? tracker.image : imageToUndo(facts, request);
}

/** A standby may have missed a release that names failures, so it waits for the next one. */
async function abortIfLedElsewhere(facts: UndoFacts, signal: AbortSignal): Promise<void> {
  const { config, deps, board, terms, undos } = facts;
  const { clock } = deps;
  const termMs = 2 * config.failover.restartGraceMs + config.leaseMs;
  for (let sinceMs = clock.monotonicMs(); !signal.aborted; await pause(clock, POLL_MS, signal)) {
    const nowMs = clock.monotonicMs();
    if (board.state.role !== "Standby" || terms.failed.members.length > 0) sinceMs = nowMs;
    else if (nowMs - sinceMs > termMs) undos.abort(notLeading(facts));
  }
}

function notLeading({ config, board, terms: { lastPrimary } }: UndoFacts): MetaMasterError {
  const { role } = board.state;
  const isOther = lastPrimary !== undefined && lastPrimary.member !== config.member;
  return new MetaMasterError(
    "NotPrimary",
    `Member ${config.member} is ${role}, not Primary. Nothing was changed.`,
    { ...(isOther ? { hint: `Run it on ${lastPrimary.member}.` } : {}), details: { role } },
  );
}

export function checkEpoch(request: UndoRequest, epoch: number): void {
  if (request.epoch === epoch) return;
  throw undoRefused(
    `The request is for epoch ${request.epoch}, but this member is at epoch ${epoch}.`,
    "Run `metamaster restore --in-place` without --yes to see the current plan.",
  );
}
