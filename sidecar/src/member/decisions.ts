import { MetaMasterError, hasCode, isKind } from "../base/errors.ts";
import type { Reconciled } from "../replica/reconcile/reconciled.ts";
import { haltReasonFor, type HaltReason } from "./failures/halt-reasons.ts";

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

export interface CandidateFacts {
  readonly reconciled: Reconciled["state"];
  readonly bootstrap: "New" | "Adopt" | undefined;
  /** Files in the image that this member would start from. */
  readonly imageFiles: number;
}

/**
 * Whether this member may ever claim. Only with `bootstrap: New` may the history begin empty.
 * Otherwise a member without databases may not claim until another member's are in the bucket.
 */
export function isEligible(facts: CandidateFacts): boolean {
  if (facts.bootstrap === "New") return true;
  return facts.reconciled === "Adoptable" || facts.reconciled === "Ahead" || facts.imageFiles > 0;
}

/**
 * Whether this member may claim without waiting for a lease: the last claim came from an earlier
 * run in this data directory, which has ended, and this run has not given up leadership.
 */
export function isOwnEpoch(reconciled: Reconciled["state"], gaveUp: boolean): boolean {
  return reconciled === "Ahead" && !gaveUp;
}

export interface FailureFacts {
  readonly nowMs: number;
  /** The first failure since the master was last healthy. */
  readonly failingSinceMs: number;
  readonly restartGraceMs: number;
}

/** Whether a failing master is restarted in place or another member takes over. */
export function afterMasterFailure(facts: FailureFacts): "Restart" | "StepDown" {
  return facts.nowMs - facts.failingSinceMs < facts.restartGraceMs ? "Restart" : "StepDown";
}

export interface SwitchoverFacts {
  readonly role: string;
  readonly member: string;
  readonly to: string | undefined;
  readonly lagBytes: number;
  readonly maxLagBytes: number | undefined;
  readonly pending: boolean;
}

/** Why a switchover can't start; undefined: it can. */
export function switchoverRefusal(facts: SwitchoverFacts): MetaMasterError | undefined {
  const { role, member, to, lagBytes, maxLagBytes } = facts;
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
  if (maxLagBytes !== undefined && lagBytes > maxLagBytes) {
    return new MetaMasterError(
      "LagTooLarge",
      `${lagBytes} bytes are not durable yet, more than the allowed ${maxLagBytes}.`,
      { details: { lagBytes, maxLagBytes } },
    );
  }
  return undefined;
}
