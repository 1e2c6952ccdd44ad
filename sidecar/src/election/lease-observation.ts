import type { StoredLease } from "../kube/lease-store.ts";
import type { Candidacy } from "./election.ts";
import type { LastSeen } from "./log-observation.ts";
import { leaseMsMax } from "./lease-times.ts";
import { isReleased, parseHolder, type Holder } from "./lease-record.ts";

/**
 * What a candidate knows about the Lease. All times are monotonic ms of this process; the
 * timestamps in the Lease come from other clocks and are not used.
 *
 * Why it is safe to take a Lease after one lease duration: the holder counts from when it SENT its
 * renewal, which was before any candidate READ it, and its master is dead within one lease. A read
 * that was sent one lease later and finds the same record proves that there was no renewal.
 */
export interface LeaseObservation {
  /** Undefined: the Lease does not exist. */
  readonly stored: StoredLease | undefined;
  readonly readAtMs: number;
  /** When the first and the latest read that found it unchanged were sent. */
  readonly firstUnchangedMs: number | undefined;
  readonly lastUnchangedMs: number | undefined;
}

function same(a: StoredLease | undefined, b: StoredLease | undefined): boolean {
  if (a === undefined || b === undefined) return a === b;
  return (
    a.resourceVersion === b.resourceVersion &&
    a.record.holder === b.record.holder &&
    a.record.renewTime === b.record.renewTime
  );
}

export function observeLease(
  lease: LeaseObservation | undefined,
  stored: StoredLease | undefined,
  { sentMs, readMs }: { readonly sentMs: number; readonly readMs: number },
): LeaseObservation {
  if (lease === undefined || !same(lease.stored, stored)) {
    return { stored, readAtMs: readMs, firstUnchangedMs: undefined, lastUnchangedMs: undefined };
  }
  return {
    ...lease,
    firstUnchangedMs: lease.firstUnchangedMs ?? sentMs,
    lastUnchangedMs: Math.max(lease.lastUnchangedMs ?? sentMs, sentMs),
  };
}

/** What the log says about the previous primary. */
export interface LogFacts {
  readonly last: LastSeen["kind"];
  /**
   * The log alone would let this member claim: there is no primary to wait for, or a reservation
   * has expired.
   */
  readonly mayClaim: boolean;
  /** The run that wrote the release, if the last entry is one. */
  readonly releasedBy: string | undefined;
  /** When the latest poll that found no new entry was sent. */
  readonly polledMs: number;
}

export interface LeaseDecisionConfig {
  readonly self: Holder;
  readonly leaseMs: number;
  /** Random for each wait, from 0 to 1. */
  readonly jitter: number;
}

export type LeaseDecision =
  | { readonly may: true; readonly reason: Candidacy["reason"] }
  /**
   * `check`: a positive answer allows to take the Lease before `dueMs`. `dueMs`: when the Lease
   * expires; Infinity if waiting does not help.
   */
  | { readonly may: false; readonly check?: "OwnMaster" | "Holder"; readonly dueMs: number };

/** The largest random part that is added to a lease. */
const jitterOfLease = 1 / 30;

/** The decision on Kubernetes: may this member take the Lease now? */
export function mayTakeLease(
  lease: LeaseObservation,
  log: LogFacts,
  config: LeaseDecisionConfig,
): LeaseDecision {
  const { stored } = lease;
  // Another member has the reservation, or the poll is older than the release.
  if (log.last === "Release" && !log.mayClaim) return { may: false, dueMs: Infinity };
  if (stored === undefined) {
    if (log.last === "Alive") return afterExpiry(lease, config);
    return log.mayClaim
      ? { may: true, reason: reasonOf(log.last) }
      : { may: false, dueMs: Infinity };
  }
  const { holder } = stored.record;
  if (holder === "") {
    if (log.last !== "Alive") return { may: true, reason: reasonOf(log.last) };
    // A person cleared the holder. The old primary notices at its next renewal, and its master runs
    // until then.
    if (!isReleased(stored.record)) return afterExpiry(lease, config);
    return logIsOlder(lease, log)
      ? { may: false, dueMs: Infinity }
      : { may: true, reason: "Released" };
  }
  const of = parseHolder(holder);
  if (of?.uid === config.self.uid) {
    if (of.nonce !== config.self.nonce) return { may: false, check: "OwnMaster", dueMs: Infinity };
    // This run held the Lease and gave up. The others go first, unless this disk holds the last
    // writes.
    return log.last === "OwnEpoch" ? { may: true, reason: "OwnEpoch" } : afterExpiry(lease, config);
  }
  if (of !== undefined && of.nonce === log.releasedBy) return { may: true, reason: "Released" };
  const decision = afterExpiry(lease, config);
  return decision.may ? decision : { ...decision, check: "Holder" };
}

/**
 * A primary writes its release to the log before it clears the Lease, and names its successor
 * there. A poll from before may have missed that.
 */
export function logIsOlder(lease: LeaseObservation, log: LogFacts): boolean {
  return lease.stored?.record.holder === "" && log.polledMs < lease.readAtMs;
}

function reasonOf(last: Exclude<LastSeen["kind"], "Alive">): Candidacy["reason"] {
  return ({ NoHistory: "EmptyHistory", OwnEpoch: "OwnEpoch", Release: "Released" } as const)[last];
}

/** The holder may have promised a longer lease than ours. */
function afterExpiry(
  lease: LeaseObservation,
  { leaseMs, jitter }: LeaseDecisionConfig,
): LeaseDecision {
  const promisedMs = Math.max(leaseMs, Math.min(lease.stored?.record.durationMs ?? 0, leaseMsMax));
  const dueMs = lease.readAtMs + promisedMs * (1 + jitter * jitterOfLease);
  if (lease.lastUnchangedMs === undefined || lease.lastUnchangedMs < dueMs)
    return { may: false, dueMs };
  return { may: true, reason: "LeaseExpired" };
}
