import { KnownDamage } from "../replica/disk/known-damage.ts";
import type { Clock } from "../base/clock.ts";
import { MetaMasterError } from "../base/errors.ts";
import type { Logger } from "../base/logger.ts";
import type { Random } from "../base/random.ts";
import type { Position, ReadEntry } from "../formats/entry.ts";
import type { ImageState } from "../formats/image-state.ts";
import type { Claim, LogReader, LogWriter } from "../log/log-types.ts";
import type { StandbyAnswers } from "../log/standby-answers.ts";
import type { PositionFound } from "../log/log-positions.ts";
import type { Follower } from "../replica/follow/follower.ts";
import type { Reconciled } from "../replica/reconcile/reconciled.ts";
import type { Shipper } from "../replica/ship/ship-types.ts";
import type { Candidacy, Election } from "../election/election.ts";
import type { FailoverRecord } from "./failover-record.ts";
import type { FailedTerms } from "./failed-terms.ts";
import type { Halt } from "./halt-reasons.ts";
import type { DuplicateIdentityDetector } from "./duplicate-identity.ts";
import type { Master, MasterExit } from "../master/master.ts";
import type { BucketConformance } from "./conformance.ts";
import type { PrimaryTask } from "./primary-task.ts";
import type { StatusRecord } from "./status-record.ts";
import type { MemberRecords } from "./records.ts";
import type { RepeatedFailures, Resync } from "./repeated-failures.ts";
import type { RoleBoard } from "./role-board.ts";
import type { MemberConfig } from "./member-config.ts";
import type { Switchovers } from "./switchover.ts";
import type { Term } from "./term.ts";
import type { LogTracker, PrepareAhead } from "./log-tracker.ts";

/** Everything a member uses; the simulator passes simulated ones. */
export interface MemberDeps {
  readonly clock: Clock;
  readonly random: Random;
  readonly logger: Logger;
  readonly records: MemberRecords;
  readonly election: Election;
  readonly master: Master;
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
  /** Must pass before this member claims. */
  readonly conformance: BucketConformance;
  readonly standbyAnswers: StandbyAnswers;
  readonly reconcile: (signal: AbortSignal) => Promise<Reconciled>;
  /** Whether the log ends at this position: `LocalReplica.findEnd`. */
  readonly findEnd: (end: Position, signal: AbortSignal) => Promise<PositionFound>;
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
  readonly makeShipper: (input: ShipperInput) => Shipping | Promise<Shipping>;
}

export interface ShipperInput {
  readonly writer: LogWriter;
  /** The state of the log at the claim. */
  readonly image: ImageState;
  /** The disk holds data that the log lacks, from before this epoch. */
  readonly ahead: boolean;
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
  /** `isTailDurable`: everything that an earlier run in this term wrote is in the log. */
  readonly masterStarting?: (isTailDurable: boolean) => void;
  /** Before the master is stopped at the planned end of a term, which waits for it. */
  readonly masterStopping?: () => Promise<void>;
}

export type MemberEnd =
  /**
   * `unshipped`: the last writes could not be made durable in time. They stay on the disk, and the
   * next start ships them.
   */
  | {
      readonly reason: "Stopped";
      readonly masterExit: MasterExit | undefined;
      readonly unshipped: boolean;
    }
  /** A forced stop, while the master can't be killed. */
  | {
      readonly reason: "MasterWillNotDie";
      readonly masterExit: undefined;
      readonly unshipped: boolean;
    };

/** The next state of a member, with what it needs. */
export type Next =
  /** It counts as a failure unless `isPlanned`. */
  | (Resync & { readonly to: "Syncing"; readonly pauseMs?: number; readonly isPlanned?: boolean })
  | { readonly to: "Standby"; readonly tracker: LogTracker; readonly reason: string }
  | { readonly to: "Promoting"; readonly tracker: LogTracker; readonly candidacy: Candidacy }
  | { readonly to: "Primary"; readonly term: Term }
  | { readonly to: "Fencing"; readonly reason: string; readonly after: Next }
  | { readonly to: "Halted"; readonly halt: Halt }
  | { readonly to: "End"; readonly end: MemberEnd }
  /** The member can't start with its configuration. */
  | { readonly to: "Failed"; readonly error: unknown };

/** Shared by all states. */
export interface MemberContext {
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
  readonly board: RoleBoard;
  readonly identity: DuplicateIdentityDetector;
  readonly switchovers: Switchovers;
  /** Stop gracefully. */
  readonly stop: AbortSignal;
  /** Stop now. */
  readonly forceStop: AbortSignal;
  /** Passed from state to state. */
  readonly memory: MemberMemory;
  readonly status: StatusRecord;
  /** Every role but Syncing and Halted may rely on it. */
  readonly replication: Replication;
}

/** What decisions read. What only a person reads is in `StatusRecord`. */
export interface MemberMemory {
  /** Undefined until the member has connected to the bucket. */
  replication: Replication | undefined;
  /** The member that wrote the newest claim. */
  lastPrimary: { readonly member: string; readonly epoch: number } | undefined;
  /** This run gave up leadership, so it lets other members go first. */
  steppedDown: boolean;
  readonly failedTerms: FailedTerms;
  /** The last epoch could not be opened because the disk rejected writes. */
  diskRejectsWrites: boolean;
  /** Why this standby doesn't take part in the election; undefined: it does. */
  ineligible:
    | {
        readonly reason: Error;
        readonly sinceMs: number;
        /** It has lasted too long for a member that is only starting, so the status shows it. */
        readonly isError: boolean;
      }
    | undefined;
  readonly failures: RepeatedFailures;
  term: Term | undefined;
  tracker: LogTracker | undefined;
  halt: Halt | undefined;
  /** Why the master failed last, until it is healthy again. */
  masterFailure: string | undefined;
  /** How the master's container ended, as the kubelet reports it. */
  containerExit: string | undefined;
}

export function stopped(context: MemberContext, unshipped = false): Next {
  return {
    to: "End",
    end: { reason: "Stopped", masterExit: context.status.masterExit, unshipped },
  };
}

/**
 * Every entry names the primary of its epoch, because only the member that claimed an epoch writes
 * in it.
 */
export function notePrimary(context: MemberContext, member: string, epoch: number): void {
  const { memory, switchovers } = context;
  if (memory.lastPrimary !== undefined && memory.lastPrimary.epoch >= epoch) return;
  memory.lastPrimary = { member, epoch };
  switchovers.claimed(member, epoch);
}

export function noteEntry(context: MemberContext, entry: ReadEntry): void {
  const { header } = entry;
  context.memory.failedTerms.observe(entry, context.deps.clock.monotonicMs());
  notePrimary(context, header.writer.member, header.epoch);
}

export function codeOf(error: unknown): string {
  return error instanceof MetaMasterError ? error.code : "Unexpected";
}
