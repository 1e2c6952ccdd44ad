import { MetaMasterError } from "../base/errors.ts";
import type { EntryHeader, ReadEntry } from "../log/format/entry.ts";
import type { Candidacy } from "./election/election.ts";
import type { FailedTerms } from "./failures/failed-terms.ts";
import type { Halt } from "./failures/halt-reasons.ts";
import type { DuplicateIdentityDetector } from "./failures/duplicate-identity.ts";
import type { MasterExit } from "./master.ts";
import type { StatusRecord } from "./status/status-record.ts";
import type { RepeatedFailures, Resync } from "./failures/repeated-failures.ts";
import type { RoleBoard } from "./role-board.ts";
import type { MemberConfig } from "./member-config.ts";
import { failedCanaryIn, type FailedCanary } from "./switchover/failed-canary.ts";
import { switchedOverBy, type Switchovers } from "./switchover/switchover.ts";
import type { Term } from "./term.ts";
import type { UndoRequests } from "./undo/undo-requests.ts";
import type { LogTracker } from "./log-tracker.ts";
import type { MemberDeps, Replication } from "./member-deps.ts";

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
  /** Of the newest entry that this member has read as a standby. */
  lastHeader: EntryHeader | undefined;
  /** A person accepts the loss of the tails, as long as the log ends at this slot. */
  acceptedLossSlot: number | undefined;
  /** The newest entry is a release in which that member switches over to this one. */
  switchedOverBy: string | undefined;
  /** While this member is a canary: the member that takes over at the master's first failure. */
  canaryFallback: () => string | undefined;
  /** Why no client may reach the master of this canary, although it passes its health check. */
  canaryProblem: () => string | undefined;
  /** The newest release that reports a failed canary. */
  failedCanary: FailedCanary | undefined;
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
  readonly undos: UndoRequests;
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
  if (member !== context.config.member) memory.undos.claimed(member, epoch);
}

export function noteEntry(context: MemberContext, entry: ReadEntry): void {
  context.memory.lastHeader = entry.header;
  context.memory.failedTerms.observe(entry, context.deps.clock.monotonicMs());
  context.memory.switchedOverBy = switchedOverBy(entry, context.config.member);
  noteSuccessor(context, entry);
}

/** The part of `noteEntry` that completes a switchover. */
export function noteSuccessor(context: MemberContext, entry: ReadEntry): void {
  notePrimary(context, entry.header.writer.member, entry.header.epoch);
  context.switchovers.observe(entry);
  context.memory.failedCanary = failedCanaryIn(entry) ?? context.memory.failedCanary;
}

/** A free Lease tells the operator that the log names no tails, so that volumes may be deleted. */
export function leaveElection({
  deps,
  memory,
}: Pick<MemberContext, "deps" | "memory">): Promise<void> {
  const hasTails = memory.lastHeader?.successor?.tails !== undefined;
  return deps.election.endStandby(hasTails ? "Expire" : "GiveBack");
}

export function codeOf(error: unknown): string {
  return error instanceof MetaMasterError ? error.code : "Unexpected";
}
