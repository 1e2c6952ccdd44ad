import type { Member } from "../members/member.ts";

export interface RequeueIntervals {
  /** How often a cluster is reconciled if nothing changes. */
  readonly steadyMs: number;
  /** How often a cluster is reconciled while something is in progress or has just changed. */
  readonly busyMs: number;
}

/**
 * Returns the milliseconds until a cluster is reconciled again if no watch reports a change. A busy
 * or unhealthy cluster gets `busyMs`. Otherwise the interval grows up to `steadyMs` with
 * `unchangedMs`, the time since the status last changed.
 *
 * One change makes another likely: an error in a member's report often disappears within seconds,
 * and only the next reconciliation notices that.
 */
export function requeueInterval(
  members: readonly Pick<Member, "role">[],
  { isBusy, unchangedMs }: { readonly isBusy: boolean; readonly unchangedMs: number },
  { steadyMs, busyMs }: RequeueIntervals,
): number {
  const roles = members.map(({ role }) => role);
  const isSteady =
    !isBusy &&
    roles.includes("Primary") &&
    roles.every((role) => role === "Primary" || role === "Standby");
  return isSteady ? Math.min(steadyMs, Math.max(busyMs, unchangedMs)) : busyMs;
}
