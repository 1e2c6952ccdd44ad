import { cellsOf, type CellOf } from "../cells.ts";

/**
 * The rule: after an outage that all members share, the old primary continues with every row that
 * it wrote. If it doesn't return, a standby takes over. Scenario `SharedOutage` runs one cell for
 * each seed, with the times of production. The seed also draws how long and how often.
 */
const dimensions = {
  cause: [
    /** Requests fail at once, as with a stopped store or a name that doesn't resolve. */
    "BucketRefuses",
    /** Requests get no answer, as with a firewall or a silent DNS server. */
    "BucketSilent",
    "Credentials",
    /** Reads work. The store has lost its write quorum or is full, or a policy has changed. */
    "PutsFail",
    "PutsFull",
    "PutsDenied",
    /** The bucket, the API server and the other members. */
    "Network",
    "NetworkAndLateApi",
    "Power",
    "PowerAndLateNetwork",
    /** The host of all machines stops them. */
    "Pause",
  ],
  election: ["Log", "Lease"],
  /** With one, the value of `barrier.waitFor`. */
  successor: ["None", "Bucket", "Standby"],
  primary: ["Survives", "Lost"],
  /** `Joining`: they restart, and the outage begins as soon as one of them could take over. */
  standbys: ["Following", "Joining"],
  /** The successor of a protected master may go first, and only the rows with a barrier must stay. */
  master: ["Async", "Protected"],
} as const;

export type SharedOutageCell = CellOf<typeof dimensions>;

export const sharedOutageCells: readonly SharedOutageCell[] = cellsOf(dimensions);
