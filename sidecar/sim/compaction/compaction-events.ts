import { messageOf } from "../../src/base/errors.ts";
import { Violation } from "../checks/violation.ts";
import type { Cluster } from "../cluster/cluster.ts";
import type { Machine } from "../cluster/machine.ts";
import type { Step } from "../master/model-files.ts";
import type { Workload } from "../master/workload.ts";
import type { CompactionCell } from "./compaction-table.ts";

export interface Stage {
  readonly cluster: Cluster;
  readonly primary: Machine;
  /** Differs between two events of one run. */
  readonly name: string;
  /** Runs events until `isReached`, while a client measures the pauses of its writes. */
  readonly until: (what: string, isReached: () => boolean) => Promise<void>;
}

type Event = (stage: Stage) => Promise<void>;

/** Runs one job of the primary's master to its end. */
export async function runJob(stage: Stage, job: (workload: Workload) => Step): Promise<void> {
  let isDone = false;
  stage.primary.master?.runJob(job, () => (isDone = true));
  await stage.until("a job of the master ends", () => isDone);
}

/** Resolves with the error of `work`, if it fails. */
export async function errorOf(
  stage: Stage,
  what: string,
  work: Promise<unknown> | undefined,
): Promise<string | undefined> {
  if (work === undefined) return "its sidecar is down";
  let end: { readonly error?: string } | undefined;
  work.then(
    () => (end = {}),
    (error: unknown) => (end = { error: messageOf(error) }),
  );
  await stage.until(what, () => end !== undefined);
  return end?.error;
}

async function switchOver(stage: Stage, to?: string): Promise<void> {
  const from = stage.cluster.primaries[0]?.member;
  const switchover = from?.switchover({ to }, new AbortController().signal);
  const error = await errorOf(stage, "the switchover ends", switchover);
  if (error !== undefined) throw new Violation("SwitchoverSucceeds", error);
}

/** The member is not restarted, unless `fault` does that. Ends once another master has opened. */
const replacing =
  (fault: (stage: Stage) => Promise<void> | void): Event =>
  async (stage) => {
    const { cluster, primary } = stage;
    const { master } = primary;
    cluster.retired.add(primary);
    await fault(stage);
    await stage.until("another master serves", () =>
      cluster.primaries.some((each) => each.master !== master && each.master?.healthy === true),
    );
    primary.disk.fault = undefined;
    start(stage);
  };

function start({ cluster, primary }: Stage): void {
  cluster.retired.delete(primary);
  primary.start();
}

const restarting = (end: (primary: Machine) => void): Event =>
  replacing(async (stage) => {
    const { primary } = stage;
    end(primary);
    await stage.until("the member ends", () => !primary.running && primary.master === undefined);
    start(stage);
  });

const ofMaster =
  (job: (workload: Workload, name: string) => Step): Event =>
  (stage) =>
    runJob(stage, (workload) => job(workload, stage.name));

export const events: Readonly<Record<CompactionCell["event"], Event>> = {
  Nothing: async () => undefined,
  Switchover: switchOver,
  SwitchoverAndBack: async (stage) => {
    const { cluster, primary } = stage;
    await switchOver(stage);
    const isReady = (): boolean =>
      primary.member?.status.canTakeOver === true && cluster.primaries.length === 1;
    await stage.until("the old primary could take over", isReady);
    await switchOver(stage, primary.name);
  },
  Drain: replacing(({ primary }) => primary.stopGracefully()),
  MachineLost: replacing(({ primary }) => primary.powerFailure()),
  MasterKeepsFailing: replacing(({ cluster, primary, until }) =>
    until("another member leads", () => {
      primary.master?.crash();
      return cluster.primaries.some((each) => each !== primary);
    }),
  ),
  DiskFails: replacing(({ primary }) => void (primary.disk.fault = "ReadOnly")),
  SidecarCrash: restarting((primary) => primary.crashSidecar()),
  SidecarCrashAlone: restarting((primary) => primary.crashSidecar()),
  SidecarRestartAlone: restarting((primary) => primary.stopGracefully()),
  RebootAlone: restarting((primary) => primary.powerFailure()),
  MasterRestart: replacing(({ primary }) => primary.killMaster()),
  StandbysRestart: async ({ cluster, primary }) => {
    for (const standby of cluster.machines.filter((each) => each !== primary)) {
      standby.crashSidecar();
      standby.start();
    }
  },
  Ingestion: ofMaster((workload) => workload.ingest()),
  FlushWithoutWal: ofMaster(function* (workload, name) {
    const { journal } = workload;
    while (journal.busy) yield;
    yield* journal.put([{ family: 0, key: "unlogged", value: name }], true);
    while ([...journal.keysInMemory()].includes("unlogged")) yield* journal.flush();
  }),
  NewFamily: ofMaster(({ journal }, name) => journal.addFamily(name)),
  NewDatabase: ofMaster(function* ({ shards }) {
    if (shards !== undefined) yield* shards.replace();
  }),
  NewManifest: ofMaster(({ journal }) => journal.beginManifest([])),
  NewOptions: ofMaster(function* ({ journal }) {
    journal.writeOptions();
    yield;
  }),
  ExtraFile: ofMaster((workload) => workload.writeNote()),
};
