import { MetaMasterError, hasCode, isKind } from "../../base/errors.ts";
import { haltReasonFor, type HaltReason } from "../failures/halt-reasons.ts";
import type { MemberConfig } from "../member-config.ts";

/**
 * The member's critical decisions as pure functions. decisions.test.ts has a table of cases for
 * each.
 */

export type ErrorAction =
  | { readonly action: "Retry" }
  /** Compare the disk with the log again, which may repair it. */
  | { readonly action: "Resync"; readonly haltIfRepeated?: HaltReason }
  | { readonly action: "Halt"; readonly reason: HaltReason };

export function afterSyncError(error: unknown): ErrorAction {
  // A file was damaged again during its repair.
  const reason = hasCode(error, "LocalDamaged") ? undefined : haltReasonFor(error);
  return reason === undefined ? { action: "Retry" } : { action: "Halt", reason };
}

/** After an error while following the log or opening a new epoch. */
export function afterFollowError(error: unknown): ErrorAction {
  if (hasCode(error, "LocalDamaged")) return { action: "Resync" };
  const reason = haltReasonFor(error);
  if (reason !== undefined && reason !== "CorruptHistory") return { action: "Halt", reason };
  if (reason === "CorruptHistory") {
    return { action: "Resync", haltIfRepeated: reason };
  }
  if (isKind(error, "conflict") || isKind(error, "fenced") || hasCode(error, "FileNotFound"))
    return { action: "Resync" };
  return { action: "Retry" };
}

/**
 * A claimed epoch can't be opened because of the data on this disk, such as an unsupported RocksDB
 * feature. Claiming again would not help. Errors of the bucket don't count: its credentials can be
 * fixed.
 */
export function isUnusable(error: unknown): boolean {
  return (
    isKind(error, "invalid") &&
    !error.code.startsWith("Bucket") &&
    haltReasonFor(error) === undefined
  );
}

/** The disk has rejected a write, for example because it is full. */
export function isDiskFailure(error: unknown): boolean {
  return hasCode(error, "DiskFull", "FileDenied", "FileSystemFailure");
}

export interface FailureFacts {
  readonly nowMs: number;
  /** The first failure since the master was last healthy. */
  readonly failingSinceMs: number;
  readonly restartGraceMs: number;
  readonly isOnProbation: boolean;
  /** Runs in a row in which the master has not become healthy. */
  readonly failedStarts: number;
  /** The last term of another member has failed in the same way. */
  readonly hasFailedElsewhere: boolean;
  /** RocksDB may be read-only after a fault of the disk that has ended. */
  readonly isOfDisk: boolean;
}

/** From SIGTERM to SIGKILL for a master that has failed. It serves no client in that time. */
export const FAILED_GRACE_MS = 2000;

/**
 * Whether a master was healthy for so long that its next failure is a new one. Otherwise a master
 * that starts for longer than it serves would be restarted in place forever.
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

/** Whether a failing master is restarted in place or another member takes over. */
export function afterMasterFailure(facts: FailureFacts): "Restart" | "StepDown" {
  // The master has not failed, and the disks of the standbys may be no better.
  if (facts.isOfDisk) return "Restart";
  const isHopeless = facts.failedStarts >= HOPELESS_STARTS && facts.hasFailedElsewhere;
  if (facts.isOnProbation || isHopeless) return "StepDown";
  return facts.nowMs - facts.failingSinceMs < facts.restartGraceMs ? "Restart" : "StepDown";
}

export interface SwitchoverFacts {
  readonly role: string;
  readonly member: string;
  readonly to: string | undefined;
  readonly pending: boolean;
}

/** Why a switchover can't start; undefined: it can. */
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
  return undefined;
}
