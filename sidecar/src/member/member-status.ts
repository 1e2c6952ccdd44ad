import type { MasterStart } from "../../../api/src/status.ts";
import { codeOf } from "../base/errors.ts";
import type { Position } from "../log/format/entry.ts";
import type { Undo } from "../log/format/undos.ts";
import type { ShipStatus } from "../replica/ship/ship-types.ts";
import type { UndoDownload } from "../replica/undo/prepared-undo.ts";
import type { FailoverRecord } from "./status/failover-record.ts";
import { haltAdvice, haltReasons, type Halt } from "./rules/halt-reasons.ts";
import type { FailedRollout, KnownTerms } from "./known-terms.ts";
import type { MemberConfig } from "./member-config.ts";
import type { MemberDeps } from "./member-deps.ts";
import { whyNotCandidate } from "./rules/takeover.ts";
import type { Standby } from "./standby/standby-state.ts";
import type { Term } from "./term/term.ts";
import type { StatusRecord } from "./status/status-record.ts";
import type { SuccessorStatus } from "./successor/successor-status.ts";
import { disabledSuccessorStatus } from "./term/make-succession.ts";
import type { RoleBoard, RoleState } from "./role-board.ts";

/** What a member reports about itself at one moment. */
export interface MemberStatus {
  readonly member: string;
  readonly role: RoleState;
  readonly history: readonly RoleState[];
  /** The member that wrote the newest claim. */
  readonly primary: { readonly member: string; readonly epoch: number } | undefined;
  /** The last position that was applied (standby) or is durable (primary). */
  readonly position: Position | undefined;
  readonly ship: ShipStatus | undefined;
  /**
   * `remedy` is the general text for the halt's reason, and `advice` the one to print for this
   * case.
   */
  readonly halt: (Halt & Readonly<Record<"meaning" | "remedy" | "advice", string>>) | undefined;
  readonly failovers: readonly FailoverRecord[];
  readonly lastUndo?: Undo | undefined;
  readonly undoDownload?: UndoDownload | undefined;
  readonly restarts: number;
  readonly pauses: number;
  readonly fencedTotal: number;
  readonly masterRunning: boolean;
  /** This primary stops its master, so clients are not served. */
  readonly isStopping?: boolean | undefined;
  readonly masterStart?: MasterStart | undefined;
  /** This primary's Kubernetes Lease has run out, and only the log keeps it alive. */
  readonly isWithoutLease: boolean;
  /** This standby would become primary if the current one ended now: `whyNotCandidate`. */
  readonly canTakeOver: boolean;
  /** The time since this standby last read the log successfully. */
  readonly logReadSecondsAgo?: number | undefined;
  readonly downloadLagBytes?: number | undefined;
  /** A switchover to this member is not complete, because its master has not shown that it serves. */
  readonly isCompletingSwitchover: boolean;
  readonly handedOverEpoch?: number | undefined;
  /** The disk was found with writes that the log lacks, and is not rewound yet. */
  readonly isAhead?: boolean;
  readonly failedRollout?: FailedRollout | undefined;
  /** The code of the error that keeps this standby from becoming primary. */
  readonly ineligibleReason: string | undefined;
  /** Only on a primary or a standby. */
  readonly successor?: SuccessorStatus | undefined;
}

/** The parts of a member from which its status is collected. */
interface StatusSources {
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
  readonly board: RoleBoard;
  readonly terms: KnownTerms;
  readonly status: StatusRecord;
  readonly undos: { readonly download: UndoDownload | undefined };
  readonly memory: {
    readonly standby?: Standby | undefined;
    readonly term?: Term | undefined;
    readonly halt?: Halt | undefined;
  };
}

/** Collects a member's current status from its parts. */
export function statusOf(shown: StatusSources): MemberStatus {
  const { config, deps, board, terms, memory, status } = shown;
  const { term, halt, standby } = memory;
  const following = board.state.role === "Standby" ? standby : undefined;
  const whyNot = following && whyNotCandidate(following.facts);
  const { reconciled, fileSet } = standby?.tracker ?? {};
  const sinceMs = masterStartingSinceMs(shown, following);

  return {
    member: config.member,
    role: board.state,
    history: board.history,
    primary: terms.lastPrimary,
    position: term?.writer.position ?? fileSet?.position,
    ship: term?.shipStatus,
    halt: halt && { ...halt, ...haltReasons[halt.reason], advice: haltAdvice(halt) },
    failovers: status.failovers,
    // An undo ends its term, so the state of the log from before this term has the latest undo.
    lastUndo: fileSet?.lastUndo,
    undoDownload: shown.undos.download,
    restarts: status.restarts,
    pauses: status.pauses,
    fencedTotal: status.fencedTotal,
    masterRunning: deps.master.running,
    isStopping: term?.isStopping === true || undefined,
    masterStart: {
      elapsedMs: sinceMs === undefined ? undefined : Math.round(deps.clock.monotonicMs() - sinceMs),
      lastMs: status.lastStartMs,
    },
    isWithoutLease: deps.election.isWithoutLease,
    canTakeOver: following !== undefined && whyNot === undefined,
    downloadLagBytes: following?.tracker.downloads?.lagBytes,
    logReadSecondsAgo: secondsSinceLogRead(shown, following),
    isCompletingSwitchover: term?.switchedOverBy !== undefined,
    handedOverEpoch: status.handedOverEpoch,
    isAhead: reconciled === "Ahead" || reconciled === "Adoptable",
    failedRollout: terms.failedRollout,
    ineligibleReason: whyNot && codeOf(whyNot),
    successor: successorStatusOf(shown),
  };
}

/** Returns since when the master has been starting or loading (monotonic), or else undefined. */
function masterStartingSinceMs(
  { deps, memory, status }: StatusSources,
  following: Standby | undefined,
): number | undefined {
  if (status.startingSinceMs !== undefined) return status.startingSinceMs;
  if (memory.term !== undefined) return status.loadingSinceMs(deps.clock.monotonicMs());
  return following?.roleAware.loadingSinceMs;
}

/** Returns the seconds since a standby last read the log, or undefined if there was no such read. */
function secondsSinceLogRead(
  { deps }: StatusSources,
  following: Standby | undefined,
): number | undefined {
  if (following?.polledMs === undefined) return undefined;
  return Math.round(deps.clock.monotonicMs() - following.polledMs) / 1000;
}

/** Returns what this primary or standby knows about the successor, or why there is none. */
function successorStatusOf(shown: StatusSources): SuccessorStatus | undefined {
  const { successor, settings } = shown.config;
  const { term, standby } = shown.memory;
  if (term === undefined) return standby?.successor?.();

  const status = term.succession?.status ?? disabledSuccessorStatus(shown);
  const wantsTails = successor.waitFor === "Standby" && settings.durability !== "Async";
  return wantsTails && status?.problem !== undefined ? { ...status, slowsWrites: true } : status;
}
