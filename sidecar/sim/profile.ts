import type { Cell } from "./damage-table.ts";
import type { CompactionCell } from "./compaction/compaction-table.ts";
import type { FaultWeights } from "./cluster/fault-kinds.ts";
import type { NetworkFaults } from "./environment/network.ts";
import type { FileSystemTiming } from "./environment/sim-file-system.ts";
import type { PeerFaults } from "./environment/sim-peer-network.ts";
import type { LongOutageCell } from "./outage/long-outage-table.ts";
import type { OutageCell } from "./outage/outage-table.ts";
import type { HandoverCell } from "./takeover/handover-table.ts";
import type { PauseCell } from "./takeover/pause-table.ts";
import type { StallCell } from "./takeover/stall-table.ts";
import type { SharedOutageCell } from "./outage/shared-outage-table.ts";
import type { SlowStoreCell } from "./slow-store/slow-store-table.ts";
import type { MasterProfile } from "./master/model-profile.ts";

export const dataDirectory = "/data";

export type Durability = "OnReply" | "OnSync" | "Async";

/** The value of `barrier.waitFor` in a cluster with a successor, or `None` without one. */
export const successorSettings = ["Standby", "Bucket", "None"] as const;
export type SuccessorSetting = (typeof successorSettings)[number];

export interface Adoption {
  /** Steps of the master that ran alone before the cluster existed. */
  readonly steps: number;
  /** Whether a second member also has databases: different ones, or a copy of the first. */
  readonly second: "None" | "Others" | "Copy";
  /** The adopting sidecar crashes at this disk or bucket operation, counted from its start. */
  readonly crashesAt: number | undefined;
}

/** How a user deletes a cluster: stop the members, wait, and empty the prefix. */
export interface DeletionPlan {
  /** Milliseconds after the start. */
  readonly atMs: number;
  /** The share of members that the user misses, because they are frozen or cut off. */
  readonly sleepingShare: number;
  /** One member is started again on the empty prefix. */
  readonly restartMember: boolean;
  /** How long the user waits. Longer than any delayed request. */
  readonly settleMs: number;
  /** Shorter than `settleMs`: see src/log/deletion-check.ts. */
  readonly silenceMs: number;
  /** A new cluster then uses the same prefix. */
  readonly recreate: boolean;
}

/** How a cluster bootstraps from another one. */
export interface BootstrapPlan {
  /** Milliseconds after the start of the source. */
  readonly atMs: number;
  /**
   * Which slot to start from, as a share of the source's log; beyond 1 the slot does not exist yet.
   * Undefined: the newest.
   */
  readonly slotShare: number | undefined;
  /** State of the source's members while the new cluster starts. */
  readonly source: "Running" | "Stopped" | "Killed" | "Deleted";
  /**
   * A fault of the source's prefix: when it starts and how long it lasts. Undefined `repairMs`: it
   * lasts forever.
   */
  readonly outage: "None" | "Away" | "Damaged";
  readonly outageMs: number;
  readonly repairMs: number | undefined;
  /** Start delay of the member that copies the state. */
  readonly delayMs: number;
  /** Number of crashes of that member, each within `crashWithin` operations after its start. */
  readonly crashes: number;
  readonly crashWithin: number;
  /** Share of these crashes that are power failures. */
  readonly powerLossShare: number;
}

/** Who loses the API server, or what else happens to the Lease. */
export const apiFaults = [
  "All",
  "Standbys",
  "Primary",
  "Edit",
  "ApiThenBucket",
  "BucketThenApi",
  "OldRelease",
] as const;
export type ApiFault = (typeof apiFaults)[number];

/**
 * What scenario `Successor` does. `None`: random faults. No seed draws `StoppedClock`,
 * `FailingOwner` or `Streaming`.
 */
export type SuccessorScript =
  | "None"
  | "LostPrimary"
  | "LostSuccessor"
  | "LostBoth"
  | "DamagedTail"
  | "LostTails"
  | "FailingOwner"
  | "SlowNaming"
  | "SlowDrop"
  | "StoppedClock"
  | "Leaving"
  | "Rollout"
  | "Streaming";

/** One case of the script `Streaming`. */
export interface StreamingCell {
  /**
   * What the master writes for each row. A binlog grows, and a ring changes in place. A fast binlog
   * keeps filling chunks, which become objects in the bucket and so can't be pieces.
   */
  readonly files: "OneDatabase" | "TwoDatabases" | "Binlog" | "FastBinlog" | "Ring";
  /** With `TooSmall`, no write can be a piece. With `None`, barriers wait for the bucket. */
  readonly tails: "Usable" | "TooSmall" | "None";
  readonly writeEveryMs: number;
}

export type SuccessorFault =
  | "peerPartition"
  | "peerReset"
  | "peerSilence"
  | "slowDrop"
  | "stall"
  | "powerOfPair"
  | "powerOfAll"
  | "tailDamage";

export const tailFaults = ["Flip", "Zeros", "Truncate", "Delete", "RollBack", "Wipe"] as const;

/** Why a member that has a tail can't follow the log. */
export const ownerFaults = ["Full", "ReadOnly", "FullWhileSyncing", "Halted"] as const;

export interface SuccessorPlan {
  readonly detectionMs: number;
  readonly waitFor: "Bucket" | "Standby";
  /** With `Zones` two members share a zone, with `Pairs` a node. */
  readonly placement: "Nodes" | "Zones" | "Pairs" | "OneNode";
  /** The pieces that fit into a tail's base file, and into the primary's memory. */
  readonly tailBytes: number;
  /** Other limits for the backlog than the defaults. */
  readonly backlog?: { readonly maxBytes?: number; readonly maxAgeMs?: number };
  readonly network: PeerFaults;
  readonly script: SuccessorScript;
  /** For a script that damages a tail. */
  readonly tailFault: (typeof tailFaults)[number];
  /** For the script `FailingOwner`: the member whose tail is left, and what is wrong with it. */
  readonly failingOwner?: {
    readonly owner: "Primary" | "Successor";
    readonly fault: (typeof ownerFaults)[number];
  };
  /** For the script `Streaming`. */
  readonly streaming?: StreamingCell;
  /** Of the barriers, after which `checkDurable` opens the databases twice. */
  readonly checkedShare: number;
}

