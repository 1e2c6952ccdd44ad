import {
  readCoveredManifests,
  type ManifestPositions,
} from "../disk/database/covered-manifests.ts";
import { hasCode } from "../../base/errors.ts";
import { FullDisk } from "./full-disk.ts";
import { identitiesIn, type Identities } from "../disk/local-state.ts";
import { TABLES_BEFORE_OPEN_MS, findDamage } from "../disk/damage.ts";
import type { Position } from "../../log/format/entry.ts";
import { Image } from "../../log/format/image.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import { DiskImage } from "../disk/disk-image.ts";
import { DiskFollower } from "../follow/disk-follower.ts";
import type { Follower } from "../follow/follower.ts";
import type { VerifiedDisk } from "../disk/verified-disk.ts";
import {
  comparePosition,
  historyMismatch,
  type PositionFound,
  readUnlessDamaged,
} from "../../log/log-positions.ts";
import type { Reconciled } from "./reconciled.ts";
import {
  Reconciler,
  type ReconcileDeps,
  type ReconcileResult,
  type ReconcileConfig,
} from "./reconcile.ts";
import { claimedImage, prepareForOpen } from "../disk/prepare-for-open.ts";
import { listDataDirectory } from "../disk/local-files.ts";
import { findTornWals, truncateTornWals } from "../disk/torn-wals.ts";
import { walTorn } from "./reconcile-errors.ts";
import type { RemovedDatabases } from "../disk/database/removed-databases.ts";

/**
 * One member's disk: compares it with the log, follows the log, or prepares the disk for the
 * master.
 */
export class LocalReplica {
  readonly #deps: ReconcileDeps;
  readonly #reconciler: Reconciler;
  #fullDisk: FullDisk;
  /** The `DiskFull` that has ended the last reconciliation. */
  #noRoom: Error | undefined;
  #last: ReconcileResult | undefined;
  #follower: DiskFollower | undefined;
  /**
   * The last follower needed deleted entries or objects, so the next reconciliation must restore a
   * snapshot.
   */
  #snapshotRequired = false;
  /** Of the epoch before `prepareAhead`. If the new one can't be opened, the next one has none. */
  #coveredManifests: ManifestPositions = new Map();
  /** Set it to each term's shipper. The next reconciliation asks it, and then lets it go. */
  shipper: { readonly removedDatabases: RemovedDatabases } | undefined;

  constructor(deps: ReconcileDeps, config: ReconcileConfig) {
    this.#deps = deps;
    this.#reconciler = new Reconciler(deps, config);
    this.#fullDisk = new FullDisk(deps);
  }

