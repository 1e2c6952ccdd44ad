import { cellsOf, type CellOf } from "../cells.ts";

/**
 * The rule: if the primary can't serve and a standby can, the standby serves. Otherwise the primary
 * stays. Scenario `Outage` runs one cell for each seed, with the times of production.
 */
const dimensions = {
  fault: [
    "MasterFrozen",
    "MasterSpins",
    "MasterExits",
    "DiskFull",
    "DiskReadOnly",
    "DiskFails",
    "DiskHangs",
    "NoBucket",
    "NoPeers",
    "FlappingBucket",
    "ShortPause",
    "WriteStall",
    "SlowDisk",
  ],
  place: ["Primary", "Standby", "All"],
  /** TCP and HTTP differ only on real sockets. */
  health: ["None", "Check"],
  durability: ["OnReply", "OnSync", "Async"],
  waitFor: ["Standby", "Bucket"],
  /** The simulator has no operator. Where only that can decide, the scenario deletes the pod. */
  platform: ["Kubernetes", "Machines"],
} as const;

export type OutageCell = CellOf<typeof dimensions>;

const OF_MASTER: ReadonlySet<OutageCell["fault"]> = new Set([
  "MasterFrozen",
  "MasterSpins",
  "MasterExits",
  "ShortPause",
  "WriteStall",
]);

export const outageCells: readonly OutageCell[] = cellsOf(dimensions)
  // Only the primary has a master.
  .filter(({ fault, place }) => place === "Primary" || !OF_MASTER.has(fault));

export type Outcome =
  /** Writes return within 20 s and one start. */
  | "Recovers"
  /** The primary and its master stay, however long the fault lasts. */
  | "Stays"
  /** The pair serves for a minute, and then the successor takes over. */
  | "IsReplaced"
  /** No member can decide. A switchover must work. */
  | "NeedsSwitchover"
  /** Only a third observer can decide. */
  | "NeedsOperator"
  /** The log is the only proof of leadership, so the master stops until the bucket is back. */
  | "Stops";

export function outcomeOf({ fault, place, health, platform, waitFor }: OutageCell): Outcome {
  if (place === "Standby") return "Stays";
  if (fault === "NoBucket" && waitFor === "Standby") {
    return place === "All" ? "Stays" : "IsReplaced";
  }
  if (fault === "NoBucket" && place === "All") return platform === "Machines" ? "Stops" : "Stays";
  if (place === "All") return "Stays";
  if (fault === "NoBucket") return platform === "Machines" ? "Recovers" : "NeedsOperator";
  if (fault === "MasterFrozen" || fault === "MasterSpins") {
    return health === "None" ? "NeedsSwitchover" : "Recovers";
  }
  return fault === "MasterExits" || fault.startsWith("Disk") ? "Recovers" : "Stays";
}
