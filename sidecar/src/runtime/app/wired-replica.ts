import type { Logger } from "../../base/logger.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Problems } from "../../base/problems.ts";
import { FenceCheck } from "../../bucket/fence-check.ts";
import type { ReplicatedPath } from "../../log/format/entry.ts";
import { makeClaim, makeRecoveryWriter } from "../../log/claim.ts";
import { Collector } from "../../log/collector.ts";
import { checkNotDeletedOrEnded, checkNotEnded, readCluster } from "../../log/cluster-identity.ts";
import { DeletionCheck } from "../../log/deletion-check.ts";
import { keepEndHint } from "../../log/end-hint.ts";
import { EntrySizer } from "../../log/entry-sizer.ts";
import { SegmentWriter } from "../../log/segments.ts";
import type { PutFailure } from "../../log/slot-put.ts";
import { readLastEntry } from "../../log/log-positions.ts";
import { BucketStandbyAnswers } from "../../log/standby-answers.ts";
import { untilConformant } from "../../member/conformance.ts";
import type { Replication, ShipperInput, Shipping } from "../../member/member-deps.ts";
import { checkDirectories } from "../../replica/disk/files/check-directories.ts";
import type { KnownDamage } from "../../replica/disk/known-damage.ts";
import { StateStore } from "../../replica/disk/local-state.ts";
import { OwnFiles } from "../../replica/disk/own-files.ts";
import { PrimaryState } from "../../replica/disk/primary-state.ts";
import type { ReplicaDeps } from "../../replica/disk/replica-deps.ts";
import type { Follower } from "../../replica/follow/follower.ts";
import { findOpenedDatabase } from "../../replica/disk/database/excluded-databases.ts";
import { LocalReplica } from "../../replica/reconcile/local-replica.ts";
import { PrimaryShipper } from "../../replica/ship/shipper.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import { discardUndo, prepareUndo } from "../../replica/undo/prepared-undo.ts";
import { readStaged } from "../../replica/undo/staged-backup.ts";
import type { UndoTarget } from "../../replica/undo/undo-plan.ts";
import type { UndoRequest } from "../../replica/undo/undo-watch.ts";
import { BucketRepair, type Verification } from "../../replica/verify/bucket-repair.ts";
import { DiskVerifier } from "../../replica/verify/disk-verifier.ts";
import { primaryDisk } from "../../replica/verify/primary-disk.ts";
import { replicaDeps } from "./open-history.ts";
import { wrapped, type ConnectedBucket, type Wiring } from "./wiring.ts";

/** A primary tests the store's fence once in four leases, and at least once per minute. */
const FENCE_TEST = { leases: 4, intervalMsMax: 60_000 };
/** A read of /proc/locks blocks for milliseconds, in which a successor confirms no write. */
const LOCKS_EVERY_MS = 2000;

/**
 * Builds and connects the parts that replicate between this member's disk and its cluster in the
 * bucket. `Member` uses them through `replication`, and the getters supply the status and the
 * metrics.
 */
export class WiredReplica {
  readonly bucket: ConnectedBucket;
  readonly replication: Replication;
  readonly verifier: DiskVerifier;
  readonly fence: FenceCheck;
  readonly #wiring: Wiring;
  readonly #replica: ReplicaDeps;
  readonly #bucketRepair: BucketRepair;
  readonly #segments: SegmentWriter;
  readonly #sizer: EntrySizer;
  /** Has the verifier check a file next, because the file seems to differ from the log. */
  readonly #onDiffers = (path: ReplicatedPath): void => this.verifier.suspect(path);
  /** This member has been primary since it last compared its disk with the log. */
  #wasPrimary = false;
  #opened: { readonly atMs: number; readonly error?: Error | undefined } = { atMs: -Infinity };
  #follower: Follower | undefined;
  #collector: Collector | undefined;

