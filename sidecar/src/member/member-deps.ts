import type { KnownDamage } from "../replica/disk/known-damage.ts";
import type { Clock } from "../base/clock.ts";
import type { DiskSpace } from "../base/file-system.ts";
import type { Logger } from "../base/logger.ts";
import type { PeerNetwork } from "../base/peer-network.ts";
import type { ClaimAfter } from "./successor/tail-quarantine.ts";
import type { Tail } from "./successor/tail.ts";
import type { Random } from "../base/random.ts";
import type { Problems } from "../base/problems.ts";
import type { Position } from "../log/format/entry.ts";
import type { ImageState } from "../log/format/image-state.ts";
import type { Claim, LogReader, LogWriter, RecoveryWriter } from "../log/log-types.ts";
import type { StandbyAnswers } from "../log/standby-answers.ts";
import type { PositionFound } from "../log/log-positions.ts";
import type { Follower } from "../replica/follow/follower.ts";
import type { Beginning, Reconciled } from "../replica/reconcile/reconciled.ts";
import type { Shipper, UntilDownloaded } from "../replica/ship/ship-types.ts";
import type { PreparedUndo, UndoInput } from "../replica/undo/prepared-undo.ts";
import type { UndoRequest } from "../replica/undo/undo-watch.ts";
import type { Election } from "./election/election.ts";
import type { FailoverRecord } from "./status/failover-record.ts";
import type { Master } from "./master.ts";
import type { BucketConformance } from "./conformance.ts";
import type { PrimaryTask } from "./term/primary-task.ts";
import type { MemberRecords } from "./records.ts";
import type { PrepareAhead } from "./standby/log-tracker.ts";

/** Everything a member uses; the simulator passes simulated ones. */
export interface MemberDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly problems: Problems;
  readonly records: MemberRecords;
  /** `probeDisk` for the data directory. */
  readonly probeDisk: () => Promise<DiskSpace>;
  readonly election: Election;
  readonly master: Master;
  /** Undefined without `peer.address`. */
  readonly peers: PeerNetwork | undefined;
  readonly tail: Tail;
  /** `FileTail.quarantine`. */
  readonly quarantineTail: (claimAfter: ClaimAfter) => Promise<string | undefined>;
  /**
   * One attempt to open this member's cluster in the bucket, or to create it. After a success it is
   * not called again.
   */
  readonly connect: (signal: AbortSignal) => Promise<Replication>;
  /** Whether `connect` may succeed later without a restart of this process. */
  readonly isRetryable: (error: unknown) => boolean;
  readonly damage: Pick<KnownDamage, "error" | "isOnlyTables" | "wait">;
  /** A sentence with figures of the databases on this disk. Never rejects. */
  readonly describeData?: (() => Promise<string>) | undefined;
  readonly hooks?: MemberHooks | undefined;
}

/** The parts that need the cluster's identity from the bucket. */
export interface Replication {
  readonly reader: LogReader;
  readonly claim: Claim;
  readonly recoveryWriter: RecoveryWriter;
  readonly beginning: Beginning;
  /** The machine has restarted since the last run in this data directory. */
  readonly hasRebooted?: boolean;
  /** `Store.onAnswer` */
  readonly onAnswer: (listener: () => void) => void;
  /** Must pass before this member claims. */
  readonly conformance: BucketConformance;
  readonly standbyAnswers: StandbyAnswers;
  readonly reconcile: (signal: AbortSignal) => Promise<Reconciled>;
  /** Whether the log ends at this position: `LocalReplica.findEnd`. */
  readonly findEnd: (
    end: Position,
    signal: AbortSignal,
    willWrite?: boolean,
  ) => Promise<PositionFound>;
  /** Throws `ClusterDeleted` and `ForeignCluster` (invalid). */
  readonly checkNotDeleted: (signal: AbortSignal) => Promise<void>;
  readonly makeFollower: (image: ImageState) => Follower | Promise<Follower>;
  /**
   * Prepares a disk that is ahead of `image` for a master: breaks hard links to files that the
   * master appends to, and records the claim.
   */
  readonly prepareAhead: PrepareAhead;
  /** `LocalReplica.checkBeforeRestart`. */
  readonly checkBeforeRestart: (
    image: ImageState,
    isShipped: boolean,
    signal: AbortSignal,
  ) => Promise<void>;
  /** `DiskVerifier.masterFailed`. */
  readonly suspectDamage: (reason: string) => void;
  readonly makeShipper: (input: ShipperInput) => Shipping | Promise<Shipping>;
  readonly prepareUndo: (
    request: UndoRequest,
    input: Omit<UndoInput, "target">,
    signal: AbortSignal,
  ) => Promise<PreparedUndo>;
  /** Removes what an interrupted `prepareUndo` has left. Never rejects. */
  readonly discardUndo: () => Promise<void>;
}

export interface ShipperInput {
  readonly writer: LogWriter;
  /** The state of the log at the claim. */
  readonly image: ImageState;
  /** The disk holds data that the log lacks, from before this epoch. */
  readonly ahead: boolean;
  /** Aborts at the end of the term. */
  readonly signal: AbortSignal;
  /** They end with the term. */
  readonly problems: Problems;
  readonly untilDownloaded: UntilDownloaded;
  /** `SubstituteCheck.untilWritesCount` */
  readonly untilWritesCount: (signal: AbortSignal) => Promise<void>;
  /** `SubstituteCheck.mayHaveClient` */
  readonly mayHaveClient: (signal: AbortSignal) => Promise<boolean>;
}

export interface Shipping {
  readonly shipper: Shipper;
  readonly tasks: readonly PrimaryTask[];
}

/** They must be fast and must not throw. */
export interface MemberHooks {
  readonly failover?: (record: FailoverRecord) => void;
  readonly acknowledged?: (waitedMs: number) => void;
  readonly quarantined?: (directory: string) => void;
  readonly grantAged?: (ageMs: number) => void;
  readonly successorDropped?: () => void;
  /** `isShipped`: everything that an earlier run in this term wrote is in the log. */
  readonly masterStarting?: (isShipped: boolean) => void;
  /** The master leaves its clients waiting, whatever its health check says. */
  readonly isMasterHung?: () => boolean;
  /** Before the master is stopped at the planned end of a term, which waits for it. */
  readonly masterStopping?: () => Promise<void>;
}
