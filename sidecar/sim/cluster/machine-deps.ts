import type { Holder } from "../../src/member/election/lease-record.ts";
import type { LeaseServer } from "../environment/lease-server.ts";
import type { Route } from "../environment/network.ts";
import type { RowChecker } from "../checks/row-checker.ts";
import type { LogChecker } from "../checks/log-checker.ts";
import type { TailChecker } from "../checks/tail-checker.ts";
import type { PeerFabric } from "../environment/sim-peer-network.ts";
import type { PlantedBug } from "../bugs/planted-bug.ts";
import type { ObjectStore } from "../environment/object-store.ts";
import type { CloneSource } from "../../src/replica/restore/clone.ts";
import type { Profile } from "../profile.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import type { Scheduler } from "../environment/scheduler.ts";
import type { Trace } from "../trace.ts";
import type { Layout } from "../../src/replica/disk/files/layout.ts";
import type { Disk } from "../environment/disk.ts";

export interface ClonedMachine {
  readonly name: string;
  readonly disk: Disk;
  readonly layout: Layout;
}

/** The cluster that a new one copies its state from. */
export interface BootstrapSource {
  readonly source: CloneSource;
  readonly store: ObjectStore;
  /** Shared by all machines. */
  readonly route: Route;
  readonly onCloned: (machine: ClonedMachine) => void;
}

/** Shared by all machines of a cluster. */
export interface MachineDeps<Machine> {
  readonly scheduler: Scheduler;
  readonly random: SeededRandom;
  readonly profile: Profile;
  readonly store: ObjectStore;
  readonly leases: LeaseServer;
  /** The name of its member, if that is not the machine's. */
  readonly member?: string;
  /** A snapshot of etcd has the UID of the original pod. */
  readonly podUid?: string | undefined;
  /** Whether this run of a sidecar has ended and its machine runs no master. */
  readonly hasEnded: (run: Holder) => boolean;
  readonly logChecker: LogChecker;
  readonly rowChecker: RowChecker;
  readonly tailChecker: TailChecker;
  /** Called when a barrier succeeds that has covered this row. */
  readonly onBarrier: (epoch: number, row: number) => void;
  readonly fabric: PeerFabric;
  readonly trace: Trace;
  readonly bug: PlantedBug;
  readonly report: (error: unknown) => void;
  /** Called when a sidecar exits without a crash. */
  readonly onExit: (machine: Machine) => void;
  /** Masters stop writing. */
  readonly quiet: () => boolean;
  /** Masters call the barrier after every write. */
  readonly barriersAlways: () => boolean;
  readonly bootstrapFrom: BootstrapSource | undefined;
  /** Whether this machine may start. */
  readonly mayStart: (machine: Machine) => boolean;
}
