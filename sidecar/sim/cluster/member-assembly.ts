import { primaryDisk } from "../../src/replica/verify/primary-disk.ts";
import { PrimaryState } from "../../src/replica/disk/primary-state.ts";
import { KnownDamage, type Damage } from "../../src/replica/disk/known-damage.ts";
import type { Clock } from "../../src/base/clock.ts";
import { isKind, messageOf, MetaMasterError } from "../../src/base/errors.ts";
import type { FileSystem } from "../../src/base/file-system.ts";
import type { Logger } from "../../src/base/logger.ts";
import type { Bucket } from "../../src/bucket/bucket.ts";
import type { Position, WriterId, ImagePath } from "../../src/formats/entry.ts";
import type { LeaseStore } from "../../src/kube/lease-store.ts";
import { makeClaim } from "../../src/log/claim.ts";
import { Collector } from "../../src/log/collector.ts";
import { openCluster, readCluster } from "../../src/log/cluster-identity.ts";
import { BucketLogReader } from "../../src/log/log-reader.ts";
import { BucketStandbyAnswers } from "../../src/log/standby-answers.ts";
import { putDefaults, type PutConfig } from "../../src/log/slot-put.ts";
import { DeletionCheck } from "../../src/log/deletion-check.ts";
import { Snapshots } from "../../src/log/snapshots.ts";
import { FileRecords } from "../../src/member/file-records.ts";
import type { Election } from "../../src/election/election.ts";
import type { HolderCheck } from "../../src/election/lease-candidate.ts";
import { LeaseElection } from "../../src/election/lease-election.ts";
import { LogElection } from "../../src/election/log-election.ts";
import type { Master } from "../../src/master/master.ts";
import { Member } from "../../src/member/member.ts";
import { untilConformant } from "../../src/member/conformance.ts";
import type { MemberDeps, ShipperInput } from "../../src/member/member-context.ts";
import type { MemberEnd } from "../../src/member/member-context.ts";
import { defaultMemberConfig, type MemberConfig } from "../../src/member/member-config.ts";
import { ImageLayout } from "../../src/replica/disk/files/image-layout.ts";
import type { Layout } from "../../src/replica/disk/files/layout.ts";
import { LocalFolders } from "../../src/replica/disk/files/local-folders.ts";
import { LocalReplica } from "../../src/replica/reconcile/local-replica.ts";
import type { Follower } from "../../src/replica/follow/follower.ts";
import { noMetrics, type ShipDeps } from "../../src/replica/ship/ship-config.ts";
import type { SnapshotReader } from "../../src/log/log-types.ts";
import {
  clone as seedDirectory,
  CloneFolders,
  type CloneDeps,
  type CloneSource,
} from "../../src/replica/restore/clone.ts";
import { StateStore } from "../../src/replica/disk/local-state.ts";
import type { ReplicaDeps } from "../../src/replica/disk/replica-deps.ts";
import { BucketRepair } from "../../src/replica/verify/bucket-repair.ts";
import { DiskVerifier } from "../../src/replica/verify/disk-verifier.ts";
import { PrimaryShipper } from "../../src/replica/ship/shipper.ts";
import type { PrimaryTask } from "../../src/member/primary-task.ts";
import { entryBuffers } from "../../src/formats/entry-codec.ts";
import { inlineCompression } from "../environment/sim-compression.ts";
import type { PlantedBug, PlantedBugDeps } from "../bugs/planted-bug.ts";
import type { Profile } from "../profile.ts";
import { retriedBucket, withHedges } from "./member-bucket.ts";
import { SimulatedConformance } from "./sim-conformance.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";

