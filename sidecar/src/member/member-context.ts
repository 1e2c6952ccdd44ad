import type { DiskCheck } from "./failures/disk-check.ts";
import type { DuplicateIdentityDetector } from "./failures/duplicate-identity.ts";
import type { Halt } from "./rules/halt-reasons.ts";
import type { MasterClock } from "./rules/master-clock.ts";
import type { RepeatedFailures } from "./failures/repeated-failures.ts";
import type { KnownTerms } from "./known-terms.ts";
import type { MemberConfig } from "./member-config.ts";
import type { MemberDeps, Replication } from "./member-deps.ts";
import type { RoleBoard } from "./role-board.ts";
import type { Standby } from "./standby/standby-state.ts";
import type { TailUploader } from "./standby/tail-uploader.ts";
import type { StatusRecord } from "./status/status-record.ts";
import type { PrimaryLink } from "./successor/primary-link.ts";
import type { Switchovers } from "./switchover/switchover.ts";
import type { MasterSupervisor } from "./term/master-supervisor.ts";
import type { Probation, Term } from "./term/term.ts";
import type { UndoRequests } from "./undo/undo-requests.ts";

/**
 * All parts of a running member. It is meant for the six roles, while other code declares only the
 * parts that it uses.
 */
export interface MemberContext {
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
  readonly board: RoleBoard;
  readonly masterClock: MasterClock;
  readonly identity: DuplicateIdentityDetector;
  readonly disk: DiskCheck;
  readonly terms: KnownTerms;
  readonly failures: RepeatedFailures;
  readonly supervisor: MasterSupervisor;
  readonly switchovers: Switchovers;
  readonly undos: UndoRequests;
  readonly link: PrimaryLink;
  readonly tailUploader: TailUploader;
  /** See `Member.setProbation`. */
  readonly probation: () => Probation | undefined;
  /** Aborts when the member should stop gracefully. */
  readonly stop: AbortSignal;
  /** Aborts when the member should stop at once. */
  readonly forceStop: AbortSignal;
  readonly memory: MemberMemory;
  readonly status: StatusRecord;
  /**
   * Throws before the first connection to the bucket, which only Syncing and Halted can precede.
   */
  readonly replication: Replication;
}

/** The state that one role passes on to the next. Only the roles change it. */
export interface MemberMemory {
  /** Set from the first connection to the bucket on. */
  replication?: Replication | undefined;
  /** Set once this process has become a standby for the first time. */
  hasSynced?: boolean;
  /** Set when the member becomes a standby, and kept until Syncing begins again. */
  standby?: Standby | undefined;
  /** Set from the claim until all work of the term has finished. */
  term?: Term | undefined;
  halt?: Halt | undefined;
  /** This process has given up leadership, so it lets other members claim first. */
  steppedDown: boolean;
  /** In its last term, this process tried to hand over to a hot standby. See `ColdPrimary`. */
  hasGivenWay?: boolean;
  /**
   * Set if the master has ignored the replicated data. It would do so again, so this process makes
   * no further claim.
   */
  wrongDatabase?: Error | undefined;
}
