import { primaryDisk } from "../replica/verify/primary-disk.ts";
import { holdersOf } from "../master/lock-holders.ts";
import { PrimaryState } from "../replica/disk/primary-state.ts";
import type { Logger } from "../base/logger.ts";
import type { ImageState } from "../formats/image-state.ts";
import { makeClaim } from "../log/claim.ts";
import { Collector } from "../log/collector.ts";
import type { Claim } from "../log/log-types.ts";
import type { PutFailure } from "../log/slot-put.ts";
import { DeletionCheck } from "../log/deletion-check.ts";
import type { MemberDeps, ShipperInput, Shipping } from "../member/member-context.ts";
import { FileRecords } from "../member/file-records.ts";
import type { Master } from "../master/master.ts";
import type { Election } from "../election/election.ts";
import { LeaseElection } from "../election/lease-election.ts";
import { LogElection } from "../election/log-election.ts";
import { Member } from "../member/member.ts";
import { untilConformant, type BucketConformance } from "../member/conformance.ts";
import { BucketStandbyAnswers } from "../log/standby-answers.ts";
import type { RoleBoard } from "../member/role-board.ts";
import { LocalReplica } from "../replica/reconcile/local-replica.ts";
import type { Progress } from "../replica/disk/progress.ts";
import type { Follower } from "../replica/follow/follower.ts";
import { StateStore } from "../replica/disk/local-state.ts";
import type { ReplicaDeps, RunIdentity } from "../replica/disk/replica-deps.ts";
import { BucketRepair } from "../replica/verify/bucket-repair.ts";
import { DiskVerifier, diskVerifierDefaults } from "../replica/verify/disk-verifier.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import type { MemberMetrics } from "../metrics/member-metrics.ts";
import { checkDirectories } from "../replica/disk/files/check-directories.ts";
import { PrimaryShipper } from "../replica/ship/shipper.ts";
import { describeData } from "./describe-data.ts";
import type { Kubernetes } from "./kubernetes.ts";
import { replicaDeps, type History } from "./open-history.ts";
import {
  collectorConfigOf,
  layoutOf,
  memberConfigOf,
  reconcileConfigOf,
  settingsOf,
  shipConfigOf,
} from "./layer-config.ts";
import type { System } from "./system.ts";

export interface MakeMemberDeps {
  readonly config: LoadedConfig["config"];
  readonly system: System;
  readonly logger: Logger;
  readonly metrics: MemberMetrics;
  readonly progress: Progress;
  readonly history: History;
  readonly conformance: BucketConformance;
  readonly run: RunIdentity;
  /** Only with `election.type: Lease`. */
  readonly kubernetes: Kubernetes | undefined;
  readonly master: Master;
  readonly board: RoleBoard;
  readonly onMasterStarting: (isTailDurable: boolean) => void;
  readonly onMasterStopping: () => Promise<void>;
}

export interface MadeMember {
  readonly member: Member;
  /** Must run as long as the member. */
  readonly verifier: DiskVerifier;

  readonly bucketRepair: BucketRepair;
  /** Size of the WAL that a takeover would replay; undefined unless this is a standby. */
  followedWalBytes(): number | undefined;
}

