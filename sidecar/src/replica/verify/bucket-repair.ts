import { faultOf } from "../disk/file-fault.ts";
import { BucketVerifier, type NeededObject } from "./bucket-verifier.ts";
import type { Random } from "../../base/random.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import type { DiskVerification } from "./disk-verifier.ts";
import { exponentialBackoff } from "../../base/concurrency/backoff.ts";
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { retry } from "../../base/concurrency/retry.ts";
import { hasCode, isKind, messageOf, MetaMasterError, messageWithHint } from "../../base/errors.ts";
import { runTask, type Task } from "../../base/concurrency/run-task.ts";
import type { Problems } from "../../base/problems.ts";
import { putFile } from "../../bucket/put-file.ts";
import {
  CLUSTER_KEY,
  LOG_PREFIX,
  logKey,
  snapshotKey,
  type ImagePath,
} from "../../log/format/entry.ts";
import { oldestSlotNeeded, trackedObjectsOf } from "../../log/format/image.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import { restoreIdentity } from "../../log/cluster-identity.ts";
import { isClusterGone } from "../../log/deletion-check.ts";
import { findObjectsAhead, listObjects } from "../../log/list-objects.ts";
import { slotOfLogKey } from "../../log/log-reader.ts";
import type { LogWriter, SnapshotReader, NewestSnapshot } from "../../log/log-types.ts";
import { isUnusableObject } from "../../log/strays.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";

/** The last time that the bucket lacked objects which a restore needs. */
export interface BucketLoss {
  /** Milliseconds since 1970. */
  readonly noticedWallMs: number;
  readonly objects: number;
  readonly isRepaired: boolean;
  /** No point in time in these slots can be restored any more. */
  readonly slots: { readonly from: number; readonly through: number } | undefined;
}

/** What a member knows about damage on its disk and in the bucket. */
export interface Verification extends DiskVerification {
  /** Keys of damaged or archived objects that are not replaced yet. */
  readonly damagedObjects: readonly string[];
  /** How many objects the bucket has lost or damaged since the process started. */
  readonly lostObjects: number;
  readonly lastLoss: BucketLoss | undefined;
}

/** The primary's shipper. */
export interface RepairingShipper {
  readonly writer: Pick<LogWriter, "position" | "append" | "writer">;
  /** The state at the last durable entry. */
  readonly image: ImageState;
  readonly newestSnapshot: NewestSnapshot | undefined;
  readonly snapshotStored: Notify;
  entrySize(slot: number): number | undefined;
  /**
   * The next snapshot needs nothing that is in the bucket up to this slot, except tables and
   * chunks. Chunks in lost objects are stored again.
   */
  startOver(lostThrough: number, lostKeys: ReadonlySet<string>): void;
  checkpoint(reason: "Repair", signal: AbortSignal): Promise<unknown>;
}

export interface BucketRepairConfig {
  /** The longest time between two checks. Each new snapshot is checked, too. */
  readonly intervalMs: number;
}

export interface BucketRepairDeps {
  readonly replica: ReplicaDeps;
  readonly snapshots: SnapshotReader;
  readonly random: Random;
  /** This disk's copy of a lost table differs from the image. */
  readonly onDiffers: (file: ImagePath) => void;
}

/** The time between two checks of the bucket's owner, if `intervalMs` is longer. */
const IDENTITY_INTERVAL_MS = 30_000;
const RETRY = { minMs: 1000, maxMs: 60_000 };
const PARALLEL_HEADS = 8;

/**
 * Notices that the bucket has lost or damaged objects that a restore needs, for example in a
 * failover to an asynchronous replica. The primary has all of them on its disk: it stores the
 * tables again, and a new snapshot after the lost log entries. Until then no barrier succeeds.
 * docs/decisions/0016-lost-objects.md explains why.
 */
export class BucketRepair {
  readonly #config: BucketRepairConfig;
  readonly #replica: ReplicaDeps;
  readonly #snapshots: SnapshotReader;
  readonly #onDiffers: BucketRepairDeps["onDiffers"];
  readonly #verifier: BucketVerifier;
  #isRunning = false;
  #problem: MetaMasterError | undefined;
  /** The bucket doesn't hold this cluster, and this primary can't repair it. */
  #identityProblem: MetaMasterError | undefined;
  #lastLoss: BucketLoss | undefined;
  #lostObjects = 0;

