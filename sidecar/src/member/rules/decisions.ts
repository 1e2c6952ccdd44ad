import { MetaMasterError, hasCode, isKind } from "../../base/errors.ts";
import { haltReasonFor, type HaltReason } from "./halt-reasons.ts";
import type { MemberConfig } from "../member-config.ts";

/**
 * The member's critical decisions as pure functions. decisions.test.ts has a table of cases for
 * each.
 */

/** What a member does after an error. */
export type ErrorAction =
  | { readonly action: "Retry" }
  /** Compare the disk with the log again, which may repair it. */
  | { readonly action: "Resync"; readonly haltIfRepeated?: HaltReason }
  | { readonly action: "Halt"; readonly reason: HaltReason };

/**
 * Decides whether to retry or to halt after an error while the disk was synchronized with the log.
 */
export function afterSyncError(error: unknown): ErrorAction {
  // `LocalDamaged` means that a file was damaged again during its repair, so the repair is retried.
  const reason = hasCode(error, "LocalDamaged") ? undefined : haltReasonFor(error);
  return reason === undefined ? { action: "Retry" } : { action: "Halt", reason };
}

/**
 * Decides whether to retry, to compare the disk with the log again, or to halt, after an error
 * while following the log or opening a new epoch.
 */
export function afterFollowError(error: unknown): ErrorAction {
  if (hasCode(error, "LocalDamaged")) return { action: "Resync" };
  const reason = haltReasonFor(error);
  if (reason !== undefined && reason !== "CorruptHistory") return { action: "Halt", reason };
  if (reason === "CorruptHistory") {
    return { action: "Resync", haltIfRepeated: reason };
  }
  if (isKind(error, "conflict") || isKind(error, "fenced") || hasCode(error, "FileNotFound")) {
    return { action: "Resync" };
  }
  return { action: "Retry" };
}

/**
 * Returns whether the error means that the data on this disk keeps a claimed epoch from being
 * opened, for example through an unsupported RocksDB feature. Claiming again would not help. Every
 * error of the kind `invalid` counts, except those with a halt reason of their own, and those of
 * the bucket, whose credentials can be fixed.
 */
export function isUnusable(error: unknown): boolean {
  return (
    isKind(error, "invalid") &&
    !error.code.startsWith("Bucket") &&
    haltReasonFor(error) === undefined
  );
}

/** Returns whether the error means that the disk is full, denies access or has failed. */
export function isDiskFailure(error: unknown): boolean {
  return hasCode(error, "DiskFull", "FileDenied", "FileSystemFailure");
}

/**
 * Returns whether the error lies with this member's disk or its files, so that other members may
 * well be able to follow the log.
 */
export function isLocalFault(error: unknown): boolean {
  return isDiskFailure(error) || hasCode(error, "SyncFailed", "LocalDamaged");
}

/** What a primary knows when its master has failed. */
export interface FailureFacts {
  readonly nowMs: number;
  /** The time of the first failure since the master was last healthy. */
  readonly failingSinceMs: number;
  readonly restartGraceMs: number;
  /**
   * The master is on trial after a switchover or in a rollout, with another member to fall back to.
   */
  readonly isOnProbation: boolean;
  /** How many times in a row the master was started without becoming healthy. */
  readonly failedStarts: number;
  /** The last term of another member has failed in the same way. */
  readonly hasFailedElsewhere: boolean;
  /** The cause is a disk fault that is over, but may have left RocksDB read-only. */
  readonly isOfDisk: boolean;
}

/**
 * The time from SIGTERM to SIGKILL for a master that has failed. It serves no client in that time.
 */
export const FAILED_GRACE_MS = 2000;

/**
 * Returns whether a master was healthy for so long that its next failure counts as a new one. That
 * takes the longest of `restartGraceMs`, two leases, and `startMs`, the duration of its start.
 * Without the last of these, a master that starts for longer than it serves would be restarted in
 * place forever.
 */
export function hasRecovered(
  healthyForMs: number,
  startMs: number,
  { failover, leaseMs }: Pick<MemberConfig, "failover" | "leaseMs">,
): boolean {
  return healthyForMs >= Math.max(failover.restartGraceMs, 2 * leaseMs, startMs);
}

/** After this many failed starts, a failure that another member had is not retried here. */
const HOPELESS_STARTS = 3;

/**
 * Decides whether a failed master is restarted in place, or the primary steps down so that another
 * member takes over (rule 17 in docs/protocol.md).
 */
export function afterMasterFailure(facts: FailureFacts): "Restart" | "StepDown" {
  // The master is not at fault, and the disks of the standbys may be no better.
  if (facts.isOfDisk) return "Restart";
  const isHopeless = facts.failedStarts >= HOPELESS_STARTS && facts.hasFailedElsewhere;
  if (facts.isOnProbation || isHopeless) return "StepDown";
  return facts.nowMs - facts.failingSinceMs < facts.restartGraceMs ? "Restart" : "StepDown";
}

/** What a member knows when it is asked for a switchover to the member `to`. */
export interface SwitchoverFacts {
  readonly role: string;
  readonly member: string;
  readonly to: string | undefined;
  /** Another switchover or an undo is running. */
  readonly pending: boolean;
  /** The tails stand in for the bucket, or the writes of that time are still being uploaded. */
  readonly hasBacklog: boolean;
}

/** Returns why a switchover can't start, or undefined if it can. */
export function switchoverRefusal(facts: SwitchoverFacts): MetaMasterError | undefined {
  const { role, member, to } = facts;
  if (role !== "Primary") {
    return new MetaMasterError("NotPrimary", `Member ${member} is ${role}, not Primary.`, {
      details: { role },
    });
  }
  if (facts.pending) {
    return new MetaMasterError("SwitchoverRefused", "Another switchover or a restore is running.");
  }
  if (to === member) {
    return new MetaMasterError("AlreadyPrimary", `Member ${member} is already the primary.`);
  }
  if (facts.hasBacklog) {
    return new MetaMasterError(
      "SwitchoverRefused",
      "The bucket is unavailable, or still lacks the writes of an outage. A standby needs all of them to take over.",
      { hint: "Try again when `metamaster status` shows no backlog." },
    );
  }
  return undefined;
}
