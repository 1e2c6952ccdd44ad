import {
  readCoveredManifests,
  type ManifestPositions,
} from "../disk/database/covered-manifests.ts";
import { findUnbuiltDatabase } from "../disk/database/excluded-databases.ts";
import { hasCode } from "../../base/errors.ts";
import { FullDisk, isTooSmall, wouldRestoreHelp } from "./full-disk.ts";
import { identitiesIn, type Identities } from "../disk/local-state.ts";
import { TABLES_BEFORE_OPEN_MS, findDamage } from "../disk/damage.ts";
import type { Position } from "../../log/format/entry.ts";
import { MutableFileSet } from "../../log/format/mutable-file-set.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import { DiskFileSet } from "../disk/disk-file-set.ts";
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
import { claimedFileSet, prepareForOpen } from "../disk/prepare-for-open.ts";
import { listDataDirectory } from "../disk/local-files.ts";
import { findTornWals, truncateTornWals } from "../disk/torn-wals.ts";
import { walTorn } from "./reconcile-errors.ts";

/**
 * One member's disk: compares it with the log, follows the log, or prepares the disk for the
 * master.
 */
export class LocalReplica {
  readonly #deps: ReconcileDeps;
  readonly #reconciler: Reconciler;
  #fullDisk: FullDisk;
  /** The `DiskFull` error with which the last reconciliation failed, if it did. */
  #diskFullError: Error | undefined;
  #last: ReconcileResult | undefined;
  #follower: DiskFollower | undefined;
  /**
   * The last follower needed deleted entries or objects, so the next reconciliation must restore a
   * snapshot.
   */
  #snapshotRequired = false;
  /**
   * How far the log has the rows of each MANIFEST, as recorded in the epoch before `prepareAhead`.
   * If the new epoch fails to open, the one after it gets no such positions.
   */
  #coveredManifests: ManifestPositions = new Map();

  constructor(deps: ReconcileDeps, config: ReconcileConfig) {
    this.#deps = deps;
    this.#reconciler = new Reconciler(deps, config);
    this.#fullDisk = new FullDisk(deps);
  }

  /** Returns, after `prepareAhead`, how far the log has the rows of each MANIFEST. */
  get coveredManifests(): ManifestPositions {
    return this.#coveredManifests;
  }