  constructor(config: BucketRepairConfig, deps: BucketRepairDeps) {
    this.#config = config;
    this.#replica = deps.replica;
    this.#snapshots = deps.snapshots;
    this.#onDiffers = deps.onDiffers;
    this.#verifier = new BucketVerifier(config, deps);
  }

  /** Keys of damaged or archived objects, while this primary replaces them. */
  get damagedObjects(): readonly string[] {
    return this.#isRunning ? [...this.#verifier.problems.keys()] : [];
  }

  get lastLoss(): BucketLoss | undefined {
    return this.#lastLoss;
  }

  /** Since the process started. */
  get lostObjects(): number {
    return this.#lostObjects;
  }

  /** The task of one epoch. `problem`: why no write may be acknowledged at the moment. */
  of(
    shipper: RepairingShipper,
    problems: Problems,
  ): {
    run(signal: AbortSignal): Promise<void>;
    readonly problem: MetaMasterError | undefined;
  } {
    const problem = (): MetaMasterError | undefined => this.#identityProblem ?? this.#problem;
    return {
      run: (signal) => this.#run(shipper, problems, signal),
      get problem() {
        return problem();
      },
    };
  }

  /**
   * Checks the bucket at once and then once per interval, until `signal` aborts. Rejects if the
   * prefix belongs to another cluster.
   */
  async #run(shipper: RepairingShipper, problems: Problems, signal: AbortSignal): Promise<void> {
    const { clock } = this.#replica;
    const notify = shipper.snapshotStored;
    let since = notify.count;
    let checkedMs = -Infinity;
    let listingError: unknown;
    const checkObjects = async (): Promise<void> => {
      if (clock.monotonicMs() < checkedMs + this.#config.intervalMs && since === notify.count)
        return;
      since = notify.count;
      checkedMs = clock.monotonicMs();
      try {
        const lost = await this.#findLost(shipper, signal);
        if (lost.length > 0) await this.#handle(lost, shipper, signal);
        listingError = undefined;
      } catch (error) {
        // It counts until the next check, because listings cost too much to repeat them sooner.
        listingError = error;
      }
    };
    const task: Task = {
      source: "Verification",
      name: "check whether the bucket is complete",
      work: async () => {
        const [identity] = await Promise.allSettled([this.#checkIdentity(shipper, signal)]);
        if (isClusterGone(this.#identityProblem)) throw this.#identityProblem;
        if (!signal.aborted) await checkObjects();
        if (identity.status === "rejected") throw identity.reason;
        if (listingError !== undefined) throw listingError;
      },
      pause: () => {
        const waitMs = Math.min(this.#config.intervalMs, IDENTITY_INTERVAL_MS);
        return sleepOrNotified(clock, waitMs, { notify, since }, signal);
      },
      stalledMs: Infinity,
      isFatal: () => isClusterGone(this.#identityProblem),
    };
    this.#isRunning = true;
    try {
      await runTask(task, { ...this.#replica, problems }, signal);
    } finally {
      this.#isRunning = false;
      this.#problem = undefined;
      this.#identityProblem = undefined;
    }
  }

  /** Without `cluster.json` no member can start or become primary. */
  async #checkIdentity({ image, writer }: RepairingShipper, signal: AbortSignal): Promise<void> {
    const { bucket, clock, logger, reader } = this.#replica;
    const slot = image.claims.at(-1);
    if (slot === undefined) return;
    try {
      const claim = { slot, writer: writer.writer };
      const wasLost = await restoreIdentity(bucket, reader, claim, signal);
      this.#identityProblem = undefined;
      if (!wasLost) return;
    } catch (error) {
      if (hasCode(error, "ClusterMissing") || isClusterGone(error)) this.#identityProblem = error;
      throw error;
    }
    this.#lostObjects += 1;
    this.#lastLoss = {
      noticedWallMs: clock.wallMs(),
      objects: 1,
      isRepaired: true,
      slots: undefined,
    };
    logger.error(
      { lost: [CLUSTER_KEY] },
      `The bucket had lost ${CLUSTER_KEY}, and this primary has stored it again. Find out what deleted it.`,
    );
  }

  /**
   * The keys of missing and unreadable objects, sorted. Another object counts as missing, too: a
   * standby that did not know of a lost entry may have claimed its slot.
   */
  async #findLost(shipper: RepairingShipper, signal: AbortSignal): Promise<readonly string[]> {
    const { bucket } = this.#replica;
    const fromSlot = firstSlotNeeded(shipper);
    const needed = neededObjects(shipper, fromSlot);
    const found = await listObjects(bucket, fromSlot, signal);
    for (const ahead of findObjectsAhead([...found.keys()], shipper.writer.position.slot))
      this.#replica.logger.warn(
        { key: ahead },
        `${ahead} is in a slot that this primary has not written yet. Remove it: ${isLogKey(ahead) ? "the log can't continue past it" : "if it comes from a copy of this cluster, no standby can take over"}.`,
      );
    const isThere = (key: string, size: number | undefined): boolean =>
      size !== undefined && size === (needed.get(key)?.size ?? size);
    const missing = [...needed.keys()].filter((key) => !isThere(key, found.get(key)?.size));
    const listed = [...found.values()].filter(
      ({ key, size }) => needed.has(key) && isThere(key, size),
    );
    await this.#verifier.check(
      listed.map((object) => ({ ...needed.get(object.key), ...object })),
      signal,
    );
    const unreadable = [...this.#verifier.problems.keys()];
    if (missing.length + unreadable.length === 0) return [];
    // Where one object is bad there are usually more.
    this.#verifier.forgetDebt();
    // Some may not be needed any more, and be deleted for that reason.
    const stillNeeded = neededObjects(shipper, firstSlotNeeded(shipper));
    const lost = unreadable.filter((key) => stillNeeded.has(key));
    await eachParallel(
      missing.filter((key) => stillNeeded.has(key)),
      PARALLEL_HEADS,
      signal,
      async (key, inner) => {
        if (!isThere(key, await bucket.head(key, { signal: inner }))) lost.push(key);
      },
    );
    return lost.toSorted();
  }

  async #handle(
    lost: readonly string[],
    shipper: RepairingShipper,
    signal: AbortSignal,
  ): Promise<void> {
    const { clock, logger } = this.#replica;
    const isNew = !(await this.#isCovered(lost, shipper, signal).catch((error: unknown) => {
      // A later snapshot proves nothing, and must not keep the loss from being repaired.
      if (!hasCode(error, "FormatTooNew")) throw error;
      return false;
    }));
    const slots = lost.filter(isLogKey).map((key) => slotOfLogKey(key, this.#replica.bucket.url));
    if (isNew) {
      const error = this.#errorFor(lost);
      // An archived object can be brought back, so no write is at risk.
      this.#problem = error.code === "ObjectArchived" ? undefined : error;
      this.#lostObjects += lost.length;
      this.#lastLoss = {
        noticedWallMs: clock.wallMs(),
        objects: lost.length,
        isRepaired: false,
        slots: undefined,
      };
      logger.error({ lost: lost.slice(0, 100) }, messageWithHint(error));
    }
    await this.#recreate(lost, shipper, signal);
    this.#problem = undefined;
    if (!isNew || this.#lastLoss === undefined) return;
    const snapshot = shipper.newestSnapshot?.slot ?? shipper.writer.position.slot;
    const [from] = slots;
    this.#lastLoss = {
      ...this.#lastLoss,
      isRepaired: true,
      slots: from === undefined ? undefined : { from, through: snapshot - 1 },
    };
    const history =
      from === undefined
        ? ""
        : ` No point in time from slot ${from} to slot ${snapshot - 1} can be restored any more.`;
    logger.error(
      { snapshot, ...this.#lastLoss },
      `The bucket can be restored from again, beginning with the snapshot at slot ${snapshot}.${history} Find out what deleted or changed the objects.`,
    );
  }

  /**
   * True if an earlier primary has already stored a snapshot after the lost entries. The files of a
   * standby that had read them before still refer to them.
   */
  async #isCovered(
    lost: readonly string[],
    { newestSnapshot }: RepairingShipper,
    signal: AbortSignal,
  ): Promise<boolean> {
    if (!lost.every(isLogKey)) return false;
    const last = slotOfLogKey(lost.at(-1) ?? "", this.#replica.bucket.url);
    const own = newestSnapshot?.slot ?? Infinity;
    const earlier = (await this.#snapshots.list(signal)).findLast((slot) => slot < own);
    if (earlier === undefined || earlier < last) return false;
    const snapshot = await this.#snapshots.read(earlier, signal).catch((error: unknown) => {
      if (!isUnusableObject(error)) throw error;
      return undefined;
    });
    return snapshot !== undefined && oldestSlotNeeded(snapshot) > last;
  }

  #errorFor(lost: readonly string[]): MetaMasterError {
    const { problems } = this.#verifier;
    const isArchived = lost.every((key) => problems.get(key) === "Archived");
    return isArchived ? objectsArchived(lost) : objectsLost(lost);
  }

  /** Retries until nothing is missing. */
  async #recreate(
    lost: readonly string[],
    shipper: RepairingShipper,
    signal: AbortSignal,
  ): Promise<void> {
    const { clock, logger } = this.#replica;
    let missing = lost;
    const onError = (error: unknown): void => {
      if (isKind(error, "fenced")) throw error;
      logger.error(
        { err: error },
        `Can't re-create what the bucket has lost, retrying: ${messageOf(error)}`,
      );
    };
    await retry({ clock, signal, pauseMs: exponentialBackoff(RETRY), onError }, async () => {
      // It fails if the cluster was deleted, and standbys behind the lost entries notice the gap by
      // it. It also gives the new snapshot another key than the last one.
      const heartbeat = { kind: "heartbeat", operations: [], sequences: [], more: false } as const;
      await shipper.writer.append(heartbeat, signal);
      await this.#putTables(new Set(missing), shipper, signal);
      const last = missing.findLast(isLogKey);
      const through = last === undefined ? -1 : slotOfLogKey(last, this.#replica.bucket.url);
      shipper.startOver(through, new Set(missing));
      await shipper.checkpoint("Repair", signal);
      missing = await this.#findLost(shipper, signal);
      if (missing.length > 0) throw this.#errorFor(missing);
    });
  }

  /**
   * Uploads lost tables again. Those that the master has deleted are not needed after the next
   * checkpoint.
   */
  async #putTables(
    lost: ReadonlySet<string>,
    { image }: RepairingShipper,
    signal: AbortSignal,
  ): Promise<void> {
    const { layout, fetch } = this.#replica;
    const stored = new Set<string>();
    await eachParallel(image.files, fetch.parallelFiles, signal, async ([path, file], inner) => {
      if (file.kind !== "table" || !lost.has(file.key) || stored.has(file.key)) return;
      const local = layout.toLocal(path);
      if ((await faultOf(this.#replica, [path, file], inner)) !== undefined)
        return this.#onDiffers(path);
      stored.add(file.key);
      try {
        await putFile(this.#replica, { key: file.key, path: local, size: file.size }, inner);
      } catch (error) {
        if (!hasCode(error, "FileNotFound")) throw error;
      }
    });
  }
}

function isLogKey(key: string): boolean {
  return key.startsWith(LOG_PREFIX);
}

/** Before this epoch's first snapshot, what that snapshot would need. */
function firstSlotNeeded({ image, newestSnapshot }: RepairingShipper): number {
  return (
    newestSnapshot?.oldestSlotNeeded ?? Math.max(image.trimmedThrough + 1, oldestSlotNeeded(image))
  );
}

/** The objects that a restore of the newest state reads, by key. */
function neededObjects(
  shipper: RepairingShipper,
  fromSlot: number,
): ReadonlyMap<string, NeededObject> {
  const { image, newestSnapshot, writer } = shipper;
  const needed = new Map<string, NeededObject>();
  for (let { slot } = writer.position; slot >= fromSlot; slot--)
    needed.set(logKey(slot), { size: shipper.entrySize(slot) });
  const tables = [...image.files.values()].flatMap(trackedObjectsOf);
  for (const { key, size, sha256 } of [...tables, ...(newestSnapshot?.parts ?? [])])
    needed.set(key, { size, sha256 });
  if (newestSnapshot !== undefined)
    needed.set(snapshotKey(newestSnapshot.slot), { size: undefined });
  return needed;
}

function named([first = "", ...others]: readonly string[]): string {
  return others.length > 0 ? `${first} and ${others.length} other objects` : first;
}

function objectsLost(lost: readonly string[]): MetaMasterError {
  return new MetaMasterError(
    "ObjectsLost",
    `The bucket has lost or damaged ${named(lost)}. No write is acknowledged until this primary has re-created what a restore needs.`,
    { details: { objects: lost.length, first: lost[0] } },
  );
}

function objectsArchived(keys: readonly string[]): MetaMasterError {
  return new MetaMasterError(
    "ObjectArchived",
    `The bucket has archived ${named(keys)}, so a restore fails until this primary has stored the data again.`,
    { details: { objects: keys.length, first: keys[0] } },
  );
}