export interface AssemblyDeps {
  readonly name: string;
  readonly nonce: string;
  readonly bootId: string;
  readonly isLocked: (path: string) => boolean;
  readonly profile: Profile;
  readonly layout: Layout;
  readonly clock: Clock;
  readonly random: SeededRandom;
  readonly fs: FileSystem;
  /** Without retries. */
  readonly bucket: Bucket;
  /** Pod UID. */
  readonly uid: string;
  readonly leases: LeaseStore;
  readonly holderCheck: HolderCheck;
  readonly master: Master;
  readonly logger: Logger;
  readonly bug: PlantedBug;
  readonly signal: AbortSignal;
  /** The cluster to copy the state from. */
  readonly bootstrapFrom: { readonly source: CloneSource; readonly bucket: Bucket } | undefined;
  /** Called once the directory has the copied state. */
  readonly onCloned: () => void;
  /** Called when the follower is at the end of the log: the disk equals the image at `position`. */
  readonly onIdle: (position: Position) => void;
  /**
   * Called before a master opens the databases: the disk equals the image at `slot`, or `ahead` of
   * it.
   */
  readonly onPrepared: (slot: number, ahead: boolean) => void;
  /** Called when the member reports damage of its disk. */
  readonly onDamage: (damage: Damage) => void;
  /** Called when a member claims before the bucket conformance check has passed. */
  readonly onUncheckedClaim: () => void;
}

export interface Assembled {
  readonly member: Member;
  /** Paths of tables that it has found to be damaged. */
  readonly damagedTables: () => readonly string[];
  /** Damaged tables that the member knew when it claimed, and has not repaired. */
  readonly damagedSinceClaim: () => readonly string[];
  /** Objects that the bucket has lost, as far as this member reports it. */
  readonly lostObjects: () => number;
  run(signal: AbortSignal): Promise<MemberEnd>;
}

function bootstrapOf({
  profile: { adoption },
  bootstrapFrom,
}: Pick<AssemblyDeps, "profile" | "bootstrapFrom">): MemberConfig["bootstrap"] {
  return adoption === undefined && bootstrapFrom === undefined ? "New" : "Adopt";
}

function memberConfigOf(deps: AssemblyDeps): MemberConfig {
  const { name, nonce, profile } = deps;
  const { leaseMs } = profile;
  const defaults = defaultMemberConfig({ member: name, nonce }, leaseMs);
  return {
    ...defaults,
    bootstrap: bootstrapOf(deps),
    settings: { ...defaults.settings, election: profile.election },
    health: { intervalMs: leaseMs / 8, timeoutMs: leaseMs / 8, failureThreshold: 3 },
    failover: { restartGraceMs: 2 * leaseMs, openTimeoutMs: 8 * leaseMs },
    stop: { graceMs: leaseMs, shipTimeoutMs: 2 * leaseMs },
    switchover: { reservedMs: leaseMs, answerMs: leaseMs },
    killWithinMs: leaseMs / 2,
    saveIntervalMs: leaseMs,
    repeatedFailures: { minMs: leaseMs / 15, maxMs: 4 * leaseMs, forgetAfterMs: 4 * leaseMs },
    retry: { minMs: 20, maxMs: leaseMs },
    haltRetry: { minMs: 2 * leaseMs, maxMs: 4 * leaseMs },
  };
}

function electionOf(deps: AssemblyDeps, bugDeps: PlantedBugDeps): Election {
  const { name, nonce, uid, profile, clock, random, logger, bug } = deps;
  const { leaseMs, onBucketLoss } = profile;
  if (profile.election === "Log") {
    return new LogElection({ member: name, leaseMs, onBucketLoss }, { clock, random, logger });
  }
  const store = bug.leases?.(deps.leases) ?? deps.leases;
  const holderCheck = bug.holderCheck?.(deps.holderCheck, store, bugDeps) ?? deps.holderCheck;
  const settings = { member: name, self: { uid, nonce }, leaseMs };
  return new LeaseElection(settings, {
    clock,
    random: random.stream("lease"),
    logger,
    store,
    holderCheck,
  });
}

