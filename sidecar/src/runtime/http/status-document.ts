import type { StatusDocument } from "../../../../api/src/status.ts";
import { targetText, type Undo } from "../../log/format/undos.ts";
import type { MemberStatus } from "../../member/member-status.ts";
import type { BucketLoss, Verification } from "../../replica/verify/bucket-repair.ts";

/** What stays the same while the process runs. */
export interface ProcessFacts {
  readonly cluster: string;
  /** The bucket's URL. */
  readonly bucket: string;
  readonly version: string;
  readonly pid: number;
  readonly startedWallMs: number;
}

/** Whether the writes that this primary's master acknowledges are durable. */
export interface AcknowledgedWrites {
  /** True only with the state `Protected`. */
  readonly durable: boolean;
  /**
   * The verdict. `Unknown` means that there is no proof yet. `Idle` means that there is no proof,
   * but also no write that needs one.
   */
  readonly state: "Protected" | "Idle" | "Unknown" | "Unprotected" | "Async";
  /** The reason for the state, one of those in sidecar/src/runtime/durability/protection.ts. */
  readonly reason: string;
  /** What was observed, in which files, and what to do. */
  readonly message: string;
  /** What a failover may lose or change, although it may be harmless. */
  readonly cautions: readonly string[];
}

/** The parts of the status that come from the process around the member. */
interface RuntimeStatus extends Pick<
  StatusDocument,
  | "clusterUid"
  | "problems"
  | "excludedFiles"
  | "oldestSnapshotWallMs"
  | "settings"
  | "serving"
  | "isPassingClients"
  | "trialPut"
  | "hasHealthCheck"
  | "quarantines"
  | "requests"
> {
  readonly verification: Verification | undefined;
  readonly acknowledgedWrites: AcknowledgedWrites | undefined;
}

/**
 * Builds the document for `GET /v1/status` from the member's own status and what the process around
 * it knows.
 */
export function statusDocument(
  status: MemberStatus,
  facts: ProcessFacts,
  {
    clusterUid,
    problems,
    excludedFiles,
    oldestSnapshotWallMs,
    settings,
    verification,
    acknowledgedWrites,
    serving,
    isPassingClients,
    trialPut,
    quarantines,
    requests,
    hasHealthCheck,
  }: RuntimeStatus,
): StatusDocument {
  const { role, primary, failovers, lastUndo } = status;
  return {
    cluster: facts.cluster,
    clusterUid,
    member: status.member,
    role: role.role,
    roleVersion: role.version,
    reason: role.reason,
    epoch: role.epoch ?? primary?.epoch ?? 0,
    writable: role.writable,
    since: iso(role.sinceWallMs),
    primary: primary?.member,
    position: status.position,
    ship: status.ship,
    halt: status.halt,
    problems,
    excludedFiles,
    oldestSnapshotWallMs,
    settings,
    acknowledgedWrites,
    lastFailover: failovers.at(-1),
    failovers,
    lastUndo: lastUndo && undoDocument(lastUndo),
    undoDownload: status.undoDownload,
    verification: verification && {
      completed:
        verification.completedWallMs === undefined ? undefined : iso(verification.completedWallMs),
      damaged: verification.damaged,
      repaired: verification.repaired,
      damagedObjects: verification.damagedObjects,
      lastLoss: verification.lastLoss && lossDocument(verification.lastLoss),
    },
    masterRunning: status.masterRunning,
    isStopping: status.isStopping,
    masterStart: status.masterStart,
    hasHealthCheck,
    isWithoutLease: status.isWithoutLease,
    successor: status.successor,
    canTakeOver: status.canTakeOver,
    downloadLagBytes: status.downloadLagBytes,
    logReadSecondsAgo: status.logReadSecondsAgo,
    isCompletingSwitchover: status.isCompletingSwitchover,
    handedOverEpoch: status.handedOverEpoch,
    failedCanary: status.failedRollout,
    serving,
    isPassingClients,
    trialPut,
    quarantines,
    requests,
    ineligibleReason: status.ineligibleReason,
    masterRestarts: status.restarts,
    fencedTotal: status.fencedTotal,
    roleHistory: status.history.map((each) => ({
      role: each.role,
      reason: each.reason,
      since: iso(each.sinceWallMs),
    })),
    bucket: facts.bucket,
    version: facts.version,
    pid: facts.pid,
    started: iso(facts.startedWallMs),
  };
}

/** Describes an undo for the status: when it happened, from which slot, and to which target. */
function undoDocument(undo: Undo): StatusDocument["lastUndo"] {
  return { time: iso(undo.wallTimeMs), fromSlot: undo.replaced, to: targetText(undo) };
}

/** Describes a loss of objects in the bucket for the status, with the time in ISO 8601. */
function lossDocument({
  noticedWallMs,
  ...loss
}: BucketLoss): Omit<BucketLoss, "noticedWallMs"> & { noticed: string } {
  return { noticed: iso(noticedWallMs), ...loss };
}

/** Formats milliseconds since 1970 as a time in ISO 8601. */
function iso(wallMs: number): string {
  return new Date(wallMs).toISOString();
}
