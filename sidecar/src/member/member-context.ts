import type { DiskCheck } from "./failures/disk-check.ts";
import type { DuplicateIdentityDetector } from "./failures/duplicate-identity.ts";
import type { Halt } from "./failures/halt-reasons.ts";
import type { RepeatedFailures } from "./failures/repeated-failures.ts";
import type { KnownTerms } from "./known-terms.ts";
import type { MemberConfig } from "./member-config.ts";
import type { MemberDeps, Replication } from "./member-deps.ts";
import type { RoleBoard } from "./role-board.ts";
import type { Standby } from "./standby/standby-state.ts";
import type { StatusRecord } from "./status/status-record.ts";
import type { Switchovers } from "./switchover/switchover.ts";
import type { MasterSupervisor } from "./term/master-supervisor.ts";
import type { Probation, Term } from "./term/term.ts";
import type { UndoRequests } from "./undo/undo-requests.ts";

/** Only the six roles take it. All other code names the parts that it uses. */
export interface MemberContext {
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
  readonly board: RoleBoard;
  readonly identity: DuplicateIdentityDetector;
  readonly disk: DiskCheck;
  readonly terms: KnownTerms;
  readonly failures: RepeatedFailures;
  readonly supervisor: MasterSupervisor;
  readonly switchovers: Switchovers;
  readonly undos: UndoRequests;
  /** See `Member.setProbation`. */
  readonly probation: () => Probation | undefined;
  /** Stop gracefully. */
  readonly stop: AbortSignal;
  /** Stop now. */
  readonly forceStop: AbortSignal;
  readonly memory: MemberMemory;
  readonly status: StatusRecord;
  /** Every role but Syncing and Halted may rely on it. */
  readonly replication: Replication;
}

/** What one role leaves to the next. Only the roles change it. */
export interface MemberMemory {
  /** From the first connection to the bucket on. */
  replication?: Replication | undefined;
  /** From the end of Syncing to its next beginning. */
  standby?: Standby | undefined;
  /** From the claim until no work of the term is left. */
  term?: Term | undefined;
  halt?: Halt | undefined;
  /** This run gave up leadership, so it lets other members go first. */
  steppedDown: boolean;
  /** The master has ignored the replicated data. It would again, so this run claims no more. */
  wrongDatabase?: Error | undefined;
}
