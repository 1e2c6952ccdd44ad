import { hasCode, MetaMasterError } from "../../base/errors.ts";
import type { Reconciled } from "../../replica/reconcile/reconciled.ts";
import { stopAfterMs } from "../election/deadlines.ts";
import type { Candidacy } from "../election/election.ts";

// Who may claim, and when? `whyNotCandidate` says who, the election's candidacy says when
// (`mayTakeLease` or `candidacyByLog`), and `standbyStep` puts both together.

/**
 * A standby that hasn't read the log for this long is no candidate, because it would be slow to
 * take over.
 */
const UNREAD_MS_MAX = 10_000;

/** The facts that decide whether a standby could take over. */
export interface CandidateFacts {
  /** How this disk relates to the log. */
  readonly reconciled: Reconciled["state"];
  /** This member may initialize the cluster without data (`Beginning.mayBeEmpty`). */
  readonly mayBeginEmpty: boolean;
  /** The number of replicated files that this member would start from. */
  readonly replicatedFiles: number;
  /** This process has given up leadership. */
  readonly steppedDown: boolean;
  /** An undo waits for this member to become primary. */
  readonly hasUndo: boolean;
  /** Why the master can't be started now. */
  readonly masterError: Error | undefined;
  /** Set while the master of a hot standby has not loaded its state, or built its databases. */
  readonly loadError: Error | undefined;
  /** Why the disk takes no writes (`DiskCheck.error`). */
  readonly diskError: Error | undefined;
  /**
   * The bucket has passed its check, the disk matches the log, and the member has joined the
   * election.
   */
  readonly hasJoined: boolean;
  /** Why the election excludes this member (`Election.ineligibleReason`). */
  readonly electionError: Error | undefined;
  /** Set while this member backs off after a failure of its master. See `FailedTerms`. */
  readonly pause: Error | undefined;
  /**
   * The time since this standby last made progress in the log: it finished a poll, read an entry,
   * or downloaded bytes for one. One failed poll changes nothing.
   */
  readonly unreadMs: number;
  readonly leaseMs: number;
}

/**
 * Returns why this standby would not take over if the primary failed now, or undefined if it would
 * (rule 9 in docs/protocol.md). The claim, the answer to a switchover and the status all use this
 * function.
 */
export function whyNotCandidate(facts: CandidateFacts): Error | undefined {
  const lasting = whyNoMaster(facts) ?? facts.diskError ?? facts.electionError;
  if (lasting !== undefined) return lasting;
  if (facts.pause !== undefined && !facts.hasUndo) return facts.pause;
  if (!facts.hasJoined) {
    return new MetaMasterError("StandbyStarting", "It has not joined the election yet.");
  }

  const limitMs = Math.max(UNREAD_MS_MAX, stopAfterMs(facts.leaseMs));
  // A loading master comes last, because it is no error and must not hide one.
  if (facts.unreadMs < limitMs) return facts.loadError;
  const seconds = Math.round(limitMs / 1000);
  return new MetaMasterError("LogUnread", `It has not read the log for more than ${seconds} s.`);
}

/**
 * Returns why this standby should not be the successor, or undefined if it should. Unlike
 * `whyNotCandidate`, it ignores outages that the primary probably shares. So an unreachable API
 * server doesn't count. An unread log counts only since the primary last reported that it lacks the
 * bucket, which was `cutOffAgoMs` ago.
 */
export function whyNotSuccessor(facts: CandidateFacts, cutOffAgoMs: number): Error | undefined {
  const { electionError, unreadMs } = facts;
  return whyNotCandidate({
    ...facts,
    electionError: hasCode(electionError, "LeaseUnreachable") ? undefined : electionError,
    unreadMs: Math.min(unreadMs, cutOffAgoMs),
  });
}

/**
 * Returns why this member can't run a master: it has no data to start from, or the master can't be
 * started. As primary it would only block the others. Returns undefined if it can run one, or needs
 * no master for its work.
 */
function whyNoMaster(facts: CandidateFacts): Error | undefined {
  const { reconciled, mayBeginEmpty, replicatedFiles } = facts;
  // Shipping its own last writes needs no master, and they would go to quarantine if another member
  // claimed. An undo needs none either.
  if (isOwnEpoch(facts) || (facts.hasUndo && replicatedFiles > 0)) return undefined;
  const hasData = reconciled === "Adoptable" || reconciled === "Ahead" || replicatedFiles > 0;
  if (hasData || mayBeginEmpty) return facts.masterError;
  return new MetaMasterError(
    "AdoptionPending",
    "This cluster starts with the data of its founder, which is not in the bucket yet.",
  );
}

