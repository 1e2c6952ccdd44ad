import { CANCELLED, pause, Scope, untilAborted } from "../../base/concurrency/scope.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import { undoRefusal, undoRefused } from "../../replica/undo/undo-refusal.ts";
import type { UndoRequest } from "../../replica/undo/undo-watch.ts";
import type { LogTracker } from "../log-tracker.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import type { RoleBoard } from "../role-board.ts";
import type { FailedTerms } from "../rules/failed-terms.ts";
import type { Switchovers } from "../switchover/switchover.ts";
import type { Term } from "../term/term.ts";
import type { UndoRequests, UndoResult, UndoSteps } from "./undo-requests.ts";

const POLL_MS = 200;

interface UndoFacts {
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
  readonly board: RoleBoard;
  /** See `KnownTerms`. */
  readonly terms: {
    readonly failed: FailedTerms;
    readonly lastPrimary: { readonly member: string; readonly epoch: number } | undefined;
  };
  /** See `MemberMemory`. */
  readonly memory: {
    readonly replication?: Replication | undefined;
    readonly standby?: { readonly tracker: LogTracker } | undefined;
    readonly term?: Term | undefined;
  };
  readonly undos: UndoRequests;
  readonly switchovers: Pick<Switchovers, "pending">;
}

/**
 * Checks an undo request, downloads its target, and queues it for this member's current or next
 * term as primary. Resolves when the undo is in the log. If the same request is already running, it
 * waits for that one. See `Member.undo` for what a rejection means.
 */
export async function requestUndo(
  facts: UndoFacts,
  request: UndoRequest,
  signal: AbortSignal,
): Promise<UndoResult> {
  const { undos, switchovers, memory } = facts;
  const running = undos.resultOf(request);
  if (running !== undefined) return await untilAborted(running, signal);

  checkAllowed(facts);
  // This call is only a check. It throws if this member may not begin the download.
  if (!undos.hasDownloaded(request)) fileSetToDownloadFor(facts, request);
  const { replication } = memory;
  if (replication === undefined) throw notLeadingError(facts);
  if (undos.isRunning || switchovers.pending !== undefined) {
    throw undoRefused(
      "A switchover or another restore is running.",
      "Try again when it has ended.",
    );
  }

  const steps: UndoSteps = {
    download: (onProgress, inner) => {
      const current = fileSetToDownloadFor(facts, request);
      return replication.prepareUndo(request, { current, onProgress }, inner);
    },
    discard: replication.discardUndo,
    untilAble: async (inner) => {
      while (undoOpportunity(facts) === undefined) await facts.deps.clock.sleep(POLL_MS, inner);
    },
    check: (prepared) => {
      // The setting may have changed during a download of hours.
      checkAllowed(facts);
      prepared.check(fileSetToUndo(facts, request));
    },
    // Wake a standby, so that it claims at once.
    onWaiting: () => facts.deps.election.changed.notify(),
  };

  const scope = new Scope();
  void abortIfLedElsewhere(facts, scope.signal);
  return await undos.run(request, steps, signal).finally(() => scope.abort(CANCELLED));
}

/** Throws if this member's settings don't allow an undo. */
function checkAllowed({ config }: UndoFacts): void {
  const refusal = undoRefusal(config);
  if (refusal !== undefined) throw refusal;
}

/**
 * Returns the epoch in which this member could run an undo now, and a getter for the state of the
 * files that the undo would replace. Returns undefined if it can't run one.
 *
 * A primary can, whatever its master does, and so can a member that is being promoted. A standby
 * can while no member leads because the last term has failed. It then claims the next epoch.
 */
function undoOpportunity({
  board,
  terms,
  memory,
}: UndoFacts): { readonly epoch: number; readonly fileSet: () => FileSet } | undefined {
  const { role } = board.state;
  const { term } = memory;
  const tracker = memory.standby?.tracker;
  if (term?.shipStatus !== undefined && !term.signal.aborted) {
    return { epoch: term.epoch, fileSet: () => term.shipper.fileSet };
  }

  const mayClaim = role === "Standby" && terms.failed.isBetweenTerms;
  if (tracker === undefined || (!mayClaim && role !== "Promoting")) return undefined;
  return { epoch: term?.epoch ?? tracker.epoch + 1, fileSet: () => tracker.fileSet };
}

/**
 * Returns the current state of the files, which the undo would replace. Throws `NotPrimary` if this
 * member can't run an undo now, and `UndoRefused` if the request is for another epoch.
 */
function fileSetToUndo(facts: UndoFacts, request: UndoRequest): FileSet {
  const chance = undoOpportunity(facts);
  if (chance === undefined) throw notLeadingError(facts);
  checkEpoch(request, chance.epoch);
  return chance.fileSet();
}

/**
 * Returns the current state of the files, which determines what the undo must download. It throws
 * like `fileSetToUndo` if this member can't run the undo, with one exception: a standby may already
 * download while another member retries a failing master.
 */
function fileSetToDownloadFor(facts: UndoFacts, request: UndoRequest): FileSet {
  const { board, terms, memory } = facts;
  const { failed, lastPrimary } = terms;
  const tracker = board.state.role === "Standby" ? memory.standby?.tracker : undefined;
  const isRetrying = lastPrimary?.epoch === request.epoch && failed.includes(lastPrimary.member);
  return tracker !== undefined && isRetrying ? tracker.fileSet : fileSetToUndo(facts, request);
}

/**
 * Runs until `signal` aborts, and aborts the undo with `NotPrimary` if another member seems to lead
 * with a working master. A standby may have missed a release that lists failures, so it first waits
 * for as long as a failing term would take.
 */
async function abortIfLedElsewhere(facts: UndoFacts, signal: AbortSignal): Promise<void> {
  const { config, deps, board, terms, undos } = facts;
  const { clock } = deps;
  const termMs = 2 * config.failover.restartGraceMs + config.leaseMs;

  let sinceMs = clock.monotonicMs();
  while (!signal.aborted) {
    const nowMs = clock.monotonicMs();
    if (board.state.role !== "Standby" || terms.failed.members.length > 0) sinceMs = nowMs;
    else if (nowMs - sinceMs > termMs) undos.abort(notLeadingError(facts));
    await pause(clock, POLL_MS, signal);
  }
}

/** Builds the `NotPrimary` error for an undo, with a hint at the current primary if it is known. */
function notLeadingError({ config, board, terms: { lastPrimary } }: UndoFacts): MetaMasterError {
  const { role } = board.state;
  const isOther = lastPrimary !== undefined && lastPrimary.member !== config.member;
  return new MetaMasterError(
    "NotPrimary",
    `Member ${config.member} is ${role}, not Primary. Nothing was changed.`,
    { ...(isOther ? { hint: `Run it on ${lastPrimary.member}.` } : {}), details: { role } },
  );
}

/** Throws `UndoRefused` unless the undo was requested for this epoch. */
export function checkEpoch(request: UndoRequest, epoch: number): void {
  if (request.epoch === epoch) return;
  throw undoRefused(
    `The request is for epoch ${request.epoch}, but this member is at epoch ${epoch}.`,
    "Run `metamaster restore --in-place` without --yes to see the current plan.",
  );
}
