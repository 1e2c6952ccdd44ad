/**
 * The rule: if the primary is lost while the store stalls, a standby gives it a head start only if
 * the primary's disk may have acknowledged writes that this standby can't get. Scenario
 * `StalledStore` runs one cell for each seed. Scenario `SharedOutage` checks the other half: where
 * the head start is needed, it saves those writes.
 */
import { cellsOf, type CellOf } from "../cells.ts";

const dimensions = {
  /** `Async` also stands for a master that the status doesn't call protected. */
  master: ["Protected", "Async"],
  successor: ["None", "Bucket", "Standby"],
  election: ["Log", "Lease"],
  /** When the store stalls, relative to the loss. `OneRequest`: only the next request hangs. */
  stall: ["Before", "During", "After", "OneRequest"],
  /** Only a crash resets the primary's connections. */
  loss: ["Crash", "Machine"],
} as const;

export type StallCell = CellOf<typeof dimensions>;

export const stallCells: readonly StallCell[] = cellsOf(dimensions);

export const STALL_MS = 3000;
/** When the stall begins, relative to the loss. */
export const stallStartMs = { Before: -5000, During: 0, After: 1000 } as const;

const DETECTION_MS = 5000;
/** A lease, its random addition, and the time until a standby has read the last renewal. */
const LEASE_MS = 18_500;
const HEAD_START_MS = 25_000;
/** The time for the claim and the master's start, and for a request that was sent again. */
const TAKEOVER_MS = 2000;

/** Returns the longest write downtime that a cell may have. */
export function downtimeMsMax({ master, successor, stall }: StallCell): number {
  // Without a successor, the lease counts from the last entry that a standby reads after the stall.
  if (successor === "None") return LEASE_MS + STALL_MS + TAKEOVER_MS;
  if (master === "Protected" || stall === "OneRequest") return DETECTION_MS + TAKEOVER_MS;
  return DETECTION_MS + HEAD_START_MS + TAKEOVER_MS;
}
