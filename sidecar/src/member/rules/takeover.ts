import { MetaMasterError } from "../../base/errors.ts";
import type { Reconciled } from "../../replica/reconcile/reconciled.ts";
import { stopAfterMs } from "../election/deadlines.ts";
import type { Candidacy } from "../election/election.ts";

// Who may claim, and when? `whyNotCandidate` says who, the election's candidacy says when
// (`mayTakeLease` or `candidacyByLog`), and `standbyStep` puts both together.

/** A standby that hasn't read the log for so long would be slow to take over. */
const UNREAD_MS_MAX = 10_000;

export interface CandidateFacts {
  readonly reconciled: Reconciled["state"];
  /** `Beginning.mayBeEmpty` */
  readonly mayBeginEmpty: boolean;
  /** Files in the image that this member would start from. */
  readonly imageFiles: number;
  /** This run has given up leadership. */
  readonly steppedDown: boolean;
  /** A restore in place waits for a term of this member. */
  readonly hasUndo: boolean;
  /** Why the master can't be started now. */
  readonly masterError: Error | undefined;
  /** Its role-aware master has not loaded its state. */
  readonly loadError: Error | undefined;
  /** `DiskCheck.error` */
  readonly diskError: Error | undefined;
  /** The bucket has passed its check, the disk fits the log, and it has joined the election. */
  readonly hasJoined: boolean;
  /** `Election.ineligibleReason` */
  readonly electionError: Error | undefined;
  /** `FailedTerms.pause` */
  readonly pause: Error | undefined;
  /** Since the last successful poll of the log has ended. One failed poll changes nothing. */
  readonly unreadMs: number;
  readonly leaseMs: number;
}

/**
 * Why this standby would not take over if the primary ended now. Undefined: it would. The claim,
 * the answer to a switchover, the offer to be the successor and the status all ask here.
 */
export function whyNotCandidate(facts: CandidateFacts): Error | undefined {
  const lasting = whyNoMaster(facts) ?? facts.diskError ?? facts.electionError;
  if (lasting !== undefined) return lasting;
  if (facts.pause !== undefined && !facts.hasUndo) return facts.pause;
  if (!facts.hasJoined)
    return new MetaMasterError("StandbyStarting", "It has not joined the election yet.");
  const limitMs = Math.max(UNREAD_MS_MAX, stopAfterMs(facts.leaseMs));
  // Last, because a load is no error and must not hide one.
  if (facts.unreadMs < limitMs) return facts.loadError;
  const seconds = Math.round(limitMs / 1000);
  return new MetaMasterError("LogUnread", `It has not read the log for more than ${seconds} s.`);
}

/** A member that can't run a master would only block the others. */
function whyNoMaster(facts: CandidateFacts): Error | undefined {
  const { reconciled, mayBeginEmpty, imageFiles } = facts;
  // Shipping its own last writes needs no master, and they would go to quarantine if another member
  // claimed. An undo needs none either.
  if (isOwnEpoch(facts) || (facts.hasUndo && imageFiles > 0)) return undefined;
  const hasData = reconciled === "Adoptable" || reconciled === "Ahead" || imageFiles > 0;
  if (hasData || mayBeginEmpty) return facts.masterError;
  return new MetaMasterError(
    "AdoptionPending",
    "This cluster starts with the data of its founder, which is not in the bucket yet.",
  );
}

/**
 * Whether this member may claim without waiting for a lease: the last claim came from an earlier
 * run in this data directory, which has ended, and this run has not given up leadership.
 */
export function isOwnEpoch(facts: Pick<CandidateFacts, "reconciled" | "steppedDown">): boolean {
  return facts.reconciled === "Ahead" && !facts.steppedDown;
}

/** The connection to the primary has ended, or its pings have stopped. */
export interface Silence {
  /** The last poll was sent after the silence began. */
  readonly hasPolledSince: boolean;
  /** The log's last entry names this connection as that of the successor. */
  readonly isNamed: boolean;
  /** It has lasted for longer than `failover.detection`. */
  readonly isLong: boolean;
}

/** What a standby knows after a poll of the log. */
export interface StandbyFacts {
  readonly candidate: CandidateFacts;
  /** The poll has found no new entry. */
  readonly isAtEnd: boolean;
  /**
   * The tails that the log's last entry names. No claim may follow such an entry, only a release.
   * `Own`: this member has one of them, intact. `GivenUp`: a person accepts their loss.
   */
  readonly tails: "None" | "Own" | "GivenUp" | "Others";
  readonly silence: Silence | undefined;
  /** The old primary goes first: `HeadStart`. */
  readonly yields: boolean;
  /** It has wanted to lead since it joined the election. */
  readonly mayHoldLease: boolean;
}

export type StandbyStep =
  /** Poll again: at once, or after the election's delay. */
  | { readonly action: "Wait"; readonly pollsAtOnce: boolean }
  /** The silent connection gives no right. Forget it, and ask again. */
  | { readonly action: "HangUp" }
  /** End the primary's epoch with the pieces that the log lacks. That fences it, as a claim does. */
  | { readonly action: "Release"; readonly as: "Successor" | "Candidate" }
  | { readonly action: "Claim"; readonly candidacy: Candidacy }
  /** The Lease would keep the members that can take over from doing it. */
  | { readonly action: "LeaveElection" };

/**
 * `whyNotCandidate` for a standby that has just polled the log, however slowly. The election's own
 * objection doesn't count here: it gives no candidacy then, and only its attempts can end that.
 */
export function whyNotClaim(facts: CandidateFacts): Error | undefined {
  return whyNotCandidate({ ...facts, unreadMs: 0, electionError: undefined });
}

/** Only such a standby may take the Lease, which blocks the others. */
export function wantsToLead({ candidate, tails, yields }: StandbyFacts): boolean {
  if (yields && tails !== "GivenUp") return false;
  // A release needs no master.
  if (tails !== "None") return tails !== "Others";
  return whyNotClaim(candidate) === undefined;
}

/** `candidacy`: the election says that there is no primary to wait for. */
export function standbyStep(facts: StandbyFacts, candidacy: Candidacy | undefined): StandbyStep {
  const { silence, tails, isAtEnd } = facts;
  if (silence !== undefined && !facts.yields) {
    // The primary may have dropped its successor in an entry that is still unread.
    if (!silence.hasPolledSince) return { action: "Wait", pollsAtOnce: true };
    if (silence.isNamed && (tails === "None" || tails === "Own"))
      return isAtEnd
        ? { action: "Release", as: "Successor" }
        : { action: "Wait", pollsAtOnce: true };
    // The naming may be among the unread entries, but a busy log has no end.
    if (isAtEnd || silence.isLong) return { action: "HangUp" };
  }
  const wait = { action: "Wait", pollsAtOnce: !isAtEnd } as const;
  if (!wantsToLead(facts)) return facts.mayHoldLease ? { action: "LeaveElection" } : wait;
  if (candidacy === undefined) return wait;
  return tails === "None" ? { action: "Claim", candidacy } : { action: "Release", as: "Candidate" };
}