function putConfigOf({ scenario }: Profile): PutConfig {
  if (scenario === "Hanging") return putDefaults;
  return { ...putDefaults, tryMs: 400, backoff: { ...putDefaults.backoff, maxMs: 200 } };
}

/**
 * Copies the other cluster's state before the member starts, as `metamaster run` does. Transient
 * errors are retried.
 */
async function copySourceState(
  deps: AssemblyDeps,
  replica: ReplicaDeps,
  snapshots: SnapshotReader,
  clock: Clock,
): Promise<void> {
  const { name, logger, bootstrapFrom, signal, bug } = deps;
  if (bootstrapFrom === undefined) return;
  const { source } = bootstrapFrom;
  const bucket = retriedBucket(bootstrapFrom.bucket, clock, deps);
  const plain: CloneDeps = {
    member: name,
    logger,
    replica,
    snapshots,
    source,
    openSource: async (_, layout, openSignal) => {
      const cluster = await readCluster(bucket, openSignal);
      if (cluster === undefined) throw new MetaMasterError("HistoryMissing", "there is no cluster");
      const reader = new BucketLogReader({ cluster, bucket, compression: inlineCompression });
      const folders = new LocalFolders(layout.dataDirectory);
      return {
        replica: { ...replica, bucket, reader, layout: new ImageLayout(layout), folders },
        snapshots: new Snapshots({
          cluster: cluster.uid,
          bucket,
          clock,
          compression: inlineCompression,
        }),
        close: async () => undefined,
      };
    },
  };
  const { cloned } = new CloneFolders(replica.folders);
  const run = bug.copyState?.(seedDirectory) ?? seedDirectory;
  for (;;) {
    try {
      await run(plain, signal);
      if ((await replica.fs.stat(cloned)) !== undefined) deps.onCloned();
      return;
    } catch (error) {
      signal.throwIfAborted();
      if (!isKind(error, "transient")) throw error;
      logger.warn(
        { err: error },
        `can't copy the source's state yet, retrying: ${messageOf(error)}`,
      );
      await clock.sleep(deps.profile.leaseMs / 2, signal);
    }
  }
}

