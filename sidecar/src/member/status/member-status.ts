import { messageWithHint, MetaMasterError } from "../../base/errors.ts";
import type { Position } from "../../log/format/entry.ts";
import type { ShipStatus } from "../../replica/ship/ship-types.ts";
import type { FailoverRecord } from "./failover-record.ts";
import { haltAdvice, haltReasons, type Halt } from "../failures/halt-reasons.ts";
import { ineligibleText } from "../ineligible.ts";
import type { MemberContext } from "../member-context.ts";
import type { SuccessorStatus } from "../successor/successor-status.ts";
import { withoutSuccessor } from "../make-succession.ts";
import type { RoleState } from "../role-board.ts";
import type { FailedCanary } from "../switchover/failed-canary.ts";

export interface MemberStatus {
  readonly member: string;
  readonly role: RoleState;
  readonly history: readonly RoleState[];
  /** The member that wrote the newest claim. */
  readonly primary: { readonly member: string; readonly epoch: number } | undefined;
  /** The last position that was applied (standby) or is durable (primary). */
  readonly position: Position | undefined;
  readonly ship: ShipStatus | undefined;
  /** `remedy` is that of the reason, `advice` the one to print for this case. */
  readonly halt: (Halt & Readonly<Record<"meaning" | "remedy" | "advice", string>>) | undefined;
  /** The last error, while the member retries. */
  readonly lastError: string | undefined;
  /** Why the newest entry of this primary is not durable yet. Until it is, no barrier succeeds. */
  readonly writeError: string | undefined;
  readonly failovers: readonly FailoverRecord[];
  readonly restarts: number;
  readonly fencedTotal: number;
  readonly masterRunning: boolean;
  /** This primary's Kubernetes Lease has run out, and only the log keeps it alive. */
  readonly isWithoutLease: boolean;
  /**
   * False for a standby that would not become primary now: the bucket is still being checked, or
   * its master can't be started.
   */
  readonly canTakeOver: boolean;
  /** Since a standby last read the log with success. */
  readonly logReadSecondsAgo?: number | undefined;
  /** A switchover to this member is not complete, because its master has not shown that it serves. */
  readonly isCompletingSwitchover: boolean;
  /** The disk was found with writes that the log lacks, and is not rewound yet. */
  readonly isAhead?: boolean;
  /** The newest failed canary that this member has read in the log. */
  readonly failedCanary?: FailedCanary | undefined;
  /** The code of the error that keeps this standby from becoming primary. */
  readonly ineligibleReason: string | undefined;
  /** Only on a primary or a standby. */
  readonly successor?: SuccessorStatus | undefined;
}

type Shown = Pick<MemberContext, "config" | "deps" | "board" | "memory" | "status">;

export function statusOf(shown: Shown): MemberStatus {
  const { config, deps, board, memory, status } = shown;
  const { term, halt } = memory;
  const { role } = board.state;
  const ineligible = ineligibleReason(shown);
  return {
    member: config.member,
    role: board.state,
    history: board.history,
    primary: memory.lastPrimary,
    position: term?.writer.position ?? memory.tracker?.image.position,
    ship: term?.shipStatus,
    halt: halt && { ...halt, ...haltReasons[halt.reason], advice: haltAdvice(halt) },
    writeError: writeError(shown),
    lastError:
      status.lastError ??
      deps.damage.error?.message ??
      writeError(shown) ??
      outsideError(shown) ??
      electionError(shown) ??
      term?.succession?.duplicateError ??
      // A primary that serves has overcome it, for now.
      (role === "Primary" ? undefined : memory.failures.lastError),
    failovers: status.failovers,
    restarts: status.restarts,
    fencedTotal: status.fencedTotal,
    masterRunning: deps.master.running,
    isWithoutLease: deps.election.isWithoutLease,
    canTakeOver: role === "Standby" && status.canTakeOver,
    logReadSecondsAgo:
      role === "Standby" && status.polledMs !== undefined
        ? Math.round(deps.clock.monotonicMs() - status.polledMs) / 1000
        : undefined,
    isCompletingSwitchover: term?.fallback !== undefined,
    isAhead: memory.tracker?.reconciled === "Ahead" || memory.tracker?.reconciled === "Adoptable",
    failedCanary: memory.failedCanary,
    ineligibleReason: ineligible instanceof MetaMasterError ? ineligible.code : undefined,
    successor: term ? (term.succession?.status ?? withoutSuccessor(shown)) : status.successor?.(),
  };
}

function ineligibleReason({ board, memory, deps }: Shown): Error | undefined {
  if (board.state.role !== "Standby") return undefined;
  return memory.ineligible?.reason ?? deps.election.ineligibleReason;
}

function electionError(shown: Shown): string | undefined {
  const { board, memory, deps } = shown;
  const reason = ineligibleReason(shown);
  if (reason !== undefined && memory.ineligible?.isError !== false) return ineligibleText(reason);
  const nowMs = deps.clock.monotonicMs();
  if (board.state.role === "Standby" && memory.failedTerms.pauseMs(nowMs) > 0)
    return memory.failedTerms.text(nowMs);
  const error = deps.election.lastError;
  return error === undefined ? undefined : `Election error: ${messageWithHint(error)}`;
}

/** A restarted master that opens its databases on request is healthy, but its barriers still fail. */
function outsideError({ board, deps: { master } }: Shown): string | undefined {
  if (board.state.role !== "Primary" || master.outsideReason === undefined) return undefined;
  return `The master failed: ${master.outsideReason}`;
}

/** Why the newest entry is not durable yet. */
function writeError({ memory, status }: Shown): string | undefined {
  const writer = memory.term?.writer ?? status.writer;
  if (writer?.lastError === undefined) return undefined;
  return `Slot ${writer.position.slot + 1} is not durable yet: ${messageWithHint(writer.lastError)}`;
}