  /**
   * Builds the parts without starting them, and makes `wiring.problems` list damaged or archived
   * objects in the bucket from now on.
   */
  constructor(wiring: Wiring, bucket: ConnectedBucket, damage: KnownDamage) {
    const { config, system } = wiring;
    const { history } = bucket;
    const replica = {
      ...replicaDeps(history, config.ship.layout, wiring),
      fetch: config.fetch,
      damage,
    };

    this.bucket = bucket;
    this.#wiring = wiring;
    this.#replica = replica;
    this.#segments = new SegmentWriter(config.segmentSlots);
    this.#sizer = new EntrySizer(config.member.leaseMs);
    this.fence = new FenceCheck({
      bucket: history.store.hedged,
      member: config.member.member,
      clock: system.clock,
      logger: wiring.logger,
      deadlineMs: config.put.tryMs,
      intervalMs: Math.min(FENCE_TEST.leases * config.member.leaseMs, FENCE_TEST.intervalMsMax),
    });
    this.verifier = new DiskVerifier(config.verifier, replica);
    this.#bucketRepair = new BucketRepair(config.ship.checkpoint, {
      replica,
      snapshots: history.snapshots,
      random: system.random,
      onDiffers: this.#onDiffers,
    });

    wiring.problems.watch("Objects", () => {
      const [key] = this.#bucketRepair.damagedObjects;
      const message = `The object ${key} in the bucket is damaged or archived.`;
      return key && new MetaMasterError("ObjectsLost", message);
    });
    this.replication = wrapped(wiring, "replication", this.#makeReplication());
  }

  /**
   * Runs the background verification of the disk and the upkeep of the parsed MANIFESTs, until
   * `signal` aborts. It must run for as long as the member does.
   */
  async run(problems: Problems, signal: AbortSignal): Promise<void> {
    await Promise.all([
      this.verifier.run(problems, signal),
      this.#replica.manifests.run({ ...this.#replica, problems }, signal),
    ]);
  }

  /**
   * Returns the damage that the background checks have found and repaired, on the disk and in the
   * bucket.
   */
  get verification(): Verification {
    const { damagedObjects, lostObjects, lastLoss } = this.#bucketRepair;
    return { ...this.verifier.status, damagedObjects, lostObjects, lastLoss };
  }

  /**
   * Returns the time of the oldest retained snapshot, which is the earliest state that can be
   * restored. Returns undefined on a standby, and before a primary's first garbage collection.
   */
  get oldestSnapshotWallMs(): number | undefined {
    return this.#collector?.oldestKeptWallMs;
  }

  /**
   * Returns up to 20 files that are in the log but that this standby excludes. It would remove them
   * from the log if it became primary. Returns undefined unless this is a standby.
   */
  get excludedFiles(): readonly string[] | undefined {
    const files = this.#follower?.fileSet.files;
    return files && this.#replica.layout.excludedOf(files).slice(0, 20);
  }

  /**
   * Returns the size of the WALs that RocksDB would replay after a takeover, or undefined unless
   * this is a standby.
   */
  get followedWalBytes(): number | undefined {
    if (this.#follower === undefined) return undefined;
    let bytes = 0;
    for (const [path, file] of this.#follower.fileSet.files) {
      if (file.kind === "append" && path.endsWith(".log")) bytes += file.size;
    }
    return bytes;
  }

  /**
   * Builds the operations with which `Member` works on the disk and the log, such as reconciling,
   * following, claiming, uploading and undoing.
   */
  #makeReplication(): Replication {
    const { config, bootId } = this.#wiring;
    const { history, conformance, beginning } = this.bucket;
    const { member, nonce } = config.member;
    const replica = this.#replica;
    const deps = {
      replica,
      snapshots: history.snapshots,
      store: new StateStore(replica.fs, replica.folders),
      run: { member, nonce, bootId },
      bodyBytesMax: config.ship.entryBodyBytesMax,
      sizer: this.#sizer,
    };
    const local = new LocalReplica(
      {
        ...deps,
        untilConformant: (signal) => untilConformant(conformance, signal),
        onPrimaryDisk: () => {
          // Starts the conformance check without waiting for it.
          void conformance.within(0, new AbortController().signal);
        },
      },
      { beginning, farSlots: config.farSlots },
    );

    return {
      reader: history.reader,
      ...this.#makeWriters(),
      beginning,
      conformance,
      hasRebooted: (this.bucket.lastBootId ?? bootId) !== bootId,
      onAnswer: history.store.onAnswer,
      standbyAnswers: new BucketStandbyAnswers(history.store.retrying, this.fence),
      reconcile: async (signal) => {
        this.#setFollower(undefined);
        // A primary that has slept may be several epochs behind. It would then rewind its disk
        // before it reads the closing claim of an ended cluster.
        if (this.#wasPrimary) await this.#checkNotEnded(signal);
        await checkDirectories(replica.fs, config.ship.layout);
        this.#wasPrimary = false;
        return await local.reconcile(signal);
      },
      makeFollower: (fileSet) => this.#setFollower(local.makeFollower(fileSet)),
      findEnd: (...given) => local.findEnd(...given),
      readLastEntry: (signal) => readLastEntry(history.reader, history.snapshots, signal),
      checkNotDeleted: (signal) => checkNotDeletedOrEnded(replica.bucket, history.cluster, signal),
      prepareAhead: (...given) => local.prepareAhead(...given),
      findExcludeError: async (fileSet) =>
        (await local.findExcludeError(fileSet)) ?? this.#findOpenedDatabase(fileSet),
      checkBeforeRestart: (...given) => local.checkBeforeRestart(...given),
      suspectDamage: (reason) => this.verifier.verifyAfterMasterFailure(reason),
      makeShipper: (input) => this.#makeShipper(input, local),
      discardUndo: () => discardUndo(replica),
      prepareUndo: async (request, input, signal) =>
        await prepareUndo(
          deps,
          { ...input, target: await this.#undoTarget(request, signal) },
          signal,
        ),
    };
  }

  /**
   * Returns the error of a hot standby whose master has opened a replicated database for writing.
   * The result may be `LOCKS_EVERY_MS` old.
   */
  #findOpenedDatabase(fileSet: FileSet): Error | undefined {
    const { config, system, isLocked } = this.#wiring;
    const nowMs = system.clock.monotonicMs();
    if (config.member.gate === "RoleAware" && nowMs - this.#opened.atMs >= LOCKS_EVERY_MS) {
      this.#opened = { atMs: nowMs, error: findOpenedDatabase(this.#replica, fileSet, isLocked) };
    }
    return this.#opened.error;
  }

  /**
   * Throws `ClusterEnded` if `cluster.json` says so. Any other trouble with that object is ignored
   * here, because the reconciliation or the next claim reports it.
   */
  async #checkNotEnded(signal: AbortSignal): Promise<void> {
    const { bucket, reader } = this.#replica;
    const found = await readCluster(bucket, signal, reader.cluster.uid).catch(() => undefined);
    checkNotEnded(found, bucket.url);
  }

  /**
   * Returns the state that an undo should restore: a slot, or a backup that was staged in the
   * cluster's bucket, whose snapshot it reads from there.
   */
  async #undoTarget({ slot, staged }: UndoRequest, signal: AbortSignal): Promise<UndoTarget> {
    if (staged === undefined) return { kind: "slot", slot };
    const deps = { bucket: this.#replica.bucket, compression: this.#wiring.system.compression };
    return { kind: "backup", snapshot: await readStaged(deps, staged, signal) };
  }

  /**
   * Makes `follower` the current follower of the log, and returns it. Points the disk's verifier at
   * it, and forgets the garbage collector from a time as primary. Undefined leaves the verifier
   * without a disk to check.
   */
  #setFollower<T extends ReturnType<LocalReplica["makeFollower"]> | undefined>(follower: T): T {
    this.#follower = follower;
    this.#collector = undefined;
    this.verifier.use(follower);
    return follower;
  }

  /**
   * Builds the two functions through which this member begins to write to the log: `claim` for a
   * new epoch, and `recoveryWriter` for the entries that it adds to the previous primary's epoch.
   * `checkStore` comes before both.
   */
  #makeWriters(): Pick<Replication, "checkStore" | "claim" | "recoveryWriter"> {
    const { config, system, logger, peers } = this.#wiring;
    const { member, nonce, settings, successor } = config.member;
    const { cluster, store } = this.bucket.history;
    const deps = wrapped(this.#wiring, "writerDeps", {
      ...system,
      bucket: this.fence.guard(store.hedged),
      sizer: this.#sizer,
      onError: (failure) => logPutFailure(logger, failure),
      onDurable: (appended, bytes) => this.#segments.add(appended, bytes),
      deletionCheck: new DeletionCheck({ bucket: store.hedged, clock: system.clock, cluster }),
    });

    const peer = successor.detectionMs === 0 ? undefined : peers?.endpoint;
    const self = {
      cluster: cluster.uid,
      writer: { member, nonce },
      settings: { ...settings, ...(peer && { peer }) },
    };
    const claim = makeClaim(self, deps, config.put);
    return {
      checkStore: async (signal) => {
        // The fence's test creates an object that stays, which an emptied prefix must not get.
        await deps.deletionCheck?.beforeClaim(signal);
        await this.fence.check(signal);
      },
      claim: (end, epoch, signal, options) =>
        claim(end, epoch, signal, { ...options, isChecked: true }),
      recoveryWriter: makeRecoveryWriter(
        self,
        {
          ...deps,
          onDurable: (appended, bytes) => {
            deps.onDurable?.(appended, bytes);
            this.bucket.history.keepOwnEntry(appended.position.slot, bytes);
          },
        },
        config.put,
      ),
    };
  }

  /**
   * Creates and initializes the shipper, which uploads a primary's changes, and switches the disk's
   * verifier from the follower to it. Returns the shipper with the primary's background tasks, such
   * as garbage collection, for the caller to run.
   */
  async #makeShipper(input: ShipperInput, local: LocalReplica): Promise<Shipping> {
    const { writer, fileSet, ahead, signal, problems, untilDownloaded } = input;
    const { config, system, metrics, isLocked } = this.#wiring;
    const replica = this.#replica;
    const { fs, bucket, clock, logger, progress, damage, manifests } = replica;
    const shared = {
      bucket,
      clock,
      logger,
      problems,
      snapshots: this.bucket.history.snapshots,
      writer,
    };
    const shipper = new PrimaryShipper(config.ship, {
      ...shared,
      fs,
      random: system.random,
      progress,
      metrics,
      fileSet,
      identities: local.identitiesIn(fileSet),
      state: new PrimaryState(replica, new StateStore(fs, replica.folders)),
      damage,
      manifests,
      onDiffers: this.#onDiffers,
      untilDownloaded,
      isLocked,
      findMapped: this.#wiring.findMapped,
      isTextLog: this.#wiring.isTextLog,
      quarantine: (paths, why) => new OwnFiles(replica).quarantine(paths, why),
    });

    this.#follower = undefined;
    this.verifier.use(primaryDisk(replica, shipper));
    const collectorDeps = wrapped(this.#wiring, "collectorDeps", {
      ...shared,
      reader: replica.reader,
      // The append ignores the collector's own signal. An abandoned trim entry could still become
      // durable, and the shipper's view of the log (`fileSet`) would then lack it.
      writer: { append: (draft) => writer.append(draft, signal) },
      fileSet: () => shipper.fileSet,
      pinnedKeys: () => shipper.pinnedKeys(),
      abandonedKeys: () => shipper.abandonedKeys(),
    });

    await (ahead
      ? shipper.startAheadOfFileSet(local.coveredManifests)
      : shipper.startFromFileSet());
    this.#wasPrimary = true;

    const { collector, segmentSlots } = config;
    this.#collector = new Collector({ ...collector, segmentSlots }, collectorDeps);
    const endHint = {
      run: (ended: AbortSignal) => keepEndHint(config.member.leaseMs, shared, ended),
    };
    const downloads = { run: () => local.removeDownloads() };
    const segments = { run: (ended: AbortSignal) => this.#segments.run(shared, ended) };
    const tasks = [
      this.#collector,
      this.#bucketRepair.of(shipper, problems),
      this.fence,
      endHint,
      downloads,
      segments,
    ];
    return { shipper, tasks };
  }
}

/**
 * Logs a failed PUT request for a log entry at the level `Debug`, and ignores undefined.
 * `watchWriter` reports a lasting failure as a problem.
 */
function logPutFailure(logger: Logger, failure: PutFailure | undefined): void {
  if (failure === undefined) return;
  const { slot, error, tries, pauseMs } = failure;
  logger.debug(
    { slot, tries, pauseMs: Math.round(pauseMs), code: error.code },
    `slot ${slot} is not in the bucket yet: ${error.message}`,
  );
}
