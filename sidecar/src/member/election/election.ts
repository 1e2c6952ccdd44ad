import type { EntryHeader, Namespace, ReadEntry } from "../../log/format/entry.ts";
import type { LogWriter } from "../../log/log-types.ts";
import type { Deadlines, Grant } from "./deadlines.ts";
import type { Notify } from "../../base/concurrency/notify.ts";

/** Why this member may claim, and how long the parts of the failover before the claim took. */
export interface Candidacy {
  readonly reason:
    | "EmptyHistory"
    | "LeaseExpired"
    | "Released"
    | "OwnEpoch"
    | "Evidence"
    | "PrimarySilent";
  /** Milliseconds from the old primary's last announcement of a handover to its release. */
  readonly stopMs?: number | undefined;
  /** Milliseconds from the old primary's last sign of life until its absence was noticed. */
  readonly detectMs: number;
  /** Milliseconds from the end of `detectMs` until this member was allowed to claim. */
  readonly leaseMs: number;
}

/** What is known when a member becomes a standby. */
export interface StandbyStart {
  /** The last slot of the log, or -1 if the log is empty. */
  readonly slot: number;
  /** The entry in that slot, if it still exists. */
  readonly last: ReadEntry | undefined;
  /** The last claim, which also identifies the primary. It is only set if `last` is missing. */
  readonly claim?: ReadEntry | undefined;
  /**
   * The last claim came from an earlier sidecar process (a "run") in this data directory. That run
   * has exited, so there is no primary to wait for.
   */
  readonly ownEpoch: boolean;
  /**
   * Qualifies `ownEpoch`: this disk may be a clone, and that run may still be alive on the
   * original.
   */
  readonly mayBeClone?: boolean | undefined;
  /** When the standby joined the election, in monotonic milliseconds. */
  readonly atMs: number;
}

/**
 * Decides which member should try to become primary. Safety does not depend on it: the claim in the
 * log fences. There are two implementations: log-election.ts uses only the log, and
 * lease-election.ts a Kubernetes Lease. A standby reports what it reads from the log, and a primary
 * what it makes durable. All times are monotonic milliseconds of this process.
 */
export interface Election {
  /**
   * Looks up and stores `namespace`. Call it before `startStandby`. Does not take long and never
   * rejects.
   */
  locate(signal: AbortSignal): Promise<void>;
  /**
   * The Kubernetes namespace of the Lease, which the claim records. With a Lease, it is known
   * whenever there is a candidacy.
   */
  readonly namespace: Namespace | undefined;
  /**
   * Joins the election as a standby, and restarts the wait for the primary. It keeps what it knows
   * about a primary that was elected elsewhere, and a Lease that was won and not used.
   */
  startStandby(start: StandbyStart): void;
  /**
   * Leaves the election without having become primary. A Lease that the standby has won is given
   * back, or with `Expire` left to run out. It is also left to run out if this disk may hold writes
   * that the log lacks. Does nothing without `startStandby`. Does not take long and never rejects.
   */
  endStandby(lease?: "GiveBack" | "Expire"): Promise<void>;
  /** Why a standby can't take over, whatever the lease says. */
  readonly ineligibleReason: Error | undefined;
  /** This primary's Lease has run out, and only its entries in the log keep it alive. */
  readonly isWithoutLease: boolean;
  /**
   * When this run last renewed its Lease, in ms since 1970, for `PrimarySettings`. Undefined unless
   * that Lease has run out.
   */
  readonly leaseRenewedWallMs: number | undefined;
  /** This primary's Lease has run out because its requests to the API server fail. */
  readonly isCutOff: boolean;
  /**
   * This standby should ask for a switchover, because it has won the Lease from a primary that
   * stays alive through the log.
   */
  readonly wantsHandover: boolean;
  /** Returns whether the entry's writer is one of the members that take part in this election. */
  isElectedHere(header: EntryHeader): boolean;
  /** Notified when `candidacy` may have changed without a new observation. */
  readonly changed: Notify;
  /** Records an entry that the standby has read, in log order. `atMs` is taken after the read. */
  recordEntry(entry: ReadEntry, atMs: number): void;
  /** Records that a poll found no new entry. `atMs` is taken before the poll was sent. */
  recordEmptyPoll(atMs: number): void;
  /**
   * Declares that this member would claim if it were allowed to. Only then does it take the Lease,
   * which blocks the others. The declaration lasts half a lease, so repeat it after each poll and
   * each step of a claim.
   */
  wantToLead(nowMs: number): void;
  /** Returns why this member may claim now, or undefined if it may not. Changes nothing. */
  candidacy(nowMs: number): Candidacy | undefined;
  /** Returns whether there is no primary to wait for, even if this member doesn't want to lead. */
  isVacant(nowMs: number): boolean;
  /**
   * Returns how many milliseconds to wait before the next poll of the log: only a few if a handover
   * is announced, otherwise a fraction of the lease.
   */
  pollDelayMs(nowMs: number): number;
  /**
   * Returns whether a primary that began to lead now would have as much time for its first renewal
   * as for any later one. `logSentMs` is when the last entry of its epoch was sent.
   */
  hasTimeToLead(logSentMs: number, nowMs: number): boolean;
  /**
   * Recomputes the primary's deadlines. Call it when one of its entries has become durable, or its
   * successor's grant has changed.
   */
  updateDeadlines(): void;
  /**
   * Starts giving up the Lease, if there is one. Call it once the release is durable, when the
   * master has exited and its last writes are in the bucket, and before the signal of `lead`
   * aborts.
   */
  giveUpLease(): void;
  /**
   * Renews this primary's leadership while `mayRenew()` is true. Resolves when the primary is
   * fenced or `signal` aborts, but not when a deadline passes. After `giveUpLease`, it also waits
   * until the lease is given up. Never rejects.
   */
  lead(term: LeadershipTerm, signal: AbortSignal): Promise<LeadershipEnd>;
}

/** What the election needs from a term, which is one member's time as primary. */
export interface LeadershipTerm {
  readonly writer: LogWriter;
  /**
   * Returns whether the master is healthy, or is being opened or restarted within its time limit.
   */
  readonly mayRenew: () => boolean;
  /** Returns the successor's latest grant, or undefined if the primary needs no grant. */
  readonly grant?: () => Grant | undefined;
  /** Returns whether the log names tails, so that it may lack acknowledged writes. */
  readonly hasTails?: () => boolean;
  /** Receives the current deadlines whenever they may have changed, and when `stopMs` passes. */
  readonly onDeadlines: (deadlines: Pick<Deadlines, "stopMs" | "deadMs">) => void;
}

/** Why a primary's leadership is over for good. `NoLease` means that it could not even begin. */
export type LeadershipEnd = {
  readonly reason: "Fenced" | "NoLease" | "Stopped";
  readonly cause?: unknown;
};
