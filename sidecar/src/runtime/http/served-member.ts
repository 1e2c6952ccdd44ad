import type { MemberList, StatusDocument } from "../../../../api/src/status.ts";
import type { Member } from "../../member/member.ts";
import type { RoleBoard } from "../../member/role-board.ts";
import type { Gate } from "../pod/gate.ts";
import type { MasterProbes } from "../pod/master-probes.ts";

/**
 * What the HTTP server needs from a member. `RunningMember` implements it in the member's thread,
 * and `MemberView` in the worker thread for other machines.
 */
export interface ServedMember {
  readonly name: string;
  readonly board: Pick<RoleBoard, "state" | "after">;
  /** The writer of the newest claim that this member has seen. */
  readonly primary: { readonly member: string; readonly epoch: number } | undefined;
  readonly generation: Member["generation"];
  /** This primary doesn't lead at the moment, so its master is paused. */
  readonly isPaused: boolean;
  /**
   * Set while this member's proxies take clients for the next primary. With `Draining`, that one
   * has served for a while, and load balancers should send new clients there.
   */
  readonly handover?: "Accepting" | "Draining" | undefined;
  /** Opens when the master's container may start. Undefined if the master is a child process. */
  readonly gate: Pick<Gate, "isOpen" | "untilOpen"> | undefined;
  /**
   * Answers the probes of the master's container. Only with `gate: HoldProcess` or the setting
   * `probes`.
   */
  readonly probes: Pick<MasterProbes, "check"> | undefined;
  /**
   * Resolves when the master can be stopped. Only with `durability: OnReply`, for a master in a
   * container of its own.
   */
  readonly preStop: ((signal: AbortSignal) => Promise<void>) | undefined;
  /** Updates the fields above from the member's thread. Only the worker thread has it. */
  readonly refresh?: (signal: AbortSignal) => Promise<void>;
  readonly control: Pick<
    Member,
    | "barrier"
    | "waitForStaged"
    | "checkpoint"
    | "switchover"
    | "undo"
    | "resume"
    | "planLoss"
    | "acceptLoss"
  >;
  /**
   * Asks for these files to be compared with the log before all others. Only in the member's
   * thread.
   */
  readonly suspect?: (files: readonly string[]) => void;
  /** Lists the cluster's members. Only in the member's thread, and without Kubernetes. */
  readonly members?: ((signal: AbortSignal) => Promise<MemberList>) | undefined;
  /**
   * Records that the master is asking for its role. Only in the member's thread, because a caller
   * from another machine is not the master.
   */
  readonly roleAsked?: Member["recordRoleRequest"];
  status(): StatusDocument | Promise<StatusDocument>;
  /** Returns the metrics in Prometheus' text format. */
  metrics(): Promise<{ readonly contentType: string; readonly text: string }>;
}
