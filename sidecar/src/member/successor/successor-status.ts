import type { BacklogStatus } from "../../../../api/src/status.ts";

/** The message for each problem with the successor or the tails, by its reason. */
export const SUCCESSOR_PROBLEMS = {
  // Why there is no successor.
  Disabled: "`failover.detection` is 0, so a failover takes a whole lease.",
  NoPeerAddress: "`peer.address` is not set, so a failover takes a whole lease.",
  MasterStarting: "A successor is named once the master serves.",
  NoStandbyConnected:
    "No standby is connected, so a failover takes a whole lease. A standby connects only while it can take over, so check its status. Also check that it can reach the primary's `peer.address`.",
  Changing: "A standby is connected, and is not named yet.",
  // Why barriers wait for the bucket, although `barrier.waitFor` is `Standby`.
  SameNode:
    "The successor runs on the primary's machine, so barriers wait for the bucket. Run a standby on another machine.",
  SuccessorWithoutTail:
    "The successor has no tail, so barriers wait for the bucket. Check its `barrier.waitFor` and its log.",
  TailFailed: "This member can't write its tail, so barriers wait for the bucket. Check its disk.",
  // On a standby.
  PrimaryUnreachable:
    "This standby can't connect to the primary, so it can't be the successor. Check the primary's `peer.address` and the firewall.",
  WaitingForTails:
    "The primary is gone, or this member can't reach it. Its last acknowledged writes may be only on two volumes, so start or repair one of their members. A silent primary may still serve without the bucket. Run `metamaster accept-loss` only if both volumes are lost, and you know that the primary's process has exited.",
  TailDamaged:
    "This member's tail may lack acknowledged writes, so it doesn't take over. Start the other member with a tail. If that one is lost too, and you know that the primary's process has exited, run `metamaster accept-loss`.",
} as const;

/** A problem with the successor or the tails, as the status reports it. */
export interface SuccessorProblem {
  readonly reason: keyof typeof SUCCESSOR_PROBLEMS;
  readonly message: string;
  /** With `PrimaryUnreachable`, for how long the primary has been out of reach. */
  readonly seconds?: number | undefined;
}

/** Builds a problem with the standard message for `reason`, followed by `cause` if it is given. */
export function problem(reason: SuccessorProblem["reason"], cause?: string): SuccessorProblem {
  const text = SUCCESSOR_PROBLEMS[reason];
  return { reason, message: cause === undefined ? text : `${text} Cause: ${cause}` };
}

export type { BacklogStatus };

/** What a member knows of the successor. A standby has it from the last entry that it has read. */
export interface SuccessorStatus {
  /** The successor's name, or undefined if there is no successor. */
  readonly member?: string | undefined;
  /** The newest acknowledged writes may be only in the tails of primary and successor. */
  readonly hasTails?: boolean | undefined;
  /** Set while the bucket is unavailable or far behind the tails. Only the primary sets it. */
  readonly backlog?: BacklogStatus | undefined;
  readonly problem?: SuccessorProblem | undefined;
  /** Because of `problem`, the master's clients wait for the bucket. Only the primary sets it. */
  readonly slowsWrites?: boolean | undefined;
  /** The successor is known to be in another zone than the primary. Only the primary sets it. */
  readonly isInOtherZone?: boolean | undefined;
  /**
   * The time since the last answered ping was sent. Only the primary sets it, and its master is
   * paused when this reaches 2/3 of `failover.detection`.
   */
  readonly grantAgeSeconds?: number | undefined;
  /** How often a successor was dropped in this epoch. Only the primary sets it. */
  readonly drops?: number | undefined;
  /**
   * The members with a tail, one of which must return before a takeover. Only a standby sets it.
   */
  readonly waitsFor?: readonly string[] | undefined;
  /**
   * The member in `waitsFor` whose tail is on this volume, which was started under another name.
   */
  readonly tailOf?: string | undefined;
}
