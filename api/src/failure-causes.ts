/**
 * Why a primary steps down, so that another member takes over. The primary records the cause with
 * its release in the log, and the status reports it. To add a reason to fail over, add it here.
 * Then:
 *
 * - If a restart in place may help, return it from `#check` in member/term/master-supervisor.ts.
 * - To step down at once, pass it to `Term.fail`, or from runtime/ to `Member.failTerm`.
 * - To step down only if a standby can do better, follow member/switchover/failing-disk.ts.
 *
 * Two other mechanisms also lead to a failover, and need no cause here:
 *
 * - If only a new pod helps, the sidecar deletes its own pod: runtime/pod/pod-maintenance.ts.
 * - If only others can see the fault, the operator acts: controller/placement/stalled-primary.ts.
 */
export type FailureCause =
  /** The master has exited by itself. `Failure.reason` quotes its last lines of output. */
  | "Exited"
  /** The master has exited in a pod, and only the kubelet knows the exit code. */
  | "Ended"
  /** The master's process could not be started. */
  | "StartFailed"
  /** The master's startup has made no progress for too long. */
  | "StartTimeout"
  /** The master has failed too many health checks in a row. */
  | "Unhealthy"
  /**
   * The master has opened a database outside the data directory, or a different one than before.
   */
  | "WrongDatabase"
  /** The master runs, but clients can't use it. */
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

/** Describes a failure of the primary's master or disk. */
export interface Failure {
  readonly cause: FailureCause;
  /** An exit code, a signal or an error code. Two failures are alike if cause and code are equal. */
  readonly code?: string | undefined;
  /**
   * True if the failure is blamed on a new pod template, so that the operator stops the rollout.
   */
  readonly isRollout?: boolean | undefined;
  /** An explanation for people, for example "it exited with code 1: no space is left". */
  readonly reason: string;
}

/**
 * Returns `reason` followed by the last 400 characters of a container's log, on one line. If the
 * log is empty, returns only `reason`.
 */
export function withLastLogLines(reason: string, log: string): string {
  const end = log.trim().slice(-400);
  return end === "" ? reason : `${reason}. Its last lines: "${end.replaceAll(/\s*\n\s*/g, " | ")}"`;
}