  /**
   * Returns the file identities from the last saved local state that are valid for `fileSet`. The
   * shipper asks for them once the disk is prepared for the master.
   */
  identitiesIn(fileSet: FileSet): Identities {
    return identitiesIn(fileSet, this.#deps.store.written);
  }

  /**
   * Closes the current follower, compares the disk with the log, and repairs or restores the disk
   * if needed (see `Reconciler`).
   *
   * After a `DiskFull` it tries to free space, and rethrows. Later calls throw the same error
   * without another restore for as long as the disk is too small.
   */
  async reconcile(signal: AbortSignal): Promise<Reconciled> {
    this.#last = undefined;
    await this.closeFollower();

    if (this.#diskFullError !== undefined) {
      const room = await this.#fullDisk.removeLinksAndMeasure(signal);
      // Another restore would only repeat its downloads and fail again.
      if (room !== undefined && isTooSmall(room)) throw this.#diskFullError;
    }
    this.#diskFullError = undefined;
    try {
      this.#last = await this.#reconciler.run(signal, this.#snapshotRequired);
    } catch (error) {
      if (!hasCode(error, "DiskFull")) throw error;
      await this.#fullDisk.makeRoom(signal);
      this.#diskFullError = error;
      throw error;
    }

    // Free the memory of the cached file set.
    this.#fullDisk = new FullDisk(this.#deps);
    this.#snapshotRequired = false;
    return this.#last.reconciled;
  }

  /**
   * Checks that a claim may follow `end`, which this member takes for the end of the log. Call it
   * before the claim, and afterwards with `willWrite: false`, which costs fewer requests.
   *
   * Returns `in` if so, and `trimmed` if entries were deleted there, so that the claim would land
   * in a gap. If a newer snapshot shows the gap, the next reconciliation restores it. That includes
   * a store that has lost its newest entries but still has a snapshot of them. Throws
   * `HistoryMismatch` if the bucket holds another log.
   */
  async findEnd(end: Position, signal: AbortSignal, willWrite = true): Promise<PositionFound> {
    const { replica, snapshots } = this.#deps;
    const { reader } = replica;
    const { slot, chain } = end;
    // The requests run in parallel, because a failover waits for them.
    const [slots, found, gap] = await Promise.all([
      snapshots.list(signal, slot),
      comparePosition(reader, end, signal),
      reader.findGap(slot + 1, signal, willWrite),
    ]);

    const newest = slots.at(-1) ?? -1;
    const isBehind =
      newest > slot && (await readUnlessDamaged(reader, slot + 1, signal)) === undefined;
    // `findGap` may have seen a snapshot that was stored after the listing.
    if (isBehind || gap === "trimmed") {
      this.#snapshotRequired = true;
      return "trimmed";
    }

    if (found !== "lost") return found;
    const snapshot = newest === slot ? await snapshots.read(slot, signal) : undefined;
    if (snapshot?.position.chain === chain) return "in";
    throw historyMismatch(slot, "the log ends before it, or the slot holds another entry");
  }

  /**
   * Creates the follower that applies the log from `fileSet` on, and keeps it until the next
   * reconciliation closes it. `fileSet` must come from the last `Following` result, or be empty.
   */
  makeFollower(fileSet: FileSet): Follower & VerifiedDisk {
    const { replica, store, run } = this.#deps;
    const identities = this.#last?.identities ?? new Map<never, never>();
    const onSnapshotRequired = (): void => {
      this.#snapshotRequired = true;
    };
    this.#follower = new DiskFollower({
      replica,
      store,
      run,
      fileSet,
      identities,
      onSnapshotRequired,
      removeLinksAndCheckRestore: async (signal) => {
        const room = await this.#fullDisk.removeLinksAndMeasure(signal);
        return room !== undefined && wouldRestoreHelp(room);
      },
    });
    return this.#follower;
  }

  /** Returns why `exclude` keeps this member from taking over, or undefined if it doesn't. */
  findExcludeError(fileSet: FileSet): Promise<Error | undefined> {
    return findUnbuiltDatabase(this.#deps.replica, fileSet);
  }

  /** Stops the downloads of the last follower, closes its files, and frees its memory. */
  async closeFollower(): Promise<void> {
    await this.#follower?.close();
    this.#follower = undefined;
  }

  /**
   * Deletes the tables that the follower downloaded in advance, because a primary has no use for
   * them. Never rejects.
   */
  async removeDownloads(): Promise<void> {
    await this.#follower?.removeDownloads();
  }

  /**
   * Prepares an `Ahead` or `Adoptable` disk for the master after this member's claim. Checks the
   * files, saves the new epoch in the local state, and returns the file set after the claim. What
   * the disk has beyond `fileSet` stays, and is the first thing that the new primary ships.
   */
  async prepareAhead(
    fileSet: FileSet,
    claim: Position,
    epoch: number,
    signal: AbortSignal,
  ): Promise<FileSet> {
    const { replica, store, run } = this.#deps;
    const disk = new DiskFileSet(replica, new Map());
    await disk.staging.clear();

    const found = await store.read();
    const before = found.found === "state" ? found.state.claim : undefined;
    const { slot } = fileSet.position;
    this.#coveredManifests = await readCoveredManifests(replica, { claim: before, slot }, signal);

    const claimed = claimedFileSet(new MutableFileSet(fileSet), claim, epoch);
    await prepareForOpen({
      replica,
      store,
      run,
      fileSet: claimed,
      claim,
      epoch,
      disk,
      matchesFileSet: false,
      before: found.found === "state" ? found.state : undefined,
      signal,
    });
    return claimed;
  }

  /**
   * Checks the disk for damage before the master restarts in the same epoch. In databases with
   * two-phase commit, it also truncates the WALs whose first batch is incomplete or damaged.
   * `fileSet` is what the log has, and `isShipped` is true if that is all that the master wrote.
   * Throws `LocalDamaged` (corrupt), or `WalTorn` (transient) if a WAL needs truncating but writes
   * are not shipped yet.
   */
  async checkBeforeRestart(
    fileSet: FileSet,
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
      identities: identitiesIn(fileSet, state),
    };
    replica.damage.throwIfAny(await findDamage(replica, fileSet, expectation, signal));

    const { databases } = await listDataDirectory(replica, fileSet);
    const torn = await findTornWals(replica.fs, databases);
    // The shipper may still be reading the WAL. The next promotion truncates it before shipping.
    if (torn[0] !== undefined && !isShipped) throw walTorn(torn[0].path);
    await truncateTornWals(replica, torn);
  }
}
