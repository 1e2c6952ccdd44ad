import { approximateDuration } from "../../runtime/config/units.ts";

/** Says how far the successor is behind the master, given `ship.successorLagSeconds`. */
export function successorLagText(seconds: number): string {
  if (seconds === 0) return "It has every write that the sidecar has seen.";
  const lag = seconds < 1 ? `${Math.round(1000 * seconds)} ms` : approximateDuration(seconds);
  return `It is at most ${lag} behind the master.`;
}
