import { exponentialBackoff } from "../base/concurrency/backoff.ts";
import { Scope } from "../base/concurrency/scope.ts";
import { MetaMasterError } from "../base/errors.ts";
import type { Position } from "../log/format/entry.ts";
import type { Placement } from "./master.ts";
import { barrierFailed } from "../replica/ship/ship-errors.ts";
import type { ShippedCut } from "../replica/ship/ship-types.ts";
import type { RoleState } from "./role-board.ts";

/**
 * May this write be acknowledged? `POST /v1/barrier`, `OnSync` and `OnReply` ask `barrier`:
 *
 * 1. It waits until every write that was on the disk at the call is in the log, or in the tails of
 *    primary and successor (`AppendQueue.acknowledged`). If the disk has not changed, that needs no
 *    request. After a long silence, an entry counts only if the cluster still exists
 *    (`DeletionCheck`).
 * 2. Then `barrierRefusal` decides.
 *
 * Two paths don't ask:
 *
 * - `hold-replies` repeats the last answer while no file has changed and the leadership lasts
 *   (cached-barrier.ts).
 * - Nothing waits during the first upload of adopted databases (adoption.ts). The status then says
 *   that acknowledged writes are not durable.
 */

/**
 * The databases that a barrier covers. With `Configured` it is refused without any database, or
 * without one that `databases` lists, because the master may write elsewhere.
 */
export type BarrierScope = "Configured" | "Existing";

export interface Barrier {
  /** The end of the log when the barrier was answered. */
  readonly position: Position;
  readonly waitedMs: number;
}

/** The pauses between the attempts of a barrier that must succeed. */
export const BARRIER_RETRY = exponentialBackoff({ minMs: 20, maxMs: 1000 });

/** What a primary knows at one moment. */
export interface PrimaryFacts {
  readonly member: string;
  readonly role: Pick<RoleState, "role" | "writable">;
  readonly epoch: number;
  /** The term has ended, or the log holds another member's entry in the next slot. */
  readonly isFenced: boolean;
  /** How much longer no other member can claim; see election/deadlines.ts. */
  readonly leadershipMs: number;
  /** `BucketRepair` misses objects that a restore needs, so a new entry would be useless. */
  readonly bucketProblem: Error | undefined;
  readonly placement?: Placement | undefined;
}

export function leads({ isFenced, leadershipMs }: PrimaryFacts): boolean {
  return !isFenced && leadershipMs > 0;
}

/** Why writes that the log has may still not be acknowledged. Undefined: they may. */
export function barrierRefusal(
  facts: PrimaryFacts,
  scope: BarrierScope,
  { absent }: Pick<ShippedCut, "absent">,
): unknown {
  if (!facts.role.writable) return notPrimary(facts.member, facts.role);
  if (!leads(facts)) return leadershipUnproven(facts.epoch);
  if (facts.placement?.place === "Outside")
    return new MetaMasterError(
      "BarrierFailed",
      `The master has failed: ${facts.placement.reason}.`,
    );
  if (absent !== undefined && scope === "Configured") return barrierFailed(absent);
  return facts.bucketProblem && barrierFailed(facts.bucketProblem);
}

/** A term as primary. */
export interface Primary {
  /** Aborts when the term ends. */
  readonly signal: AbortSignal;
  readonly facts: PrimaryFacts;
  /** `Shipper.barrier`. It rejects if files are damaged or the master has lost durable writes. */
  ship(signal: AbortSignal): Promise<ShippedCut>;
}

/**
 * Resolves when everything that the master wrote before the call may be acknowledged. Rejects with
 * `NotPrimary`, `BarrierFailed`, or the reason for the end of the term.
 */
export async function barrier(
  primary: Primary,
  scope: BarrierScope,
  signal: AbortSignal,
): Promise<Barrier> {
  const wait = new Scope(signal, primary.signal);
  try {
    const shipped = await primary.ship(wait.signal);
    // Only now: the wait can outlast the leadership, and its entry can renew it.
    const refusal = barrierRefusal(primary.facts, scope, shipped);
    if (refusal !== undefined) throw refusal;
    return { position: shipped.position, waitedMs: shipped.waitedMs };
  } finally {
    wait.close();
  }
}

/** The answer of a member that has no term in which its master may write. */
export function notPrimary(member: string, { role }: Pick<RoleState, "role">): MetaMasterError {
  return new MetaMasterError(
    "NotPrimary",
    `Member ${member} is ${role}, not Primary, so it can't make writes durable.`,
    { details: { role } },
  );
}

function leadershipUnproven(epoch: number): MetaMasterError {
  return new MetaMasterError(
    "NotPrimary",
    `This member can't prove that it is still the primary of epoch ${epoch}.`,
    {
      hint: "Do not acknowledge the write. Call the barrier again: it succeeds after the next entry reaches the bucket, unless another member has taken over.",
    },
  );
}
