import { ENTRY_BODY_BYTES_MAX, type PrimarySettings } from "../log/format/entry.ts";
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
    /** For this long after a failure, another start in place may begin. */
    readonly restartGraceMs: number;
    /** How long the opening of an epoch, and then the master's start, may make no progress. */
    readonly openTimeoutMs: number;
    /**
     * A new process tries again at once after its master had failed, because a person has restarted
     * it. Not in a pod, which is replaced after each failed term.
     */
    readonly triesAfterRestart?: boolean;
  };
  readonly stop: {
    /** From SIGTERM to SIGKILL for the master. */
    readonly graceMs: number;
    /** For shipping the last writes, and again for the release. */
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
  /** For one attempt to kill the master. After it `MasterWillNotDie` is logged. */
  readonly killWithinMs: number;
  /** How often the member checks that its disk takes writes. */
  readonly diskCheckMs: number;
  /** How often a standby saves what it has applied. */
  readonly saveIntervalMs: number;
  /** For the backoff after errors. */
  readonly retry: { readonly minMs: number; readonly maxMs: number };
  /**
   * The pauses after the second and later failures of one kind. They are forgotten after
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
  /** For one check. */
  readonly timeoutMs: number;
  /** Consecutive failures after which the master counts as unhealthy. */
  readonly failureThreshold: number;
  /** No health check is configured, so the master counts as healthy while its process runs. */
  readonly hasNoCheck?: boolean;
}

/** Builds a member's configuration from the defaults. Some of its times follow from the lease. */
export function defaultMemberConfig(
  identity: Pick<MemberConfig, "member" | "nonce">,
  leaseMs = 15_000,
): MemberConfig {
  return {
    ...identity,
    gate: "HoldProcess",
    restoreInPlace: "Allow",
    leaseMs,
    settings: { election: "Log", leaseMs, durability: "Async" },
    successor: {
      detectionMs: 0,
      waitFor: "Bucket",
      topology: { node: identity.member },
      pieces: { bodyBytesMax: ENTRY_BODY_BYTES_MAX, maxDelayMs: 500 },
    },
    health: { intervalMs: 2000, timeoutMs: 2000, failureThreshold: 3 },
    failover: { restartGraceMs: 10_000, openTimeoutMs: 120_000, triesAfterRestart: true },
    stop: { graceMs: 30_000, shipTimeoutMs: 30_000 },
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
