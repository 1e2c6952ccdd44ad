import type { StoredLease } from "./lease-store.ts";
import type { Candidacy } from "./election.ts";
import type { LastSeen } from "./log-observation.ts";
import { leaseMsMax } from "./lease-times.ts";
import { parseHolder, type Holder } from "./lease-record.ts";

/**
 * What a candidate knows about the Lease. All times are monotonic ms of this process; the
 * timestamps in the Lease come from other clocks and are not used.
 *
 * Why it is safe to take a Lease after one lease duration: the holder counts from when it SENT its
 * renewal, which was before any candidate READ it, and its master is dead within one lease. A read
 * that was sent one lease later and finds the same record proves that there was no renewal.
 */
export interface LeaseObservation {
  /** The Lease as it was read, or undefined if it does not exist. */
  readonly stored: StoredLease | undefined;
  /** When the first read that returned this version of the Lease was answered. */
  readonly readAtMs: number;
  /** When the first and the latest read that found it unchanged were sent. */
  readonly firstUnchangedMs: number | undefined;
  readonly lastUnchangedMs: number | undefined;
}

/** Returns whether two reads found the same version of the Lease, or both found no Lease. */
function isSameVersion(a: StoredLease | undefined, b: StoredLease | undefined): boolean {
  if (a === undefined || b === undefined) return a === b;
  return (
    a.resourceVersion === b.resourceVersion &&
    a.record.holder === b.record.holder &&
    a.record.renewTime === b.record.renewTime
  );
}

/**
 * Returns the observation after one more read of the Lease, sent at `sentMs` and answered at
 * `readMs`. A changed Lease restarts the wait for its expiry.
 */
export function observeLease(
  lease: LeaseObservation | undefined,
  stored: StoredLease | undefined,
  { sentMs, readMs }: { readonly sentMs: number; readonly readMs: number },
): LeaseObservation {
  if (lease === undefined || !isSameVersion(lease.stored, stored)) {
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
   * The log alone would let this member claim: there is no primary to wait for, the log was quiet
   * for a lease, or the time that a release reserved for another member is over.
   */
  readonly mayClaim: boolean;
  /** The nonce of the sidecar process (the "run") that wrote the last entry, if it is known. */
  readonly writer: string | undefined;
  /** When the latest poll that found no new entry was sent. */
  readonly polledMs: number;
}

export interface LeaseDecisionConfig {
  readonly self: Holder;
  readonly leaseMs: number;
  /** A random number from 0 to 1 that lengthens the wait a little. */
  readonly jitter: number;
  /** When this member's last request to the API server failed. */
  readonly failedMs: number;
}

/** Whether a candidate may take the Lease now, and otherwise what it must wait for. */
export type LeaseDecision =
  | { readonly may: true; readonly reason: Candidacy["reason"] }
  /**
   * `dueMs` is when the Lease expires, or Infinity if waiting does not help. The Lease may be taken
   * earlier if `check` shows that its holder has exited.
   */
  | { readonly may: false; readonly check?: "OwnMaster" | "Holder"; readonly dueMs: number };

/** The largest random addition to the wait, as a fraction of the lease. */
const jitterOfLease = 1 / 30;

/**
 * Decides whether this member may take the Lease now (rule 13 in docs/protocol.md). If not, the
 * result says when the Lease expires, and which check of its holder could shorten the wait.
 */
export function mayTakeLease(
  lease: LeaseObservation,
  log: LogFacts,
  config: LeaseDecisionConfig,
): LeaseDecision {
  if (log.last === "Alive") return mayTakeFromPrimary(lease, log, config);

  const { stored } = lease;
  const never = { may: false, dueMs: Infinity } as const;
  // The release reserves the next claim for another member, or the poll is older than the release.
  // A Lease that doesn't exist is also created only once the log allows a claim.
  if (!log.mayClaim && (log.last === "Release" || stored === undefined)) return never;

  const holder = stored?.record.holder ?? "";
  // This disk may be a clone, and a person may have cleared the Lease of the original.
  if (holder === "" && log.last === "OwnEpoch" && !log.mayClaim) return never;
  if (holder === "") return { may: true, reason: reasonOf(log.last) };

  const run = parseHolder(holder);
  if (run?.uid === config.self.uid) {
    if (run.nonce !== config.self.nonce) return { ...never, check: "OwnMaster" };
    // This run held the Lease and gave up. The others go first, unless this disk holds the last
    // writes.
    return log.last === "OwnEpoch"
      ? { may: true, reason: "OwnEpoch" }
      : mayTakeAfterExpiry(lease, config);
  }

  // The run that released may have won the Lease again and claimed since an older poll.
  if (log.last === "Release" && run !== undefined && run.nonce === log.writer) {
    return log.polledMs < lease.readAtMs ? never : { may: true, reason: "Released" };
  }

  const decision = mayTakeAfterExpiry(lease, config);
  return decision.may ? decision : { ...decision, check: "Holder" };
}

/**
 * Decides whether this member may take the Lease while the log shows a primary that may be alive.
 * Only the exit of that primary's own process shortens the wait, because a Lease with another
 * holder, or no holder, may have been edited or restored from a backup.
 */
function mayTakeFromPrimary(
  lease: LeaseObservation,
  log: LogFacts,
  config: LeaseDecisionConfig,
): LeaseDecision {
  const { self, leaseMs, failedMs } = config;
  const run = parseHolder(lease.stored?.record.holder ?? "");
  const isOfPrimary = run !== undefined && run.nonce === log.writer && run.nonce !== self.nonce;
  if (isOfPrimary && run.uid === self.uid) {
    return { may: false, check: "OwnMaster", dueMs: Infinity };
  }

  // While the log continues, winning the Lease only lets this member ask for a handover. That makes
  // sense if the API server works for this member and not for the primary. So the time of this
  // member's own outage doesn't count, and the primary gets a head start to take its Lease back.
  const askFromMs = Math.max(lease.readAtMs, failedMs) + (isOfPrimary ? 0 : leaseMs);
  const decision = mayTakeAfterExpiry(
    log.mayClaim ? lease : { ...lease, readAtMs: askFromMs },
    config,
  );
  return decision.may || !isOfPrimary ? decision : { ...decision, check: "Holder" };
}

/** Returns the reason for taking a Lease that has no holder, given how the log ends. */
function reasonOf(last: Exclude<LastSeen["kind"], "Alive">): Candidacy["reason"] {
  return ({ NoHistory: "EmptyHistory", OwnEpoch: "OwnEpoch", Release: "Released" } as const)[last];
}

/**
 * Decides whether the Lease may be taken because it has expired: a read that was sent a whole lease
 * after the first one must have found it unchanged. If the holder wrote a longer duration than ours
 * into the Lease, that duration counts, up to `leaseMsMax`.
 */
export function mayTakeAfterExpiry(
  lease: LeaseObservation,
  { leaseMs, jitter }: Pick<LeaseDecisionConfig, "leaseMs" | "jitter">,
): LeaseDecision {
  const promisedMs = Math.max(leaseMs, Math.min(lease.stored?.record.durationMs ?? 0, leaseMsMax));
  const dueMs = lease.readAtMs + promisedMs * (1 + jitter * jitterOfLease);
  if (lease.lastUnchangedMs === undefined || lease.lastUnchangedMs < dueMs) {
    return { may: false, dueMs };
  }
  return { may: true, reason: "LeaseExpired" };
}