  /** What the shipper needs after `prepareAhead`. */
  get lastEpoch(): { manifests: ManifestPositions; removed: RemovedDatabases } {
    return { manifests: this.#coveredManifests, removed: this.#reconciler.removed };
  }

  /** For the shipper, once the disk is prepared for the master. */
  identitiesIn(image: ImageState): Identities {
    return identitiesIn(image, this.#deps.store.written);
  }

  async reconcile(signal: AbortSignal): Promise<Reconciled> {
    this.#last = undefined;
    await this.#follower?.close();
    // Frees its lists of all files.
    this.#follower = undefined;
    if (this.shipper !== undefined) this.#reconciler.removed = this.shipper.removedDatabases;
    this.shipper = undefined;
    if (this.#noRoom !== undefined && (await this.#fullDisk.isTooSmall(signal))) throw this.#noRoom;
    this.#noRoom = undefined;
    try {
      this.#last = await this.#reconciler.run(signal, this.#snapshotRequired);
    } catch (error) {
      if (!hasCode(error, "DiskFull")) throw error;
      await this.#fullDisk.makeRoom(signal);
      this.#noRoom = error;
      throw error;
    }
    // Frees its image.
    this.#fullDisk = new FullDisk(this.#deps);
    if (this.#last.reconciled.state !== "Ahead") this.#reconciler.removed = new Map();
    this.#snapshotRequired = false;
    return this.#last.reconciled;
  }

  /**
   * Before and after a claim behind `end`: `trimmed` if the log was longer once, so that the claim
   * would be in a gap. A store that has lost its newest entries may still have a snapshot of them.
   * Throws like `findPosition`.
   */
  async findEnd(end: Position, signal: AbortSignal, willWrite = true): Promise<PositionFound> {
    const { replica, snapshots } = this.#deps;
    const { reader } = replica;
    const { slot, chain } = end;
    // In parallel, because a failover waits for it.
    const [slots, found, gap] = await Promise.all([
      snapshots.list(signal, slot),
      comparePosition(reader, end, signal),
      reader.findGap(slot + 1, signal, willWrite),
    ]);
    const newest = slots.at(-1) ?? -1;
    const isBehind =
      newest > slot && (await readUnlessDamaged(reader, slot + 1, signal)) === undefined;
    // The snapshot may be newer than the list.
    if (isBehind || gap === "trimmed") {
      this.#snapshotRequired = true;
      return "trimmed";
    }
    if (found !== "lost") return found;
    const snapshot = newest === slot ? await snapshots.read(slot, signal) : undefined;
    if (snapshot?.position.chain === chain) return "in";
    throw historyMismatch(slot, "the log ends before it, or the slot holds another entry");
  }

  /** `image` comes from the last `Following` result, or is empty. */
  makeFollower(image: ImageState): Follower & VerifiedDisk {
    const { replica, store, run } = this.#deps;
    const identities = this.#last?.identities ?? new Map<never, never>();
    const onSnapshotRequired = (): void => {
      this.#snapshotRequired = true;
    };
    this.#follower = new DiskFollower({
      replica,
      store,
      run,
      image,
      identities,
      onSnapshotRequired,
      restoreHelps: async (signal) => (await this.#fullDisk.room(signal)) !== undefined,
    });
    return this.#follower;
  }

  /** A primary has no use for the tables that it has downloaded in advance. Never rejects. */
  async removeDownloads(): Promise<void> {
    await this.#follower?.removeDownloads();
  }

  /**
   * Prepares an `Ahead` or `Adoptable` disk for the master, after this member's claim. What the
   * disk has beyond `image` is shipped first.
   */
  async prepareAhead(
    image: ImageState,
    claim: Position,
    epoch: number,
    signal: AbortSignal,
  ): Promise<ImageState> {
    const { replica, store, run } = this.#deps;
    const disk = new DiskImage(replica, new Map());
    await disk.staging.clear();
    const found = await store.read();
    const before = found.found === "state" ? found.state.claim : undefined;
    const { slot } = image.position;
    this.#coveredManifests = await readCoveredManifests(replica, { claim: before, slot }, signal);
    const claimed = claimedImage(new Image(image), claim, epoch);
    await prepareForOpen({
      replica,
      store,
      run,
      image: claimed,
      claim,
      epoch,
      disk,
      matchesImage: false,
      removed: this.#reconciler.removed,
      before: found.found === "state" ? found.state : undefined,
      signal,
    });
    return claimed;
  }

  /**
   * Before the master starts again in the same epoch. `image` is what the log has, and `isShipped`
   * is true if that is all that the master wrote. Throws `LocalDamaged` (corrupt) and `WalTorn`
   * (transient).
   */
  async checkBeforeRestart(
    image: ImageState,
    isShipped: boolean,
    signal: AbortSignal,
  ): Promise<void> {
    const { replica, store } = this.#deps;
    const found = await store.read();
    const state = found.found === "state" ? found.state : undefined;
    const expectation = {
      isAhead: true,
      shippedThroughMs: isShipped ? Infinity : (state?.shippedThroughMs ?? 0),
      tablesMs: TABLES_BEFORE_OPEN_MS,
      identities: identitiesIn(image, state),
      removed: this.shipper?.removedDatabases,
    };
    replica.damage.throwIfAny(await findDamage(replica, image, expectation, signal));
    const { databases } = await listDataDirectory(replica, image);
    const torn = await findTornWals(replica.fs, databases);
    // The shipper may still read it. The next promotion truncates it before it ships.
    if (torn[0] !== undefined && !isShipped) throw walTorn(torn[0].path);
    await truncateTornWals(replica, torn);
  }
}
