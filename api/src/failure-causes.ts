/**
 * Why a primary gives up its term, so that another member takes over. The term's release has the
 * cause, and the status passes it on. To add a reason to fail over, add it here. Then:
 *
 * - If a restart in place may help, return it from `#check` in member/term/master-supervisor.ts.
 * - To step down at once, pass it to `Term.fail`, or from runtime/ to `Member.failTerm`.
 * - To step down only if a standby can do better, follow member/switchover/failing-disk.ts.
 *
 * Two more ways lead to a failover, and need no cause here:
 *
 * - If only a new pod helps, the sidecar deletes its own: runtime/pod/pod-maintenance.ts.
 * - If only others can see the fault, the operator acts: controller/placement/stalled-primary.ts.
 */
export type FailureCause =
  /** The master has ended by itself. The reason has its last lines. */
  | "Exited"
  /** The same, but only the kubelet knows how. */
  | "Ended"
  /** Its process could not be started. */
  | "StartFailed"
  /** Its start has made no progress for too long. */
  | "StartTimeout"
  /** It has failed too many health checks in a row. */
  | "Unhealthy"
  /** It has opened a database outside of the data directory, or another one than before. */
  | "WrongDatabase"
  /** It runs, but clients can't use it. */
  | "NotServing"
  /** The check of the disk before a restart has failed. */
  | "RestartRefused"
  /** The disk differs from the log. */
  | "DiskDamaged"
  /**
   * The disk is full, rejects writes, hangs or has files that can't be shipped, and a standby has
   * agreed to take over.
   */
  | "DiskFailed"
  /** The member could not prepare its disk for the master. */
  | "OpenFailed";

export interface Failure {
  readonly cause: FailureCause;
  /** An exit code, a signal or an error code. Two failures are alike if cause and code are equal. */
  readonly code?: string | undefined;
  /** It is the verdict on a new pod template, so the operator ends the rollout. */
  readonly isRollout?: boolean | undefined;
  /** For people, for example "it exited with code 1: no space is left". */
  readonly reason: string;
}

/** Appends the last 400 characters of a container's log to a reason, on one line. */
export function withLines(reason: string, log: string): string {
  const end = log.trim().slice(-400);
  return end === "" ? reason : `${reason}. Its last lines: "${end.replaceAll(/\s*\n\s*/g, " | ")}"`;
}
