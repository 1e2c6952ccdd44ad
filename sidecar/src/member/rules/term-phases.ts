import type { MemberConfig } from "../member-config.ts";

/** In the order of a term. `Starting`, `Serving` and `Restarting` may repeat. */
export type Phase =
  /** The disk is prepared, and writes that the log lacks are shipped. Progress repeats it. */
  | "Opening"
  /** The master runs, and has not passed a health check yet. Each check repeats it. */
  | "Starting"
  /** Each successful health check repeats it. */
  | "Serving"
  /** The failed master is stopped, and the disk is checked. */
  | "Restarting"
  /** An undo is announced or appended. Each of its entries repeats it. */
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
 * For how many milliseconds a term renews its leadership after it has entered a phase. So a member
 * that hangs in any phase loses it.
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

/** No master starts or serves again after such a phase. */
export function isEnding(phase: Phase): boolean {
  return phase === "Undoing" || phase === "Stopping" || phase === "Releasing";
}