/** Assembles a member from the product's own code, as `main` does, on a simulated environment. */
export async function assemble(deps: AssemblyDeps): Promise<Assembled> {
  const { random, logger, bug, signal, profile, layout, nonce, name, bootId } = deps;
  const clock = bug.clock?.(deps.clock) ?? deps.clock;
  const fs = bug.fs?.(deps.fs) ?? deps.fs;
  const single = bug.bucket?.(deps.bucket) ?? deps.bucket;
  const bucket = bug.hedges === false ? single : withHedges(single, clock, profile);
  const retried = retriedBucket(bucket, clock, deps);
  const folders = new LocalFolders(layout.dataDirectory);
  await fs.makeDirectory(folders.root);
  const store = new StateStore(fs, folders);
  const before = await store.read();
  const uid = before.found === "state" ? before.state.cluster : undefined;
  const cluster = await openCluster({ bucket: retried, clock, random }, { uid }, signal);
  const readsAs = (await bug.readsAs?.(cluster, retried, signal)) ?? cluster;
  const bugDeps: PlantedBugDeps = { bucket: retried, clock, leaseMs: profile.leaseMs, random };
  const realReader = new BucketLogReader({
    cluster: readsAs,
    bucket: retried,
    compression: inlineCompression,
  });
  const reader = bug.reader?.(realReader, bugDeps) ?? realReader;
  const snapshots = new Snapshots({
    cluster: readsAs.uid,
    bucket: retried,
    clock,
    compression: inlineCompression,
  });
  const replica: ReplicaDeps = {
    fs,
    clock,
    bucket: retried,
    reader,
    logger,
    progress: { report: () => undefined },
    layout: new ImageLayout(layout),
    folders,
    fetch: { rangeBytes: 4096, parallelRanges: 4, parallelFiles: 2 },
    damage: new WatchedDamage(logger, deps.onDamage),
  };
  await copySourceState(deps, replica, snapshots, clock);
  const conformance = new SimulatedConformance(deps.clock, random.stream("proof"), profile.leaseMs);
  const localReplica = new LocalReplica(
    {
      replica,
      snapshots,
      store,
      run: { member: name, nonce, bootId },
      untilConformant: (inner) => untilConformant(conformance, inner),
    },
    { bootstrap: bootstrapOf(deps) },
  );
  const writer: WriterId = { member: name, nonce };
  const silenceMs = profile.deletion === undefined ? {} : { silenceMs: profile.deletion.silenceMs };
  const checkDeps = { bucket, clock, cluster, ...silenceMs };
  const realClaim = makeClaim(
    { cluster: cluster.uid, writer, settings: memberConfigOf(deps).settings },
    {
      bucket,
      clock,
      random,
      compression: inlineCompression,
      // Reused for every entry, like the buffers of large entries in production.
      buffers: entryBuffers(16_384, 1),
      onError: () => undefined,
      deletionCheck: bug.deletionCheck?.(checkDeps) ?? new DeletionCheck(checkDeps),
    },
    putConfigOf(profile),
  );
  const claim = bug.claim?.(realClaim, reader) ?? realClaim;
  const passMs = 2 * profile.leaseMs;
  const verifier = new DiskVerifier(
    { bytesPerSecond: 50_000, passMsMin: passMs, passMsMax: passMs },
    replica,
  );
  const onDiffers = (path: ImagePath): void => verifier.suspect(path);
  const repair =
    ["Loss", "Deletion", "Damage"].includes(profile.scenario) || profile.listingDelayMsMax > 0
      ? new BucketRepair(
          { intervalMs: profile.ship.checkpointIntervalMs },
          { replica, snapshots, random: random.stream("reads"), onDiffers },
        )
      : undefined;
  const election = electionOf({ ...deps, clock }, bugDeps);
  let damagedAtClaim: readonly string[] = [];
  const memberDeps: MemberDeps = {
    clock,
    random,
    logger,
    records: new FileRecords(fs, folders.root, logger),
    reader,
    claim: async (end, epoch, claimSignal) => {
      if (!conformance.passed) deps.onUncheckedClaim();
      damagedAtClaim = damagedTables();
      const result = await claim(end, epoch, claimSignal);
      if (result.outcome === "lost" || bug.writer === undefined) return result;
      return { ...result, writer: bug.writer(result.writer, bugDeps) };
    },
    conformance,
    standbyAnswers: new BucketStandbyAnswers(retried),
    election: bug.election?.(election, bugDeps) ?? election,
    master: bug.master?.(deps.master) ?? deps.master,
    reconcile: (reconcileSignal) => {
      verifier.use(undefined);
      return localReplica.reconcile(reconcileSignal);
    },
    makeFollower: (image) => {
      const follower = localReplica.makeFollower(image);
      verifier.use(follower);
      return withDiskChecks(deps, bug.follower?.(follower) ?? follower);
    },
    findEnd: (end, endSignal) => localReplica.findEnd(end, endSignal),
    checkBeforeRestart: (...given) => localReplica.checkBeforeRestart(...given),
    damage: replica.damage,
    prepareAhead: async (image, at, ...rest) => {
      const prepared = await localReplica.prepareAhead(image, at, ...rest);
      deps.onPrepared(at.slot, true);
      return prepared;
    },
    makeShipper: async (input) => {
      const { shipper, tasks } = makeShipper(
        { ...deps, fs, clock, bucket: retried },
        input,
        snapshots,
        repair,
        { state: new PrimaryState(replica, store), damage: replica.damage, onDiffers },
      );
      verifier.use(primaryDisk(replica, shipper));
      if (!input.ahead) await shipper.diskEqualsImage();
      return { shipper: bug.shipper?.(shipper) ?? shipper, tasks };
    },
  };
  const damagedTables = (): readonly string[] =>
    verifier.status.damaged.map((path) => replica.layout.toLocal(path));
  const config = memberConfigOf(deps);
  const member = new Member(bug.config?.(config) ?? config, bug.deps?.(memberDeps) ?? memberDeps);
  return {
    member,
    damagedTables,
    damagedSinceClaim: () => damagedTables().filter((path) => damagedAtClaim.includes(path)),
    lostObjects: () => repair?.lostObjects ?? 0,
    run: async (runSignal) => {
      void verifier.run(runSignal);
      return await member.run(runSignal);
    },
  };
}

