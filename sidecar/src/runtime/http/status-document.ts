import type { Position } from "../../log/format/entry.ts";
import type { Serving } from "../pod/serving-check.ts";
import type { FailoverRecord } from "../../member/status/failover-record.ts";
import type { MemberStatus } from "../../member/status/member-status.ts";
import type { BucketLoss, Verification } from "../../replica/verify/bucket-repair.ts";
import type { ShipStatus } from "../../replica/ship/ship-types.ts";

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
  /** `Unknown`: nothing speaks against it, but there is no proof yet. */
  readonly state: "Protected" | "Unknown" | "Unprotected" | "Async";
  /** sidecar/src/runtime/durability/protection.ts lists them. */
  readonly reason: string;
  /** What was observed, in which files, and what to do. */
  readonly message: string;
  /** What a failover may lose or change, although it may be harmless. */
  readonly cautions: readonly string[];
}

/** Data on this disk that the log lacks. It stays until a person removes it. */
export interface Quarantines {
  readonly count: number;
  /** The path of its directory. */
  readonly newest?: string | undefined;
  /** False unless the member is a standby: its disk may have more that the log lacks. */
  readonly isComplete: boolean;
}

interface StartedFacts {
  /** Undefined until they were listed. */
  readonly quarantines?: Quarantines | undefined;
  /** Only for a primary in a pod. */
  readonly serving?: Serving | undefined;
  /** Undefined until the bucket was reached. */
  readonly clusterUid: string | undefined;
  /** Why calls to the bucket fail at the moment. */
  readonly bucketError: string | undefined;
  /** A standby: up to 20 files that the log has, and that it would remove from there as primary. */
  readonly excludedFiles?: readonly string[] | undefined;
  /** The primary, a minute after its start: the time of the oldest snapshot that it keeps. */
  readonly oldestSnapshotWallMs?: number | undefined;
  /** The member works with earlier credentials, keys or an earlier CA, and a restart would fail. */
  readonly warning: string | undefined;
  /** In a pod: the values in use of the settings that change without a restart. */
  readonly settings?: Readonly<Record<string, unknown>> | undefined;
  readonly verification: Verification | undefined;
  readonly acknowledgedWrites: AcknowledgedWrites | undefined;
}

interface LossDocument extends Omit<BucketLoss, "noticedWallMs"> {
  /** ISO 8601. */
  readonly noticed: string;
}

/** The answer of `GET /v1/status`. Later versions only add fields. */
export interface StatusDocument extends Omit<StartedFacts, "verification"> {
  readonly cluster: string;
  readonly member: string;
  readonly role: string;
  readonly roleVersion: number;
  readonly reason: string;
  /** The epoch of the newest claim that this member has seen; 0 if there is none. */
  readonly epoch: number;
  readonly writable: boolean;
  /** When the member got its role, ISO 8601. */
  readonly since: string;
  readonly primary: string | undefined;
  readonly position: Position | undefined;
  readonly ship: ShipStatus | undefined;
  readonly halt: MemberStatus["halt"];
  readonly lastError: string | undefined;
  readonly lastFailover: FailoverRecord | undefined;
  readonly failovers: readonly FailoverRecord[];
  /** The comparison of this disk's files with the log, which runs in the background. */
  readonly verification:
    | {
        /** When the last complete pass ended, ISO 8601. */
        readonly completed: string | undefined;
        /** Tables that are damaged and not repaired yet. */
        readonly damaged: readonly string[];
        /** Number of repaired files since the process started. */
        readonly repaired: number;
        /** Damaged tables in the bucket that this primary could not replace. */
        readonly damagedObjects: readonly string[];
        /** The last time that this primary found objects missing in the bucket. */
        readonly lastLoss: LossDocument | undefined;
      }
    | undefined;
  readonly masterRunning: boolean;
  /** This primary's Kubernetes Lease has run out, and only the log keeps it alive. */
  readonly isWithoutLease: boolean;
  /** The standby that takes over within `failover.detection`, or why there is none. */
  readonly successor?: MemberStatus["successor"];
  /** Would this standby become primary if the current one ended now? */
  readonly canTakeOver: boolean;
  readonly logReadSecondsAgo?: MemberStatus["logReadSecondsAgo"];
  /** A switchover to this member may still go back, because its master is only starting. */
  readonly isCompletingSwitchover: boolean;
  readonly failedCanary?: MemberStatus["failedCanary"];
  /** The code of the error that keeps this standby from becoming primary. */
  readonly ineligibleReason: string | undefined;
  readonly masterRestarts: number;
  readonly fencedTotal: number;
  readonly roleHistory: readonly {
    readonly role: string;
    readonly reason: string;
    readonly since: string;
  }[];
  readonly bucket: string;
  readonly version: string;
  readonly pid: number;
  readonly started: string;
}

export function statusDocument(
  status: MemberStatus,
  facts: ProcessFacts,
  {
    clusterUid,
    bucketError,
    excludedFiles,
    oldestSnapshotWallMs,
    warning,
    settings,
    verification,
    acknowledgedWrites,
    serving,
    quarantines,
  }: StartedFacts,
): StatusDocument {
  const { role, primary, failovers } = status;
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
    lastError: status.lastError ?? status.ship?.lastError,
    bucketError,
    excludedFiles,
    oldestSnapshotWallMs,
    warning,
    settings,
    acknowledgedWrites,
    lastFailover: failovers.at(-1),
    failovers,
    verification: verification && {
      completed:
        verification.completedWallMs === undefined ? undefined : iso(verification.completedWallMs),
      damaged: verification.damaged,
      repaired: verification.repaired,
      damagedObjects: verification.damagedObjects,
      lastLoss: verification.lastLoss && lossDocument(verification.lastLoss),
    },
    masterRunning: status.masterRunning,
    isWithoutLease: status.isWithoutLease,
    successor: status.successor,
    canTakeOver: status.canTakeOver,
    logReadSecondsAgo: status.logReadSecondsAgo,
    isCompletingSwitchover: status.isCompletingSwitchover,
    failedCanary: status.failedCanary,
    serving,
    quarantines,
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

function lossDocument({ noticedWallMs, ...loss }: BucketLoss): LossDocument {
  return { noticed: iso(noticedWallMs), ...loss };
}

function iso(wallMs: number): string {
  return new Date(wallMs).toISOString();
}
