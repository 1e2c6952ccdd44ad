import type { PrimarySettings } from "../log/format/entry.ts";
import type { SuccessorConfig } from "./successor/successor-config.ts";

/** The settings of one member. All times are in milliseconds. */
export interface MemberConfig {
  /** Unique within the cluster. */
  readonly member: string;
  /** Identifies this run of the process: 16 random bytes, hex. */
  readonly nonce: string;
  /**
   * `HoldStart`, `HoldProcess`: the master runs only on the primary. `RoleAware`: it also runs on
   * standbys and asks for its role itself.
   */
  readonly gate: "HoldStart" | "HoldProcess" | "RoleAware";
  /** `Forbid`: this member refuses every undo. */
  readonly restoreInPlace: "Allow" | "Forbid";
  readonly leaseMs: number;
  /** What this member records in its entries as primary. */
  readonly settings: PrimarySettings;
  readonly successor: SuccessorConfig;
  readonly health: HealthConfig;
  readonly failover: {
    /** For how long after its first failure a master is still restarted on the same member. */
    readonly restartGraceMs: number;
    /** How long the opening of an epoch, and then the master's start, may make no progress. */
    readonly openTimeoutMs: number;
    /**
     * Whether a restarted sidecar skips the pause after its master's earlier failures, because a
     * person has restarted it. False in a pod, which is replaced after each failed term.
     */
    readonly triesAfterRestart?: boolean;
  };
  readonly stop: {
    /** From SIGTERM to SIGKILL for the master. */
    readonly graceMs: number;
    /** The time limit for uploading the last writes. The release gets the same time again. */
    readonly shipTimeoutMs: number;
  };
  readonly switchover: {
    /** How long a release reserves the next claim for the member that it names. */
    readonly reservedMs: number;
    /**
     * How long the primary waits for an answer of the named standby before it refuses a switchover.
     * A standby polls an idle log at least every sixth of the lease, so it must be longer.
     */
    readonly answerMs: number;
  };
  /**
   * The time limit for one attempt to kill the master, after which `MasterWillNotDie` is logged.
   */
  readonly killWithinMs: number;
  /** How often the member checks that its disk takes writes. */
  readonly diskCheckMs: number;
  /** How often a standby saves what it has applied. */
  readonly saveIntervalMs: number;
  /** The shortest and the longest pause between retries after errors. */
  readonly retry: { readonly minMs: number; readonly maxMs: number };
  /**
   * The pauses after the second and later failures of one kind. The failures are forgotten after
   * `forgetAfterMs` as standby or primary, which must be longer than the wait for a lease.
   */
  readonly repeatedFailures: {
    readonly minMs: number;
    readonly maxMs: number;
    readonly forgetAfterMs: number;
  };
  /** How soon a member that halted because an object is missing checks whether it is back. */
  readonly haltRetry: { readonly minMs: number; readonly maxMs: number };
}

interface HealthConfig {
  readonly intervalMs: number;
  /** The time limit for one check. */
  readonly timeoutMs: number;
  /** Consecutive failures after which the master counts as unhealthy. */
  readonly failureThreshold: number;
  /** No health check is configured, so the master counts as healthy while its process runs. */
  readonly hasNoCheck?: boolean;
}

/** The part of a member's configuration for which users have no settings. */
type MemberTimers = Pick<
  MemberConfig,
  | "switchover"
  | "killWithinMs"
  | "diskCheckMs"
  | "saveIntervalMs"
  | "repeatedFailures"
  | "retry"
  | "haltRetry"
>;

/** Returns the times that users can't set. Some of them follow from the lease. */
export function memberTimers(leaseMs: number): MemberTimers {
  return {
    switchover: {
      reservedMs: Math.max(5000, leaseMs),
      answerMs: Math.max(5000, 2000 + leaseMs / 5),
    },
    killWithinMs: 5000,
    diskCheckMs: 2000,
    saveIntervalMs: 10_000,
    repeatedFailures: { minMs: 1000, maxMs: 60_000, forgetAfterMs: 4 * leaseMs },
    retry: { minMs: 100, maxMs: 5000 },
    haltRetry: { minMs: 5000, maxMs: 300_000 },
  };
}
