import type { PieceQueueConfig } from "./piece-queue.ts";

/** Where a member runs. */
export interface Topology {
  /** Members with the same name share a machine. */
  readonly node: string;
  readonly zone?: string | undefined;
}

export interface SuccessorConfig {
  /** `failover.detection`, in whole milliseconds. 0: this member neither has nor is a successor. */
  readonly detectionMs: number;
  readonly waitFor: "Bucket" | "Standby";
  /** It may change while the member runs. */
  readonly topology: Topology;
  /** This member is about to stop or to lose its volume. It may change while the member runs. */
  readonly isLeaving?: boolean | undefined;
  readonly pieces: PieceQueueConfig;
}

/** 2: in different zones. 1: on different machines. 0: on one machine. */
export function distanceOf(one: Topology, other: Topology): 0 | 1 | 2 {
  if (one.node === other.node) return 0;
  return one.zone === undefined || other.zone === undefined || one.zone === other.zone ? 1 : 2;
}