function makeShipper(
  deps: AssemblyDeps,
  input: ShipperInput,
  snapshots: Snapshots,
  repair: BucketRepair | undefined,
  disk: Pick<ShipDeps, "state" | "damage" | "onDiffers">,
): { shipper: PrimaryShipper; tasks: PrimaryTask[] } {
  const { bucket, fs, clock, random, logger, layout, profile, bug } = deps;
  const { ship, retention } = profile;
  const { snapshots: kept, windowMs, graceMs, intervalMs } = retention;
  const shipper = new PrimaryShipper(
    {
      layout,
      wal: { maxDelayMs: ship.maxDelayMs, maxRetainedBytes: ship.maxRetainedBytes },
      checkpoint: { intervalMs: ship.checkpointIntervalMs, walBytes: ship.checkpointWalBytes },
      transfer: { parallel: ship.parallel },
      entryBodyBytesMax: ship.entryBodyBytesMax,
      baseAfterSlots: ship.baseAfterSlots,
      baseAfterBytes: ship.baseAfterBytes,
    },
    {
      fs,
      clock,
      // The secrets of table keys have a stream of their own.
      random: {
        float: () => random.float(),
        bytes: (count) => random.stream(`table keys ${input.writer.epoch}`).bytes(count),
      },
      bucket,
      writer: input.writer,
      logger,
      progress: { report: () => undefined },
      metrics: noMetrics,
      image: input.image,
      snapshots,
      isLocked: deps.isLocked,
      ...disk,
    },
  );
  const tasks = [
    ...(repair === undefined ? [] : [repair.of(shipper)]),
    new Collector(
      {
        retention: { snapshots: kept, windowMs, gracePeriodMs: graceMs },
        intervalMs,
        sweepIntervalMs: 4 * intervalMs,
        deletesPerRound: 20,
        parallelDeletes: 2,
      },
      {
        bucket,
        clock: bug.collectorClock?.(clock) ?? clock,
        logger,
        snapshots,
        writer: input.writer,
        image: () => bug.collectorImage?.(shipper.image) ?? shipper.image,
        pinnedKeys: () => shipper.pinnedKeys(),
      },
    ),
  ];
  return { shipper, tasks };
}

/** Reports the moments at which the follower's disk must equal its image. */
function withDiskChecks(deps: AssemblyDeps, follower: Follower): Follower {
  return {
    get image() {
      return follower.image;
    },
    get seen() {
      return follower.seen;
    },
    get generation() {
      return follower.generation;
    },
    poll: async (signal) => {
      const entries = await follower.poll(signal);
      if (entries.length === 0) deps.onIdle(follower.image.position);
      return entries;
    },
    save: () => follower.save(),
    prepareForOpen: async (claim, ...rest) => {
      const image = await follower.prepareForOpen(claim, ...rest);
      deps.onPrepared(claim.slot, false);
      return image;
    },
  };
}

class WatchedDamage extends KnownDamage {
  readonly #onDamage: AssemblyDeps["onDamage"];

  constructor(logger: Logger, onDamage: AssemblyDeps["onDamage"]) {
    super(logger);
    this.#onDamage = onDamage;
  }

  override report(first: Damage, ...more: readonly Damage[]): MetaMasterError {
    this.#onDamage(first);
    return super.report(first, ...more);
  }
}
