export const SUCCESSOR_PROBLEMS = {
  // Why there is no successor.
  Disabled: "`failover.detection` is 0, so a failover takes a whole lease.",
  NoPeerAddress: "`peer.address` is not set, so a failover takes a whole lease.",
  MasterStarting: "A successor is named once the master serves.",
  NoStandbyConnected:
    "No standby is connected, so a failover takes a whole lease. Check that a standby runs and can reach the primary's `peer.address`.",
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
    "The primary is gone, and its last acknowledged writes may be only on two volumes. Start or repair one of their members. If both volumes are lost, run `metamaster accept-loss`.",
  TailDamaged:
    "This member's tail may lack acknowledged writes, so it doesn't take over. Start the other member with a tail, or run `metamaster accept-loss`.",
} as const;

export interface SuccessorProblem {
  readonly reason: keyof typeof SUCCESSOR_PROBLEMS;
  readonly message: string;
}

export function problem(reason: SuccessorProblem["reason"], cause?: string): SuccessorProblem {
  return {
    reason,
    message: `${SUCCESSOR_PROBLEMS[reason]}${cause === undefined ? "" : ` Cause: ${cause}`}`,
  };
}

/** What a member knows of the successor. A standby has it from the last entry that it has read. */
export interface SuccessorStatus {
  /** Undefined: there is none. */
  readonly member?: string | undefined;
  /** The newest acknowledged writes may be only in the tails of primary and successor. */
  readonly hasTails?: boolean | undefined;
  readonly problem?: SuccessorProblem | undefined;
  /** Only on the primary. False also if a zone is unknown. */
  readonly isInOtherZone?: boolean | undefined;
  /** Only on the primary, whose master is killed when it reaches 2/3 of `failover.detection`. */
  readonly grantAgeSeconds?: number | undefined;
  /** Only on the primary, in this term. */
  readonly drops?: number | undefined;
  /** Only on a standby: no member can take over until one of these is back. */
  readonly waitsFor?: readonly string[] | undefined;
  /** With `waitsFor`: this volume has the tail of that member, but was started under another name. */
  readonly tailOf?: string | undefined;
}
