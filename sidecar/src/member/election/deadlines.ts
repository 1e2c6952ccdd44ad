/**
 * When is a master killed? A primary leads because it has a proof: a write to the Lease or to the
 * log that is known to have succeeded. Time counts from when the last one was SENT, so before any
 * other member could read it. Either proof is enough, because a standby waits for both to expire.
 *
 *     sent              2/3 of the lease        5/6             the whole lease
 *      |-- leads, renews --|-- the member kills --|-- margin --|-- another member may claim
 *                        stopMs                 deadMs
 *
 * - At `stopMs` barriers fail and `hold-replies` lets no reply pass. The loop in leadership.ts ends
 *   the term, and member/roles/fencing.ts kills the master.
 * - By `deadMs` a watchdog kills it, in case this process is frozen or dead: pod/watchdog.ts in a
 *   pod, master/child-watchdog.ts elsewhere. The margin is for the kill, and for clocks that run at
 *   different speeds.
 *
 * While the log may name a successor, the primary also needs a grant: the successor's answer to a
 * ping. The same picture holds for it, with `failover.detection` in place of the lease.
 *
 * While its master is unhealthy, a primary writes no heartbeats and doesn't renew the Lease. All
 * times are monotonic ms of this process.
 *
 * These end a master before its deadline:
 *
 * - Another member has claimed, the cluster is gone, or shipping can't continue (the calls of `lose`
 *   in term/term.ts).
 * - It fails its health checks (term/master-supervisor.ts).
 * - Its disk is damaged, or a switchover or a stop is requested (member/roles/primary.ts).
 * - The member enters Syncing or Halted, or finds the master of an earlier run
 *   (pod/stop-left-master.ts).
 * - The watchdog has lost its connection to this process.
 */
export interface Deadlines {
  /** The watchdog counts from here. */
  readonly fromMs: number;
  readonly stopMs: number;
  readonly deadMs: number;
  /** Infinity without a Lease. */
  readonly renewLeaseMs: number;
  /** Never reached while the renewals of the Lease succeed. */
  readonly heartbeatMs: number;
}

export interface Grant {
  /** When the newest ping with an answer was sent. Infinity: the successor has left. */
  readonly sentMs: number;
  readonly detectionMs: number;
}

export interface Proofs {
  /** Undefined: none is needed. */
  readonly grant?: Grant | undefined;
  /** When the last confirmed write to the Lease was sent. Undefined with `election.type: Log`. */
  readonly leaseSentMs: number | undefined;
  /** When the put of the last durable entry was sent. */
  readonly logSentMs: number;
}

export function deadlinesOf(leaseMs: number, proofs: Proofs): Deadlines {
  const { leaseSentMs, logSentMs, grant } = proofs;
  const provenMs = Math.max(leaseSentMs ?? -Infinity, logSentMs);
  const byLease = limitsOf(provenMs, leaseMs);
  const byGrant = grant === undefined ? byLease : limitsOf(grant.sentMs, grant.detectionMs);
  return {
    ...(byGrant.deadMs < byLease.deadMs ? byGrant : byLease),
    stopMs: Math.min(byLease.stopMs, byGrant.stopMs),
    renewLeaseMs: (leaseSentMs ?? Infinity) + retryPeriodMs(leaseMs),
    heartbeatMs: provenMs + leaseMs / 3,
  };
}

function limitsOf(sentMs: number, ms: number): Pick<Deadlines, "fromMs" | "stopMs" | "deadMs"> {
  const deadMs = sentMs + Math.floor((ms * 5) / 6);
  return { fromMs: sentMs, stopMs: sentMs + stopAfterMs(ms), deadMs };
}

/** Kubernetes calls it the renew deadline. */
export function stopAfterMs(leaseMs: number): number {
  return Math.floor((leaseMs * 2) / 3);
}

/** Between renewals of the Lease, and between a candidate's reads of it. */
export function retryPeriodMs(leaseMs: number): number {
  return Math.floor(stopAfterMs(leaseMs) / 5);
}
