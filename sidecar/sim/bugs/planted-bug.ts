import type { Cell } from "../damage-table.ts";
import type { Clock } from "../../src/base/clock.ts";
import type { FileSystem } from "../../src/base/file-system.ts";
import type { PeerNetwork } from "../../src/base/peer-network.ts";
import type { Tail } from "../../src/member/tail/tail.ts";
import type { Bucket } from "../../src/bucket/bucket.ts";
import type { FileSet } from "../../src/log/format/file-set.ts";
import type { LeaseStore } from "../../src/member/election/lease-store.ts";
import type { Claim, ClusterIdentity, LogReader, LogWriter } from "../../src/log/log-types.ts";
import type { DeletionCheck, DeletionCheckDeps } from "../../src/log/deletion-check.ts";
import type { Replication } from "../../src/member/member-deps.ts";
import type { HolderCheck } from "../../src/member/election/lease-candidate.ts";
import type { Election } from "../../src/member/election/election.ts";
import type { Master } from "../../src/member/master.ts";
import type { MemberConfig } from "../../src/member/member-config.ts";
import type { clone } from "../../src/replica/restore/clone.ts";
import type { Follower } from "../../src/replica/follow/follower.ts";
import type { Shipper } from "../../src/replica/ship/ship-types.ts";
import type { Scenario, Profile } from "../profile.ts";
import type { OutageCell } from "../outage/outage-table.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";

/** Belongs to the process that has the bug. */
export interface PlantedBugDeps {
  readonly bucket: Bucket;
  readonly clock: Clock;
  readonly leaseMs: number;
  readonly random: SeededRandom;
}

type CopyState = typeof clone;

/** A planted bug replaces or wraps parts of the real code. The simulator must find it. */
export interface PlantedBug {
  /**
   * Changes the profile so that the bug shows sooner. Without the bug the same profile must pass.
   */
  readonly adjust?: (profile: Profile) => Profile;
  /** Default: `Cluster`. */
  readonly scenario?: Scenario;
  /** Changes the cell of scenario `Damage`. */
  readonly cell?: (cell: Cell) => Cell;
  /** Changes the cell of scenario `Outage`. */
  readonly outage?: (cell: OutageCell) => OutageCell;
  /** Values that the cell must have, in a scenario whose table chooses the settings. */
  readonly values?: readonly string[];
  /** Patches classes. Returns a function that undoes it. */
  readonly install?: () => () => void;
  /** If set, a failed assertion is no violation, so the run shows what follows. */
  readonly survivesAssertions?: true;
  readonly fs?: (fs: FileSystem) => FileSystem;
  readonly bucket?: (bucket: Bucket) => Bucket;
  /** False: a request that hangs is only repeated after its deadline. */
  readonly hedges?: false;
  /** The cluster identity with which this process reads the log. */
  readonly readsAs?: (
    cluster: ClusterIdentity,
    bucket: Bucket,
    signal: AbortSignal,
  ) => Promise<ClusterIdentity>;
  readonly reader?: (reader: LogReader, deps: PlantedBugDeps) => LogReader;
  readonly claim?: (claim: Claim, reader: LogReader) => Claim;
  readonly writer?: (writer: LogWriter, deps: PlantedBugDeps) => LogWriter;
  readonly shipper?: (shipper: Shipper) => Shipper;
  readonly follower?: (follower: Follower) => Follower;
  readonly leases?: (store: LeaseStore) => LeaseStore;
  readonly holderCheck?: (
    holderCheck: HolderCheck,
    store: LeaseStore,
    deps: PlantedBugDeps,
  ) => HolderCheck;
  readonly election?: (election: Election, deps: PlantedBugDeps) => Election;
  readonly master?: (master: Master, deps: PlantedBugDeps) => Master;
  readonly peers?: (peers: PeerNetwork, deps: PlantedBugDeps) => PeerNetwork;
  readonly tail?: (tail: Tail, deps: PlantedBugDeps) => Tail;
  readonly config?: (config: MemberConfig) => MemberConfig;
  readonly replication?: (replication: Replication) => Replication;
  /** The clock of the whole process. */
  readonly clock?: (clock: Clock) => Clock;
  /** What the processes read as the machine's uptime. */
  readonly uptimeMs?: () => number | undefined;
  readonly collectorClock?: (clock: Clock) => Clock;
  /** Replaces the check that the cluster was not deleted. */
  readonly deletionCheck?: (deps: DeletionCheckDeps) => DeletionCheck;
  /** Wraps the copy of another cluster's state. */
  readonly copyState?: (copyState: CopyState) => CopyState;
  /** The file set from which the collector derives garbage. */
  readonly collectorFileSet?: (fileSet: FileSet) => FileSet;
}

export const noBug: PlantedBug = {};

/** The profile that shows the bug, without the bug itself. */
export function withoutBug(bug: PlantedBug): PlantedBug {
  const { adjust, scenario, cell, outage, values } = bug;
  return {
    ...(values === undefined ? {} : { values }),
    ...(adjust === undefined ? {} : { adjust }),
    ...(cell === undefined ? {} : { cell }),
    ...(outage === undefined ? {} : { outage }),
    ...(scenario === undefined ? {} : { scenario }),
  };
}

/** Returns the profile without a successor, whose grants would take the place of the lease. */
export function withoutSuccessor({ successor: _successor, ...profile }: Profile): Profile {
  return profile;
}

/** A profile with only these faults. */
export function onlyFaults(profile: Profile, faults: NonNullable<Profile["faults"]>): Profile {
  return { ...profile, faultEveryMs: profile.leaseMs / 2, faults };
}

/** Returns a profile in which `checkDurable` opens the databases after every barrier. */
export function checkingEveryBarrier(profile: Profile): Profile {
  const { successor } = profile;
  return { ...profile, ...(successor && { successor: { ...successor, checkedShare: 1 } }) };
}
