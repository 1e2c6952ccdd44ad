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
} as const;

export type SharedOutageCell = {
  readonly [Name in keyof typeof dimensions]: (typeof dimensions)[Name][number];
};

const cells: readonly SharedOutageCell[] = dimensions.standbys.flatMap((standbys) =>
  dimensions.primary.flatMap((primary) =>
    dimensions.successor.flatMap((successor) =>
      dimensions.election.flatMap((election) =>
        dimensions.cause.map((cause) => ({ cause, election, successor, primary, standbys })),
      ),
    ),
  ),
);

/** A prime that doesn't divide the number of cells, so that consecutive seeds run them all. */
const STEP = 47;

/** `values`: only cells that have all of them. */
export function sharedOutageCellOf(seed: number, values: readonly string[] = []): SharedOutageCell {
  const chosen = cells.filter((cell) =>
    values.every((value) => Object.values<string>(cell).includes(value)),
  );
  const cell = chosen[(seed * STEP) % chosen.length];
  if (cell === undefined) throw new Error(`no cell has the values ${values.join(", ")}`);
  return cell;
}