/**
 * Returns whether this member may claim without waiting for a lease. That is so if the last claim
 * came from an earlier process in this data directory, and this process has not given up
 * leadership.
 */
export function isOwnEpoch(facts: Pick<CandidateFacts, "reconciled" | "steppedDown">): boolean {
  return facts.reconciled === "Ahead" && !facts.steppedDown;
}

/** What a standby knows once its wait for the primary's next ping has timed out. */
export interface Silence {
  /** The last poll was sent after that timeout. */
  readonly hasPolledSince: boolean;
  /** The log's last entry names this connection, and this standby has not left (`mayRelease`). */
  readonly isNamed: boolean;
  /** Another `failover.detection` has passed since that timeout. */
  readonly isLong: boolean;
}

/** What a standby knows after a poll of the log. */
export interface StandbyFacts {
  readonly candidate: CandidateFacts;
  /** The poll has found no new entry. */
  readonly isAtEnd: boolean;
  /**
   * Whose tails the log's last entry lists. A claim must not directly follow an entry with tails,
   * so a standby has to release the epoch first.
   *
   * - `Own`: this member has one of the tails, and it is intact.
   * - `GivenUp`: a person has accepted their loss.
   * - `Others`: this member must wait for a member with an intact tail.
   */
  readonly tails: "None" | "Own" | "GivenUp" | "Others";
  readonly silence: Silence | undefined;
  /** The primary may lead by its successor's grants. See `PrimaryLink.mayBeLeading`. */
  readonly mayBeLeading: boolean;
  /** Another member goes first. See `HeadStart` and `TailComparison`. */
  readonly yields: boolean;
  /** This standby has wanted to lead since it joined the election, so it may hold the Lease. */
  readonly mayHoldLease: boolean;
}

/** What a standby does after a poll of the log. */
export type StandbyStep =
  /** Poll again: at once, or after the election's delay. */
  | { readonly action: "Wait"; readonly pollsAtOnce: boolean }
  /** Forget the silent connection, which gives no right to take over, and decide again. */
  | { readonly action: "HangUp" }
  /**
   * Append the writes that only the tail has, and end the primary's epoch. This fences the primary,
   * as a claim does.
   */
  | { readonly action: "Release"; readonly as: "Successor" | "Candidate" }
  | { readonly action: "Claim"; readonly candidacy: Candidacy }
  /** Give up the Lease, which would block the members that can take over. */
  | { readonly action: "LeaveElection" };

/**
 * Returns why a standby that has just polled the log must not claim, or undefined if nothing is
 * against it.
 *
 * Unlike `whyNotCandidate`, it ignores how slow that poll was. It also ignores the election's
 * error, because the election gives no candidacy then, and only its further attempts can clear that
 * error.
 */
export function whyNotClaim(facts: CandidateFacts): Error | undefined {
  return whyNotCandidate({ ...facts, unreadMs: 0, electionError: undefined });
}

/**
 * Returns whether this standby would claim, or release an epoch with tails, if the primary were
 * gone. Only such a standby may take the Lease, which blocks the others.
 */
export function wantsToLead({ candidate, tails, yields }: StandbyFacts): boolean {
  if (yields && tails !== "GivenUp") return false;
  // A release needs no master.
  if (tails !== "None") return tails !== "Others";
  return whyNotClaim(candidate) === undefined;
}

/**
 * Decides what a standby does after a poll of the log (rules 10, 24 and 30 in docs/protocol.md).
 * `candidacy` is set if the election finds no primary to wait for.
 */
export function standbyStep(facts: StandbyFacts, candidacy: Candidacy | undefined): StandbyStep {
  const { silence, tails, isAtEnd } = facts;
  if (silence !== undefined && !facts.yields) {
    // If the primary has dropped its successor in an unread entry, the release finds its slot taken.
    if (silence.isNamed && (tails === "None" || tails === "Own")) {
      return isAtEnd
        ? { action: "Release", as: "Successor" }
        : { action: "Wait", pollsAtOnce: true };
    }
    if (!silence.hasPolledSince) return { action: "Wait", pollsAtOnce: true };
    // An unread entry may still name this member as the successor. The wait for it is limited,
    // because a standby may never reach the end of a busy log.
    if (isAtEnd || silence.isLong) return { action: "HangUp" };
  }

  const wait = { action: "Wait", pollsAtOnce: !isAtEnd } as const;
  if (!wantsToLead(facts)) return facts.mayHoldLease ? { action: "LeaveElection" } : wait;
  if (candidacy === undefined) return wait;
  if (tails === "None") return { action: "Claim", candidacy };
  return facts.mayBeLeading ? wait : { action: "Release", as: "Candidate" };
}