/** One case of the rule for new and deleted databases. */
export interface DatabasesCell {
  /** What the master does, such as `open new` or `remove old`. */
  readonly steps: readonly string[];
  /** The rule allows these steps without a pattern. */
  readonly isAllowed: boolean;
  /** A pattern in `databases` matches both databases. */
  readonly hasPattern: boolean;
  /** As with `durability: OnReply`. */
  readonly onlyClientsWait: boolean;
  readonly fault: "None" | "SidecarCrash" | "MasterKill" | "Stop";
}

/** What a run tests. Each scenario but the first has a file of its own. */
export const scenarios = [
  "Cluster",
  "Deletion",
  "Bootstrap",
  "Retention",
  "Suspension",
  "Loss",
  "ControlPlanes",
  "Clone",
  "Hanging",
  "Damage",
  "Rejoin",
  "Undo",
  "ApiOutage",
  "SlowClaim",
  "Successor",
  "Outage",
  "SharedOutage",
  "Compaction",
  "Databases",
  "SlowStore",
  "Handover",
  "StalledStore",
  "Pause",
  "LongOutage",
] as const;
export type Scenario = (typeof scenarios)[number];

/** Everything that a seed decides before the run starts. */
export interface Profile {
  readonly scenario: Scenario;
  /** Only in scenario `Deletion`. */
  readonly deletion: DeletionPlan | undefined;
  /** Only in scenario `Bootstrap`. */
  readonly bootstrap: BootstrapPlan | undefined;
  /** Only in scenario `Damage`. */
  readonly cell?: Cell;
  /** Only in scenario `Outage`. */
  readonly outage?: OutageCell;
  /** Only in scenario `SharedOutage`. */
  readonly sharedOutage?: SharedOutageCell;
  /** Only in scenario `Handover`. */
  readonly handover?: HandoverCell;
  /** Only in scenario `StalledStore`. */
  readonly stall?: StallCell;
  /** Only in scenario `Pause`. */
  readonly pause?: PauseCell;
  /** Only in scenario `LongOutage`. */
  readonly longOutage?: LongOutageCell;
  /** If set, the gate is `RoleAware`, and the master loads its state for so long at each start. */
  readonly roleAwareLoadMs?: number;
  /** The members that have the default gate in spite of `roleAwareLoadMs`. The scenario adds them. */
  readonly coldMembers?: Set<string>;
  /**
   * Only a barrier acknowledges a row in each mode, but with `Async` the sidecar doesn't know that.
   */
  readonly durability: Durability;
  /** Only in scenario `Compaction`. */
  readonly compaction?: CompactionCell;
  /** Only in scenario `SlowStore`. */
  readonly slowStore?: SlowStoreCell;
  /** Only in scenario `Databases`. */
  readonly databases?: DatabasesCell;
  /** Only in scenario `ApiOutage`. */
  readonly apiFault?: ApiFault;
  /** Undefined: members don't connect to each other. */
  readonly successor?: SuccessorPlan;
  readonly members: number;
  readonly leaseMs: number;
  /** `Lease`: with a simulated Kubernetes API server. */
  readonly election: "Log" | "Lease";
  readonly chaosMs: number;
  /** Mean time between faults. */
  readonly faultEveryMs: number;
  /** Longest time that a machine is frozen, partitioned or down. */
  readonly pauseMsMax: number;
  /** Replaces the randomly drawn weights. */
  readonly faults?: Partial<FaultWeights>;
  /** Adds a member that belongs to another cluster. */
  readonly foreignMember: boolean;
  /**
   * The first member has databases from before the cluster existed, and every member has
   * `bootstrap.type: Adopt`.
   */
  readonly adoption: Adoption | undefined;
  /** Bytes of tables flip at rest, and members verify their tables. */
  readonly damage: boolean;
  /** Other programs write below the cluster's prefix. */
  readonly foreignObjects: boolean;
  /** Objects with names that MetaMaster uses appear below the prefix. */
  readonly strayObjects: boolean;
  /** The first member can never open an epoch. */
  readonly brokenMember: boolean;
  /**
   * The store lists new and deleted objects up to this much too late, like some replicated stores.
   * 0: never.
   */
  readonly listingDelayMsMax: number;
  readonly network: NetworkFaults;
  /** Of each machine's link to the bucket, in each direction. Undefined: unlimited. */
  readonly linkBytesPerSecond?: number | undefined;
  readonly files: FileSystemTiming;
  readonly master: MasterProfile;
  readonly ship: {
    /** Undefined: tables move only with checkpoints, as in a small database. */
    readonly backlogBytesMax?: number;
    readonly maxDelayMs: number;
    readonly maxRetainedBytes: number;
    readonly checkpointIntervalMs: number;
    readonly checkpointWalBytes: number;
    readonly parallel: number;
    readonly entryBodyBytesMax: number;
    readonly chunkBytes: number;
    readonly baseAfterSlots: number;
    readonly baseAfterBytes: number;
  };
  readonly retention: {
    readonly snapshots: number;
    readonly windowMs: number;
    readonly graceMs: number;
    readonly intervalMs: number;
  };
}

export function hasSuspensions({ scenario, successor }: Profile): boolean {
  return scenario === "Suspension" || successor?.script === "StoppedClock";
}
