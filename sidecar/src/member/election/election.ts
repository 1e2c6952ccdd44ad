import type { EntryHeader, Namespace, ReadEntry } from "../../log/format/entry.ts";
import type { LogWriter } from "../../log/log-types.ts";
import type { Grant } from "./deadlines.ts";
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
  /**
   * Milliseconds from the old primary's last sign of life until its absence was noticed, and from
   * then until this member may claim.
   */
  readonly detectMs: number;
  readonly leaseMs: number;
}

/** What is known when a member becomes a standby. */
export interface StandbyStart {
  /** The last slot of the log; -1: there is no history yet. */
  readonly slot: number;
  /** The entry in that slot, if it still exists. */
  readonly last: ReadEntry | undefined;
  /** The last claim. Only if `last` is missing, because it also names the primary. */
  readonly claim?: ReadEntry | undefined;
  /**
   * The last claim came from an earlier run in this data directory, which has ended. So there is no
   * primary to wait for.
   */
  readonly ownEpoch: boolean;
  /** With `ownEpoch`: that run may have used the original of this disk, and may still be alive. */
  readonly mayBeClone?: boolean | undefined;
  /** Monotonic ms. */
  readonly atMs: number;
}

/**
 * Decides which member should try to become primary. Safety does not depend on it: the claim in the
 * log fences. There are two implementations: log-election.ts uses only the log, and
 * lease-election.ts a Kubernetes Lease. A standby reports what it reads from the log, and a primary
 * what it makes durable. All times are monotonic milliseconds of this process.
 */
export interface Election {
  /** Finds out `namespace`. Call it before `startStandby`. Does not take long and never rejects. */
  locate(signal: AbortSignal): Promise<void>;
  /** Of the Lease, for the claim. It is known whenever there is a candidacy. */
  readonly namespace: Namespace | undefined;
  /** Forgets all earlier observations. */
  startStandby(start: StandbyStart): void;
  /**
   * The standby did not get to `lead`, so a lease that it has won is given back. Does not take long
   * and never rejects. Does nothing without `startStandby`. `Expire` lets the lease run out
   * instead.
   */
  endStandby(lease?: "GiveBack" | "Expire"): Promise<void>;
  /** Why a standby can't take over, whatever the lease says. */
  readonly ineligibleReason: Error | undefined;
  /** This primary's Lease has run out, and only its entries in the log keep it alive. */
  readonly isWithoutLease: boolean;
  /** See `PrimarySettings`. Undefined unless the Lease that this run has won has run out. */
  readonly leaseRenewedWallMs: number | undefined;
  /** It is without its Lease because its requests to the API server fail. */
  readonly isCutOff: boolean;
  /** This standby has won the Lease from a primary that continues by the log. */
  readonly wantsHandover: boolean;
  /** False: its writer is not one of the members that take part in this election. */
  isElectedHere(header: EntryHeader): boolean;
  /** Notified when `candidacy` may have changed without a new observation. */
  readonly changed: Notify;
  /** A standby has read this entry; entries come in order. `atMs`: after the read. */
  observed(entry: ReadEntry, atMs: number): void;
  /** A standby has found no new entry. `atMs`: before the read was sent. */
  observedEnd(atMs: number): void;
  /**
   * This member would claim if it may. Only then does it take the Lease, which blocks the others.
   * It counts for half a lease, so call it after each poll and each step of a claim.
   */
  wantToLead(nowMs: number): void;
  /** Undefined: this member may not claim yet. Asking changes nothing. */
  candidacy(nowMs: number): Candidacy | undefined;
  /** There is no primary to wait for, whether or not this member wants to lead. */
  isVacant(nowMs: number): boolean;
  /**
   * When to poll the log next, in ms from now: soon if a handover is announced, otherwise after a
   * fraction of the lease.
   */
  pollDelayMs(nowMs: number): number;
  /**
   * A term that began now would have as long for its first renewal as for any other. `logSentMs`:
   * when the last entry of its epoch was sent.
   */
  hasTimeToLead(logSentMs: number, nowMs: number): boolean;
  /** An entry of this primary is durable, or its grant has changed. */
  durable(): void;
  /**
   * The release is durable: the master has ended and its last writes are in the bucket. Call it
   * before `lead`'s signal aborts.
   */
  released(): void;
  /**
   * Keeps leadership while `mayRenew()` is true. Resolves when it is lost or when `signal` aborts;
   * after `released`, only once the lease is given up. Never rejects.
   */
  lead(term: LeadershipTerm, signal: AbortSignal): Promise<LeadershipEnd>;
}

export interface LeadershipTerm {
  readonly writer: LogWriter;
  /** The master is healthy, or is being opened or restarted within its time limit. */
  readonly mayRenew: () => boolean;
  readonly grant?: () => Grant | undefined;
  /** Reports the present deadlines; deadlines.ts explains them. */
  readonly extended: (fromMs: number, stopMs: number, deadMs: number) => void;
}

export type LeadershipEnd = {
  readonly reason: "Fenced" | "LeaseLost" | "GrantExpired" | "Stopped";
  readonly cause?: unknown;
};
