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
   * The log alone would let this member claim: there is no primary to wait for, the log was quiet
   * for a lease, or a reservation has expired.
   */
  readonly mayClaim: boolean;
  /** The run that wrote the last entry, if that is known. */
  readonly writer: string | undefined;
  /** When the latest poll that found no new entry was sent. */
  readonly polledMs: number;
}

export interface LeaseDecisionConfig {
  readonly self: Holder;
  readonly leaseMs: number;
  /** Random for each wait, from 0 to 1. */
  readonly jitter: number;
  /** When this member's last request to the API server failed. */
  readonly failedMs: number;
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
  if (log.last === "Alive") return fromPrimary(lease, log, config);
  const { stored } = lease;
  const never = { may: false, dueMs: Infinity } as const;
  // Another member has the reservation, or the poll is older than the release.
  if (!log.mayClaim && (log.last === "Release" || stored === undefined)) return never;
  const holder = stored?.record.holder ?? "";
  // This disk may be a clone, and a person may have cleared the Lease of the original.
  if (holder === "" && log.last === "OwnEpoch" && !log.mayClaim) return never;
  if (holder === "") return { may: true, reason: reasonOf(log.last) };
  const of = parseHolder(holder);
  if (of?.uid === config.self.uid) {
    if (of.nonce !== config.self.nonce) return { ...never, check: "OwnMaster" };
    // This run held the Lease and gave up. The others go first, unless this disk holds the last
    // writes.
    return log.last === "OwnEpoch" ? { may: true, reason: "OwnEpoch" } : afterExpiry(lease, config);
  }
  // The run that released may have won the Lease again and claimed since an older poll.
  if (log.last === "Release" && of !== undefined && of.nonce === log.writer)
    return log.polledMs < lease.readAtMs ? never : { may: true, reason: "Released" };
  const decision = afterExpiry(lease, config);
  return decision.may ? decision : { ...decision, check: "Holder" };
}

/**
 * The log shows a primary that may be alive. Only the end of that very run shortens the wait: a
 * Lease that names another run, or none, may have been edited or restored from a backup.
 */
function fromPrimary(
  lease: LeaseObservation,
  log: LogFacts,
  config: LeaseDecisionConfig,
): LeaseDecision {
  const { self, leaseMs, failedMs } = config;
  const of = parseHolder(lease.stored?.record.holder ?? "");
  const isOfPrimary = of !== undefined && of.nonce === log.writer && of.nonce !== self.nonce;
  if (isOfPrimary && of.uid === self.uid)
    return { may: false, check: "OwnMaster", dueMs: Infinity };
  // While the log continues, the Lease only allows to ask for a handover. That makes sense if the
  // API server works for this member and not for the primary. So the time of an outage doesn't
  // count, and the primary gets a head start to take its Lease back.
  const askFromMs = Math.max(lease.readAtMs, failedMs) + (isOfPrimary ? 0 : leaseMs);
  const decision = afterExpiry(log.mayClaim ? lease : { ...lease, readAtMs: askFromMs }, config);
  return decision.may || !isOfPrimary ? decision : { ...decision, check: "Holder" };
}

function reasonOf(last: Exclude<LastSeen["kind"], "Alive">): Candidacy["reason"] {
  return ({ NoHistory: "EmptyHistory", OwnEpoch: "OwnEpoch", Release: "Released" } as const)[last];
}

/** The holder may have promised a longer lease than ours. */
export function afterExpiry(
  lease: LeaseObservation,
  { leaseMs, jitter }: Pick<LeaseDecisionConfig, "leaseMs" | "jitter">,
): LeaseDecision {
  const promisedMs = Math.max(leaseMs, Math.min(lease.stored?.record.durationMs ?? 0, leaseMsMax));
  const dueMs = lease.readAtMs + promisedMs * (1 + jitter * jitterOfLease);
  if (lease.lastUnchangedMs === undefined || lease.lastUnchangedMs < dueMs)
    return { may: false, dueMs };
  return { may: true, reason: "LeaseExpired" };
}
