import type { MemberConfig } from "../member-config.ts";

/**
 * The phases of a term, which is one member's time as primary, in their order. `Starting`,
 * `Serving` and `Restarting` may repeat. Entering a phase again restarts its time limit.
 */
export type Phase =
  /**
   * The disk is prepared, and writes that the log lacks are shipped. Progress restarts the limit.
   */
  | "Opening"
  /** The master runs, and has not passed a health check yet. Each check restarts the limit. */
  | "Starting"
  /** The master is healthy. Each successful health check restarts the limit. */
  | "Serving"
  /** The failed master is stopped, and the disk is checked. */
  | "Restarting"
  /** An undo is announced or appended. Each of its entries restarts the limit. */
  | "Undoing"
  /** The master is stopped, its last writes are shipped, and the epoch is released. */
  | "Stopping"
  /** The master is killed, and the epoch is released without its last writes. */
  | "Releasing";

type Limits = Pick<
  MemberConfig,
  "failover" | "health" | "stop" | "switchover" | "leaseMs" | "killWithinMs"
>;

/**
 * Returns for how many milliseconds a primary keeps renewing its leadership after it has entered
 * `phase`. A primary that hangs in any phase therefore loses its leadership.
 */
export function phaseLimitMs(phase: Phase, config: Limits): number {
  const { failover, health, stop, switchover, leaseMs, killWithinMs } = config;
  const checksMs = (health.failureThreshold + 1) * (health.intervalMs + health.timeoutMs);
  const limits: Readonly<Record<Phase, number>> = {
    Opening: failover.openTimeoutMs,
    Starting: checksMs + killWithinMs,
    Serving: checksMs,
    Restarting: failover.restartGraceMs + stop.graceMs,
    Undoing: 2 * stop.shipTimeoutMs + Math.max(stop.shipTimeoutMs, 2 * switchover.answerMs),
    Stopping: stop.graceMs + 2 * killWithinMs + 2 * stop.shipTimeoutMs,
    Releasing: Math.min(stop.shipTimeoutMs, leaseMs) + killWithinMs,
  };
  return limits[phase];
}

/**
 * Returns whether the phase ends the primary's term, so that its master won't start or serve again.
 */
export function isEnding(phase: Phase): boolean {
  return phase === "Undoing" || phase === "Stopping" || phase === "Releasing";
}
