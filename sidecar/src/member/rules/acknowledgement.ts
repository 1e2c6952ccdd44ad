import { MetaMasterError } from "../../base/errors.ts";
import type { Placement } from "../master.ts";
import { barrierFailed } from "../../replica/ship/ship-errors.ts";
import type { ShippedCut } from "../../replica/ship/ship-types.ts";
import type { RoleState } from "../role-board.ts";

/**
 * May this write be acknowledged? `POST /v1/barrier`, `OnSync` and `OnReply` each start a
 * `PendingBarrier` (term/barrier.ts):
 *
 * 1. It waits until every write that was on the disk at the call is in the log, or in the tails of
 *    primary and successor (`AppendQueue.whenSettled`). If the disk has not changed, that needs no
 *    request. After a long silence, an entry counts only if the cluster still exists
 *    (`DeletionCheck`).
 * 2. Then `barrierRefusal` decides.
 *
 * Only `hold-replies` doesn't always ask. It repeats the last answer for a short time, while no
 * file has changed (cached-barrier.ts).
 */

/**
 * Who asks for a barrier: the proxy of `OnReply`, the library of `OnSync`, or a caller of `POST
 * /v1/barrier`.
 */
export type BarrierCaller = "Reply" | "Sync" | "Call";

/** What a barrier has found while it waited. */
interface Findings extends Pick<ShippedCut, "absent"> {
  /** `WritesUnprotected`, if this barrier is known not to cover the master's writes. */
  readonly unprotected?: Error | undefined;
}

/** What a primary knows at one moment. */
export interface PrimaryFacts {
  readonly member: string;
  readonly role: Pick<RoleState, "role" | "writable">;
  readonly epoch: number;
  /** The term has ended, or the log holds another member's entry in the next slot. */
  readonly isFenced: boolean;
  /** How much longer this primary may lead: the time until `stopMs` in election/deadlines.ts. */
  readonly leadershipMs: number;
  /**
   * Set if the bucket lacks objects that a restore needs (`BucketRepair`), so that a new entry
   * would be useless, or if it no longer fences an old primary (`FenceCheck`).
   */
  readonly bucketProblem: Error | undefined;
  readonly placement?: Placement | undefined;
  /** This run of the master has opened a replicated database for writing. */
  readonly hasOpenedDatabase: boolean;
}

/** Returns whether the primary still leads: it is not fenced, and its deadline has not passed. */
export function leads({
  isFenced,
  leadershipMs,
}: Pick<PrimaryFacts, "isFenced" | "leadershipMs">): boolean {
  return !isFenced && leadershipMs > 0;
}

/**
 * Returns the error with which a barrier must fail although its writes are stored, or undefined if
 * they may be acknowledged (rule 19 in docs/protocol.md). The member must still lead, its master
 * must use the replicated databases in a way that the barrier covers, and the bucket must have all
 * that a restore needs.
 */
export function barrierRefusal(
  facts: PrimaryFacts,
  caller: BarrierCaller,
  { absent, unprotected }: Findings,
): unknown {
  if (!facts.role.writable) return notPrimary(facts.member, facts.role);
  if (!leads(facts)) return leadershipUnproven(facts.epoch);
  if (facts.placement?.place === "Outside") {
    return new MetaMasterError(
      "BarrierFailed",
      `The master has failed: ${facts.placement.reason}.`,
    );
  }
  // The master may write elsewhere while a database is missing. But it needs syncs to create one.
  if (absent !== undefined && caller !== "Sync") return barrierFailed(absent);
  // Unchanged files say nothing about the replies of a master that doesn't use them.
  if (caller === "Reply" && !facts.hasOpenedDatabase) return barrierFailed(noDatabaseOpened());
  return facts.bucketProblem ? barrierFailed(facts.bucketProblem) : unprotected;
}

/** Builds the error for a master with `OnReply` that has not opened its data since its start. */
export function noDatabaseOpened(): MetaMasterError {
  return new MetaMasterError(
    "DatabaseUnopened",
    "The master has opened no replicated database since its start, so the proxy holds its replies.",
  );
}

/** Builds the `NotPrimary` error for a barrier on a member whose master may not write. */
export function notPrimary(member: string, { role }: Pick<RoleState, "role">): MetaMasterError {
  return new MetaMasterError(
    "NotPrimary",
    `Member ${member} is ${role}, not Primary, so it can't make writes durable.`,
    { details: { role } },
  );
}

/** Builds the `NotPrimary` error for a primary that is fenced or past its deadline. */
function leadershipUnproven(epoch: number): MetaMasterError {
  return new MetaMasterError(
    "NotPrimary",
    `This member can't prove that it is still the primary of epoch ${epoch}.`,
    {
      hint: "Do not acknowledge the write. Call the barrier again: it succeeds after the next entry reaches the bucket, unless another member has taken over.",
    },
  );
}