export function makeMember(deps: MakeMemberDeps): MadeMember {
  const { config, system, logger, metrics, history, conformance, run, master } = deps;
  const { clock, random } = system;
  const layout = layoutOf(config);
  const replica = replicaDeps(history, layout, deps);
  const localReplica = new LocalReplica(
    {
      replica,
      snapshots: history.snapshots,
      store: new StateStore(system.fs, replica.folders),
      run,
      untilConformant: (signal) => untilConformant(conformance, signal),
    },
    reconcileConfigOf(config),
  );
  const verifier = new DiskVerifier(diskVerifierDefaults, replica);

  const bucketRepair = new BucketRepair(
    { intervalMs: shipConfigOf(config).checkpoint.intervalMs },
    { replica, snapshots: history.snapshots, random, onDiffers: (path) => verifier.suspect(path) },
  );

  let follower: Follower | undefined;
  const memberDeps: MemberDeps = {
    clock,
    random,
    logger,
    records: new FileRecords(system.fs, replica.folders.root, logger),
    reader: history.reader,
    claim: makeMemberClaim(deps),
    conformance,
    standbyAnswers: new BucketStandbyAnswers(history.store.steady),
    election: makeElection(deps),
    master,
    reconcile: async (signal) => {
      follower = undefined;
      verifier.use(undefined);
      await checkDirectories(system.fs, layout);
      return await localReplica.reconcile(signal);
    },
    makeFollower: (image) => {
      const made = localReplica.makeFollower(image);
      verifier.use(made);
      return (follower = made);
    },
    findEnd: (end, signal) => localReplica.findEnd(end, signal),
    prepareAhead: (...given) => localReplica.prepareAhead(...given),
    checkBeforeRestart: (...given) => localReplica.checkBeforeRestart(...given),
    damage: replica.damage,
    makeShipper: async (input) => {
      follower = undefined;
      return await makeShipper(deps, input, { replica, verifier, bucketRepair });
    },
    describeData: () => describeData(system.fs, layout),
    hooks: {
      failover: (record) => metrics.becamePrimary(record),
      acknowledged: (waitedMs) => metrics.barrierServed(waitedMs),
      quarantined: () => metrics.quarantined(),
      masterStarting: deps.onMasterStarting,
      masterStopping: deps.onMasterStopping,
    },
  };
  const member = new Member(memberConfigOf(config, run.nonce), memberDeps, deps.board);
  return {
    member,
    verifier,

    bucketRepair,
    followedWalBytes: () => (follower === undefined ? undefined : walBytes(follower.image)),
  };
}

function makeMemberClaim({ config, system, logger, history, run }: MakeMemberDeps): Claim {
  const { clock, random, compression } = system;
  const { cluster, store } = history;
  return makeClaim(
    {
      cluster: cluster.uid,
      writer: { member: run.member, nonce: run.nonce },
      settings: settingsOf(config),
    },
    {
      bucket: store.hedged,
      clock,
      random,
      compression,
      onError: (lastError) => reportError(logger, lastError),
      deletionCheck: new DeletionCheck({ bucket: store.hedged, clock, cluster }),
    },
  );
}

function makeElection({ config, system, logger, run, kubernetes }: MakeMemberDeps): Election {
  const { clock, random } = system;
  const { member, election } = config;
  if (kubernetes === undefined) {
    const settings = { member, leaseMs: election.lease, onBucketLoss: election.onBucketLoss };
    return new LogElection(settings, { clock, random, logger });
  }
  const { leases, holderCheck, podUid } = kubernetes;
  const settings = {
    member,
    self: { uid: podUid, nonce: run.nonce },
    leaseMs: election.lease,
  };
  return new LeaseElection(settings, { clock, random, logger, store: leases, holderCheck });
}

interface TaskDeps extends Pick<MadeMember, "verifier" | "bucketRepair"> {
  readonly replica: ReplicaDeps;
}

async function makeShipper(
  { system, logger, metrics, progress, history, config }: MakeMemberDeps,
  { writer, image, ahead }: ShipperInput,
  { replica, verifier, bucketRepair }: TaskDeps,
): Promise<Shipping> {
  const { bucket } = replica;
  const { fs, clock, random } = system;
  const { snapshots } = history;
  const shared = { bucket, clock, logger, snapshots, writer };
  const shipper = new PrimaryShipper(shipConfigOf(config), {
    ...shared,
    fs,
    random,
    progress,
    metrics,
    image,
    state: new PrimaryState(replica, new StateStore(fs, replica.folders)),
    damage: replica.damage,
    onDiffers: (path) => verifier.suspect(path),
    isLocked: (path) => holdersOf([path]).length > 0,
  });
  verifier.use(primaryDisk(replica, shipper));
  const collector = new Collector(collectorConfigOf(config), {
    ...shared,
    image: () => shipper.image,
    pinnedKeys: () => shipper.pinnedKeys(),
  });
  if (!ahead) await shipper.diskEqualsImage();
  return { shipper, tasks: [collector, bucketRepair.of(shipper)] };
}

function reportError(logger: Logger, lastError: PutFailure | undefined): void {
  if (lastError === undefined) return;
  const { slot, error, tries, pauseMs } = lastError;
  logger[tries < 3 ? "debug" : "warn"](
    { slot, tries, pauseMs: Math.round(pauseMs), code: error.code },
    `slot ${slot} is not durable yet: ${error.message}`,
  );
}

function walBytes(image: ImageState): number {
  let bytes = 0;
  for (const [path, file] of image.files)
    if (file.kind === "append" && path.endsWith(".log")) bytes += file.size;
  return bytes;
}
