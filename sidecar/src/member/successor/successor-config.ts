import type { BacklogConfig } from "./backlog-limit.ts";

/** Where a member runs. */
export interface Topology {
  /** The name of the machine. Members with the same value share a machine. */
  readonly node: string;
  readonly zone?: string | undefined;
}

export interface SuccessorConfig {
  /**
   * `failover.detection`, in whole milliseconds. With 0, this member neither has nor is a
   * successor.
   */
  readonly detectionMs: number;
  readonly waitFor: "Bucket" | "Standby";
  /** Where this member runs. It may change while the member runs. */
  readonly topology: Topology;
  /** This member is about to stop or to lose its volume. It may change while the member runs. */
  readonly isLeaving?: boolean | undefined;
  readonly pieces: BacklogConfig;
}

/**
 * Returns how far apart two members are: 0 on the same machine, 2 if they are known to be in
 * different zones, and otherwise 1.
 */
export function distanceOf(one: Topology, other: Topology): 0 | 1 | 2 {
  if (one.node === other.node) return 0;
  return one.zone === undefined || other.zone === undefined || one.zone === other.zone ? 1 : 2;
}
