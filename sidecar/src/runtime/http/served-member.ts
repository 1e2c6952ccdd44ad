import type { MemberList, StatusDocument } from "../../../../api/src/status.ts";
import type { Member } from "../../member/member.ts";
import type { RoleBoard } from "../../member/role-board.ts";
import type { Gate } from "../pod/gate.ts";
import type { MasterProbes } from "../pod/master-probes.ts";

/** What the HTTP server shows and calls. */
export interface ServedMember {
  readonly name: string;
  readonly board: Pick<RoleBoard, "state" | "after">;
  /** The writer of the newest claim that this member has seen. */
  readonly primary: { readonly member: string; readonly epoch: number } | undefined;
  readonly generation: Member["generation"];
  /** Only for a master in a container of its own. */
  readonly gate: Pick<Gate, "isOpen" | "opened"> | undefined;
  /** Only with `gate: HoldProcess`. */
  readonly probes: Pick<MasterProbes, "check"> | undefined;
  /**
   * Resolves when the master can be stopped. Only with `durability: OnReply`, for a master in a
   * container of its own.
   */
  readonly preStop: ((signal: AbortSignal) => Promise<void>) | undefined;
  /** Only in another thread than the member's. Updates the fields above. */
  readonly refresh?: (signal: AbortSignal) => Promise<void>;
  readonly control: Pick<
    Member,
    "barrier" | "checkpoint" | "switchover" | "undo" | "resume" | "planLoss" | "acceptLoss"
  >;
  /** Only in the member's thread. Compares these files with the log before all others. */
  readonly suspect?: (files: readonly string[]) => void;
  /** Only in the member's thread, and without Kubernetes. */
  readonly members?: ((signal: AbortSignal) => Promise<MemberList>) | undefined;
  /** Only in the member's thread, because a caller from another machine is not the master. */
  readonly roleAsked?: Member["roleAsked"];
  status(): StatusDocument | Promise<StatusDocument>;
  /** In Prometheus' text format. */
  metrics(): Promise<{ readonly contentType: string; readonly text: string }>;
}
