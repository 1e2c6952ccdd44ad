/**
 * The times at which a primary must renew its leadership, and at which its master is paused.
 *
 * A primary leads because it has a "proof": a write to the Lease or to the log that is known to
 * have succeeded. Time counts from when the last such write was SENT, which is before any other
 * member could read it. Either proof is enough, because a standby waits for both to expire.
 *
 *     sent              2/3 of the lease            5/6          the whole lease
 *      |-- leads, renews --|-- the watchdog pauses --|-- margin --|-- another member may claim
 *                        stopMs                     deadMs
 *
 * - At `stopMs` barriers begin to wait, `hold-replies` lets no reply pass, and a watchdog pauses the
 *   master: pod/watchdog.ts in a pod, master/child-watchdog.ts elsewhere. The primary keeps trying
 *   to renew, and its master continues once `stopMs` is in the future again.
 * - At `deadMs` the sidecar kills the master if the watchdog has failed to pause it. The margin is
 *   for that kill, and for clocks that run at different speeds.
 *
 * While the log may name a successor, the primary also needs a grant: the successor's answer to a
 * ping. The same picture holds for it, with `failover.detection` in place of the lease.
 *
 * A primary stops writing heartbeats and renewing the Lease when its current phase, such as the
 * restart of a failed master, exceeds its time limit (rules/term-phases.ts). All times are
 * monotonic ms of this process.
 *
 * A deadline alone never ends a term. A master is stopped for good in these cases:
 *
 * - Another member has claimed, the cluster is gone, or shipping can't continue (the calls of `lose`
 *   in term/term.ts).
 * - Its deadline passes after a phase has exceeded its time limit (term/term.ts).
 * - It fails its health checks (term/master-supervisor.ts).
 * - Its disk is damaged, or a switchover or a stop is requested (member/roles/primary.ts).
 * - The member enters Syncing or Halted, or finds the master of an earlier run
 *   (pod/stop-left-master.ts).
 * - The watchdog has lost its connection to this process.
 */
export interface Deadlines {
  /** When the primary stops acknowledging writes, and the watchdog pauses its master. */
  readonly stopMs: number;
  /** When the sidecar kills a master that the watchdog has not paused. */
  readonly deadMs: number;
  /** When the next renewal of the Lease is due. Infinity without a Lease. */
  readonly renewLeaseMs: number;
  /**
   * When a heartbeat in the log is due. It is never reached while renewals of the Lease succeed.
   */
  readonly heartbeatMs: number;
}

/** The successor's answer to a ping, which promises not to take over for `detectionMs`. */
export interface Grant {
  /** When the newest answered ping was sent. Infinity if the successor has given up its role. */
  readonly sentMs: number;
  readonly detectionMs: number;
  /**
   * The log certainly names tails, so only their two owners can end the epoch. The grant then lets
   * the primary lead without any other proof.
   */
  readonly isLease?: boolean;
}

/** The latest confirmed writes and answers that allow a primary to lead. */
export interface Proofs {
  /**
   * The successor's latest grant. Undefined if there is no successor, so that no grant is needed.
   */
  readonly grant?: Grant | undefined;
  /** When the last confirmed write to the Lease was sent. Undefined with `election.type: Log`. */
  readonly leaseSentMs: number | undefined;
  /** When the PUT request of the last durable entry was sent. */
  readonly logSentMs: number;
}

/**
 * Computes when a primary must renew its leadership, and when its master must stop (rules 5 and 22
 * in docs/protocol.md). The later of its last writes to the Lease and to the log counts. A
 * successor's grant takes their place if it `isLease`, and can otherwise only shorten the time.
 */
export function deadlinesOf(leaseMs: number, proofs: Proofs): Deadlines {
  const { leaseSentMs, logSentMs, grant } = proofs;
  const provenMs = Math.max(leaseSentMs ?? -Infinity, logSentMs);
  const byProof = limitsOf(provenMs, leaseMs);
  const byGrant = grant === undefined ? byProof : limitsOf(grant.sentMs, grant.detectionMs);
  const byLease = grant?.isLease === true ? byGrant : byProof;
  return {
    ...(byGrant.deadMs < byLease.deadMs ? byGrant : byLease),
    stopMs: Math.min(byLease.stopMs, byGrant.stopMs),
    renewLeaseMs: (leaseSentMs ?? Infinity) + retryPeriodMs(leaseMs),
    heartbeatMs: provenMs + leaseMs / 3,
  };
}

/**
 * Returns when the sidecar and the watchdog must kill the master: after 2/3 and 5/6 of the duration
 * `ms`, counted from `sentMs`.
 */
function limitsOf(sentMs: number, ms: number): Pick<Deadlines, "stopMs" | "deadMs"> {
  const deadMs = sentMs + Math.floor((ms * 5) / 6);
  return { stopMs: sentMs + stopAfterMs(ms), deadMs };
}

/**
 * Returns how long a primary may lead after it sent its last confirmed renewal: 2/3 of the lease.
 * Kubernetes calls this the renew deadline.
 */
export function stopAfterMs(leaseMs: number): number {
  return Math.floor((leaseMs * 2) / 3);
}

/** Returns the time between renewals of the Lease, and between a candidate's reads of it. */
export function retryPeriodMs(leaseMs: number): number {
  return Math.floor(stopAfterMs(leaseMs) / 5);
}
