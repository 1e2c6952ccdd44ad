import { findDifferentFiles } from "./different-files.ts";
import { isFarBehind } from "./far-behind.ts";
import type { Damage } from "../disk/known-damage.ts";
import { hasCode, isKind, MetaMasterError, messageOf } from "../../base/errors.ts";
import type { ReplicatedPath, Position } from "../../log/format/entry.ts";
import { EMPTY_FILE_SET, type FileSet } from "../../log/format/file-set.ts";
import { checkNotDeleted } from "../../log/cluster-identity.ts";
import { findDamage } from "../disk/damage.ts";
import {
  adoptionDamaged,
  adoptionRefused,
  foreignFiles,
  entriesLost,
  notInHistory,
  isOutOfReach,
} from "./reconcile-errors.ts";
import { rollBack } from "./roll-back.ts";
import {
  comparePosition,
  membersThatClaimed,
  findFork,
  findPosition,
  hasEntries,
  historyMismatch,
  type Fork,
} from "../../log/log-positions.ts";
import { checkExcluded, listDataFiles, isCopyOf, type LocalFile } from "../disk/local-files.ts";
import { Quarantine, type Diverged } from "./quarantine.ts";
import type { Beginning, Reconciled } from "./reconciled.ts";
import { fileSetAt } from "../restore/file-set-at.ts";
import { restore, type Restored, type RestoreDeps } from "../restore/restore.ts";
import { findSequenceGap } from "./sequence-gap.ts";
import { readCoveredManifests } from "../disk/database/covered-manifests.ts";
import { quarantineExcluded, relocateDatabases } from "../disk/database/excluded-databases.ts";
import { identitiesIn, RUNS_MAX, type FileIdentity, type LocalState } from "../disk/local-state.ts";

export interface ReconcileConfig {
  readonly beginning: Beginning;
  /** How many entries a restore must skip to be preferred to following. See `isFarBehind`. */
  readonly farSlots: number;
}

export interface ReconcileDeps extends RestoreDeps {
  /**
   * Resolves when the bucket has passed its conformance check. Awaited before data is replaced that
   * only this disk may have.
   */
  readonly untilConformant: (signal: AbortSignal) => Promise<void>;
  /**
   * Called if a primary has last used the disk. Such a member may claim at once, so the bucket's
   * conformance check should begin now.
   */
  readonly onPrimaryDisk?: () => void;
}

export interface ReconcileResult {
  readonly reconciled: Reconciled;
  /** The identities of the files on the disk. Empty unless the result is `Following`. */
  readonly identities: ReadonlyMap<ReplicatedPath, FileIdentity>;
}

/** The local state that a primary has saved. */
type SavedPrimaryState = LocalState & { readonly claim: Position };

const END = { kind: "end" } as const;

/**
 * Compares this member's disk with the log and makes them match, after a restart or when the member
 * can't continue in its role. The local state on the disk says what the member did last:
 *
 * - A follower's disk is rolled back to its saved file set. If that is not possible, the disk is
 *   restored.
 * - A primary's disk may have writes that the log lacks. It keeps them if it is intact and no other
 *   member has claimed since. Otherwise they go to quarantine, and the disk is restored.
 * - Files without a local state are adopted, repaired or refused.
 *
 * docs/protocol.md#a-member-starts lists all cases.
 */
export class Reconciler {
  readonly #deps: ReconcileDeps;
  readonly #config: ReconcileConfig;
  readonly #quarantine: Quarantine;

  constructor(deps: ReconcileDeps, config: ReconcileConfig) {
    this.#deps = deps;
    this.#config = config;
    this.#quarantine = new Quarantine(deps.replica);
  }

  /**
   * Reconciles the disk with the log, and returns the state that it is in afterwards. This may
   * quarantine, delete and download files. Throws if the disk can't be used for this cluster.
   *
   * `snapshotRequired` forces a follower to restore. Set it if the disk has no space to follow the
   * log, or if the bucket no longer holds what follows the saved position. The entry at that
   * position doesn't prove otherwise, because claims are never deleted.
   */
  async run(signal: AbortSignal, snapshotRequired = false): Promise<ReconcileResult> {
    try {
      const result = await this.#run(signal, snapshotRequired);
      if ("fileSet" in result.reconciled) {
        checkExcluded(this.#deps.replica, result.reconciled.fileSet);
      }
      if (result.reconciled.state === "Adoptable") this.#refuseDamagedAdoption();
      return result;
    } catch (error) {
      const { bucket, reader } = this.#deps.replica;
      // If the cluster was deleted, report that instead. Late PUT requests can leave any part of
      // its log behind.
      if (isKind(error, "corrupt") || hasCode(error, "AdoptionRefused")) {
        await checkNotDeleted(bucket, reader.cluster, signal);
      }
      throw error;
    }
  }

  /**
   * Makes the disk match the log, depending on its local state: rolls a follower's disk back, keeps
   * or quarantines a primary's unshipped writes, repairs or refuses files without a state, and
   * restores an empty or half-restored disk. If the log is empty, it only reports whether the disk
   * is `Empty` or `Adoptable`.
   */
  async #run(signal: AbortSignal, snapshotRequired: boolean): Promise<ReconcileResult> {
    const { replica, store } = this.#deps;
    await replica.fs.makeDirectory(replica.folders.root);
    const data = await listDataFiles(replica);
    const hasData = data.length > 0;
    const found = await store.read();
    if (found.found === "unreadable") {
      replica.logger.error({ err: found.error }, messageOf(found.error));
    }

    const state = found.found === "state" ? found.state : undefined;
    if (state !== undefined) this.#checkCluster(state);
    if (state?.role === "primary") this.#deps.onPrimaryDisk?.();
    if (state === undefined && hasData) await this.#deps.untilConformant(signal);

    if (!(await hasEntries(replica.reader, signal))) {
      return { reconciled: this.#reconcileEmptyLog(state, data), identities: new Map() };
    }
    if (state === undefined) {
      return hasData
        ? await this.#reconcileUnknown(data, signal)
        : await this.#restore("Restored", signal);
    }
    if (state.role === "primary" && state.claim !== undefined) {
      return await this.#reconcilePrimary({ ...state, claim: state.claim }, signal);
    }
    await relocateDatabases(replica, state.fileSet, false);
    if (state.role === "restoring") return await this.#restore("Restored", signal);
    return await this.#reconcileFollower(state, snapshotRequired, signal);
  }

  /** Throws `ForeignCluster` if the local state belongs to another cluster than the bucket. */
  #checkCluster(state: LocalState): void {
    const { uid } = this.#deps.replica.reader.cluster;
    const { folders } = this.#deps.replica;
    if (state.cluster !== uid) {
      throw new MetaMasterError(
        "ForeignCluster",
        `${folders.root} belongs to the cluster ${state.cluster}, but the bucket belongs to ${uid}.`,
        { details: { path: folders.root, local: state.cluster, bucket: uid } },
      );
    }
  }

  /**
   * Decides whether the disk is `Empty` or `Adoptable` when the log has no entries. Changes
   * nothing. Throws `HistoryMismatch` if the disk comes from a log that is gone, and
   * `AdoptionRefused` if it has files that this member may not adopt.
   */
  #reconcileEmptyLog(state: LocalState | undefined, data: readonly LocalFile[]): Reconciled {
    const slot = state?.claim?.slot ?? state?.fileSet.position.slot ?? -1;
    if (slot >= 0) throw historyMismatch(slot, "the log is empty");
    if (data.length === 0) return { state: "Empty" };
    if (state?.role === "restoring") {
      throw historyMismatch(0, "the log is empty, but this directory was being restored from it");
    }
    if (this.#config.beginning.mayAdopt) return { state: "Adoptable", fileSet: EMPTY_FILE_SET };
    throw adoptionRefused(data);
  }

  /**
   * Reconciles a disk that a follower has last used, by rolling it back to its saved state.
   * Restores it instead if it is damaged or far behind, or if the log can't be followed from there.
   * If the bucket has lost the saved position, `#reconcileLost` decides.
   */
  async #reconcileFollower(
    state: LocalState,
    snapshotRequired: boolean,
    signal: AbortSignal,
  ): Promise<ReconcileResult> {
    const { replica } = this.#deps;
    const { position } = state.fileSet;
    const found = await comparePosition(replica.reader, position, signal);
    if (found === "lost") return await this.#reconcileLost(state, signal);
    if (found === "trimmed" || snapshotRequired) {
      replica.logger.info(
        { slot: position.slot },
        `can't follow the log from slot ${position.slot}, restoring the newest snapshot`,
      );
      return await this.#restore("Restored", signal);
    }

    const { slot } = position;
    if (
      await isFarBehind(replica.reader, this.#deps.snapshots, { ...this.#config, slot }, signal)
    ) {
      replica.logger.info({ slot }, `slot ${slot} is far behind, restoring the newest snapshot`);
      return await this.#restore("Restored", signal);
    }

    const isDamaged = replica.damage.error !== undefined;
    const identities = isDamaged ? undefined : await rollBack(this.#deps, state, signal);
    if (identities !== undefined) {
      return {
        reconciled: { state: "Following", fileSet: state.fileSet, how: "Followed" },
        identities,
      };
    }
    return await this.#restore("Repaired", signal);
  }

  /**
   * Reconciles a follower that has applied entries which the bucket has lost. If a newer epoch has
   * continued the log, it quarantines what the log lacks and restores the disk. That is usually
   * nothing, because the primary shipped the data again. Without a newer epoch it throws
   * `HistoryMismatch` and leaves the disk as it is, unless the slot was only trimmed.
   */
  async #reconcileLost(state: LocalState, signal: AbortSignal): Promise<ReconcileResult> {
    const { replica, untilConformant } = this.#deps;
    const { slot } = state.fileSet.position;
    const fileSet = await fileSetAt(this.#deps, END, signal);
    // A trimmed slot looks lost if a late, invalid claim has filled it after its deletion.
    const isTrimmed = fileSet.epoch === state.fileSet.epoch && slot <= fileSet.trimmedThrough;
    if (fileSet.epoch <= state.fileSet.epoch && !isTrimmed) {
      throw historyMismatch(slot, `the log ends at slot ${fileSet.position.slot}`);
    }

    await this.#checkSameDatabase(fileSet);
    await untilConformant(signal);
    replica.logger.error(
      { slot },
      `the bucket has lost entries up to slot ${slot}, and the log continued without them: comparing the files with the new entries`,
    );
    return await this.#quarantineAndRestore(
      { fileSet, forkedAt: fileSet.position, state, how: "Rewound", trustTables: false },
      signal,
    );
  }

  /**
   * Reconciles a disk that a primary has last used. Returns `Ahead` and keeps the files, unless
   * another member has claimed since, or the disk is damaged or a copy. In those cases it
   * quarantines what the log lacks and restores the disk.
   *
   * A copy is treated like the original while the log has no files, or ends before the saved file
   * set. With `Ahead`, this process's nonce is saved in the local state. Throws `HistoryMismatch`
   * if the bucket has lost the claim, and `AdoptionDamaged` if adopted databases are damaged before
   * the log has any files.
   */
  async #reconcilePrimary(state: SavedPrimaryState, signal: AbortSignal): Promise<ReconcileResult> {
    const { replica } = this.#deps;
    const { slot } = state.claim;
    const claim = await findPosition(replica.reader, state.claim, signal);
    const fileSet = await this.#fileSetAtTakeover(state, signal);
    // Claims are never trimmed, so the bucket has lost this one. That is acceptable only if a newer
    // snapshot still lists it.
    if (claim === "trimmed" && !fileSet.claims.includes(slot)) {
      throw historyMismatch(slot, "its claim is missing");
    }
    replica.layout.check(fileSet.files);

    const fork = await findFork(replica.reader, fileSet.claims, state, signal);
    // This needs no `untilConformant`, because the other member checked the bucket before its
    // claim.
    if (fork !== undefined) return await this.#reconcileDiverged(state, fork, fileSet, signal);
    // Otherwise the check for damage would miss the excluded files, and restore the disk.
    const lost = replica.layout.findLostDatabase(fileSet.files);
    if (lost !== undefined) throw lost;
    await relocateDatabases(replica, fileSet, true);

    // If the bucket has no files yet or has lost entries, even a copy may be the only one.
    const hasBucketAll =
      fileSet.files.size > 0 && state.fileSet.position.slot <= fileSet.position.slot;
    if (hasBucketAll && (await this.#deps.store.isCopy(state, this.#deps.run))) {
      return await this.#reconcileCopy(state, fileSet, signal);
    }

    const found = await this.#findDamage(state, fileSet, signal);
    const [first] = found;
    if (first === undefined && replica.damage.error === undefined) {
      const mayBeClone = await this.#deps.store.mayBeClone(state, this.#deps.run);
      await this.#recordRun(state);
      return { reconciled: { state: "Ahead", fileSet, mayBeClone }, identities: new Map() };
    }

    if (first !== undefined) replica.damage.report(first, ...found.slice(1));
    if (fileSet.files.size === 0 && this.#config.beginning.mayPredate) {
      this.#refuseDamagedAdoption();
    }
    await this.#deps.untilConformant(signal);
    const { position } = fileSet;
    return await this.#quarantineAndRestore(
      { fileSet, forkedAt: position, state, how: "Repaired", trustTables: false, isOwn: true },
      signal,
    );
  }

  /**
   * Turns a copy of a primary's data directory into a follower's: quarantines what the log lacks,
   * and restores the disk. The copy must not continue as primary, because the original may still be
   * primary or may have written more.
   */
  async #reconcileCopy(
    state: SavedPrimaryState,
    fileSet: FileSet,
    signal: AbortSignal,
  ): Promise<ReconcileResult> {
    this.#deps.replica.logger.warn(
      { member: state.member, epoch: state.epoch },
      `This data directory was copied from the primary ${state.member}, so this member follows the log as a standby. If it is not a copy, give the member a name that survives a reboot`,
    );
    await this.#deps.untilConformant(signal);
    return await this.#quarantineAndRestore(
      { fileSet, forkedAt: fileSet.position, state, how: "Rewound", trustTables: false },
      signal,
    );
  }

  /**
   * Throws `AdoptionDamaged` if the disk has known damage, and clears that record. The bucket has
   * no files yet with which to repair the disk, so a person must decide.
   */
  #refuseDamagedAdoption(): void {
    const { damage } = this.#deps.replica;
    const { error } = damage;
    if (error === undefined) return;
    damage.clear(false);
    throw adoptionDamaged(error.message);
  }

  /**
   * Reconciles a former primary's disk after another member took over at `fork`: quarantines the
   * writes that never reached the log, and restores the disk. `newer` is a file set after the other
   * member's claim.
   *
   * If the disk may hold adopted databases that never reached the log, it throws instead while the
   * log has no files (`NotInHistory`), or has other databases (`ForeignDatabase`).
   */
  async #reconcileDiverged(
    state: SavedPrimaryState,
    fork: Fork,
    newer: FileSet,
    signal: AbortSignal,
  ): Promise<ReconcileResult> {
    const { logger } = this.#deps.replica;
    const { by, at: forkedAt } = fork;
    // This is normal after a switchover. Data that only this disk has causes a warning of its own.
    logger.info(
      { epoch: state.epoch, by, slot: forkedAt.slot },
      `member ${by} took over after epoch ${state.epoch} of this disk`,
    );

    // A claim changes no file, so the file set at the claim has the same files as that at the fork.
    const isAtClaim = newer.position.slot === forkedAt.slot + 1;
    const shared = isAtClaim ? newer : await this.#fileSetAt(forkedAt.slot, state, signal);
    await relocateDatabases(this.#deps.replica, shared ?? state.fileSet, true);
    // The log has none of the adopted files, so the disk is compared with the other member's.
    if (shared?.files.size === 0 && this.#config.beginning.mayPredate) {
      const end = await fileSetAt(this.#deps, END, signal);
      if (end.files.size === 0) {
        throw notInHistory(
          this.#deps.replica,
          `member ${by} took over before any of their files were in the bucket`,
        );
      }
      await this.#checkSameDatabase(end);
      return await this.#quarantineAndRestore(
        { fileSet: end, forkedAt, state, how: "Rewound", trustTables: false },
        signal,
      );
    }

    const isOwn = shared !== undefined;
    return await this.#quarantineAndRestore(
      { fileSet: shared ?? newer, forkedAt, state, how: "Rewound", trustTables: isOwn, isOwn },
      signal,
    );
  }

  /**
   * Computes the file set at a slot. Returns undefined if the log no longer goes back that far, or
   * if an object can't be read.
   */
  async #fileSetAt(
    slot: number,
    state: SavedPrimaryState,
    signal: AbortSignal,
  ): Promise<FileSet | undefined> {
    try {
      return await fileSetAt(this.#deps, { kind: "slot", slot }, signal, { saved: state.fileSet });
    } catch (error) {
      if (!isOutOfReach(error)) throw error;
      return undefined;
    }
  }

  /**
   * Computes a file set at or after the claim with which another member took over from this disk.
   * Without such a claim, returns the file set at the end of the log.
   */
  async #fileSetAtTakeover(state: SavedPrimaryState, signal: AbortSignal): Promise<FileSet> {
    const { reader } = this.#deps.replica;
    const target = { kind: "takeover", slot: state.claim.slot, runs: state.runs } as const;
    return await fileSetAt(this.#deps, target, signal, {
      saved: state.fileSet,
      isEnough: async ({ claims }) => (await findFork(reader, claims, state, signal)) !== undefined,
    });
  }

  /**
   * Returns the damaged files on a former primary's disk.
   *
   * The check is stricter after a reboot, which may have lost data that was only in the page cache.
   * It then also looks for gaps between WALs. And a changed extra file may be a lost write, so that
   * shipping it would delete acknowledged data on all members.
   */
  async #findDamage(
    state: SavedPrimaryState,
    fileSet: FileSet,
    signal: AbortSignal,
  ): Promise<Damage[]> {
    const { replica, run } = this.#deps;
    const hasRebooted = state.bootId !== run.bootId;
    const expectation = {
      isAhead: true,
      shippedThroughMs: hasRebooted ? Infinity : (state.shippedThroughMs ?? 0),
      tablesMs: 0,
      identities: identitiesIn(fileSet, hasRebooted ? undefined : state),
    };
    const found = await findDamage(replica, fileSet, expectation, signal);
    if (found.length > 0 || !hasRebooted) return found;
    const gap = await findSequenceGap(replica, fileSet);
    return gap === undefined ? [] : [gap];
  }

  /**
   * Adds this process's nonce to the local state on the disk, so that its claims count as this
   * member's own even if it never starts the master.
   */
  async #recordRun(state: SavedPrimaryState): Promise<void> {
    const { store, run } = this.#deps;
    if (state.runs.includes(run.nonce)) return;
    await store.write({ ...state, runs: [run.nonce, ...state.runs].slice(0, RUNS_MAX) });
  }

  /**
   * Reconciles a disk that has files but no readable local state. If they are this cluster's
   * databases, it quarantines what the log lacks and restores the disk. It throws if they are not.
   * If the log has no files yet, `#reconcileUnshipped` decides.
   */
  async #reconcileUnknown(
    data: readonly LocalFile[],
    signal: AbortSignal,
  ): Promise<ReconcileResult> {
    const { replica } = this.#deps;
    const fileSet = await fileSetAt(this.#deps, END, signal);
    if (fileSet.files.size === 0) return await this.#reconcileUnshipped(fileSet, signal);

    // Refuse unrelated files. A repair would move them all away, and the configured path may be
    // wrong.
    if (!isCopyOf(replica.layout, data, fileSet)) throw foreignFiles(data);
    await this.#checkSameDatabase(fileSet);
    await quarantineExcluded(replica, fileSet);

    replica.logger.warn(
      { slot: fileSet.position.slot },
      "the databases on this disk have no state, comparing them with the bucket and repairing them",
    );
    return await this.#quarantineAndRestore(
      {
        fileSet,
        forkedAt: fileSet.position,
        state: undefined,
        how: "Repaired",
        trustTables: false,
      },
      signal,
    );
  }

  /**
   * Decides about databases without a local state, when the log has entries but no files to compare
   * them with. Returns `Adoptable` if this member may adopt and wrote all claims, so that it
   * continues its own adoption. Otherwise throws `NotInHistory`.
   */
  async #reconcileUnshipped(fileSet: FileSet, signal: AbortSignal): Promise<ReconcileResult> {
    const { replica, run } = this.#deps;
    const by = await membersThatClaimed(replica.reader, fileSet.claims, signal);
    if (this.#config.beginning.mayAdopt && by.every((member) => member === run.member)) {
      replica.logger.warn(
        { slot: fileSet.position.slot, claims: by.length },
        "this member started the log, which has no files yet: adopting the databases on this disk",
      );
      return { reconciled: { state: "Adoptable", fileSet }, identities: new Map() };
    }
    throw notInHistory(replica, `the log, started by ${by.join(", ")}, has no files yet`);
  }

  /**
   * Throws `ForeignDatabase` (invalid) if the IDENTITY files show that the disk's databases never
   * belonged to this cluster, because a repair must not move those. One matching database is
   * enough, since the master may have recreated the others.
   */
  async #checkSameDatabase(fileSet: FileSet): Promise<void> {
    const { fs, layout } = this.#deps.replica;
    let foreign: MetaMasterError | undefined;
    for (const { name, path } of layout.databasesOf(fileSet.files)) {
      const known = fileSet.files.get(`${name}/IDENTITY`);
      const stat = await fs.stat(`${path}/IDENTITY`);
      if (known?.kind !== "small" || stat?.kind !== "file" || stat.size === 0) continue;
      const here = await fs.readFile(`${path}/IDENTITY`, 4096);
      if (Buffer.compare(here, known.bytes) === 0) return;
      foreign ??= new MetaMasterError(
        "ForeignDatabase",
        `The database in ${path} is not the one that the bucket has for this directory.`,
        { details: { path, here: textOf(here), bucket: textOf(known.bytes) } },
      );
    }
    if (foreign !== undefined) throw foreign;
  }

  /**
   * Quarantines what the disk has beyond `input.fileSet`, and then restores the disk to the end of
   * the log. The result includes the report of the quarantine, if one was needed.
   */
  async #quarantineAndRestore(
    input: {
      readonly fileSet: FileSet;
      readonly forkedAt: Position;
      readonly state: LocalState | undefined;
      readonly how: "Rewound" | "Repaired";
      readonly trustTables: boolean;
      /** The file set was made from this disk's files. */
      readonly isOwn?: boolean;
    },
    signal: AbortSignal,
  ): Promise<ReconcileResult> {
    const { fileSet, forkedAt, state, how, trustTables, isOwn = false } = input;
    const claim = isOwn && trustTables ? state?.claim : undefined;
    const { slot } = forkedAt;
    const diverged: Diverged = {
      fileSet,
      forkedAt,
      epoch: state?.epoch ?? fileSet.epoch,
      run: state?.runs.at(-1) ?? "unknown",
      different: await findDifferentFiles(this.#deps, fileSet, isOwn, signal),
      trustTables,
      coveredManifests: await readCoveredManifests(this.#deps.replica, { claim, slot }, signal),
    };
    const quarantine = await this.#quarantine.keep(diverged, signal);

    const result = await this.#restore(how, signal);
    if (quarantine === undefined || result.reconciled.state !== "Following") return result;
    return { ...result, reconciled: { ...result.reconciled, quarantine } };
  }

  /**
   * Restores the disk to the end of the log, logs that, and returns a `Following` result. `how`
   * only labels the result.
   */
  async #restore(
    how: "Restored" | "Rewound" | "Repaired",
    signal: AbortSignal,
  ): Promise<ReconcileResult> {
    const restored = await this.#restoreToEnd(signal);
    const { fileSet, identities, fetchedBytes, reusedBytes, logBytes } = restored;
    this.#deps.replica.logger.info(
      { how, slot: fileSet.position.slot, fetchedBytes, reusedBytes, logBytes },
      `restored to slot ${fileSet.position.slot}`,
    );
    return { reconciled: { state: "Following", fileSet, how }, identities };
  }

  /**
   * Restores the disk to the end of the log. If entries or objects are missing or unreadable, it
   * tries once more, and then for as long as newer snapshots appear. Garbage collection may delete
   * the objects of an old snapshot during a long restore.
   */
  async #restoreToEnd(signal: AbortSignal): Promise<Restored> {
    const { replica, snapshots } = this.#deps;
    const newest = async (): Promise<number> => (await snapshots.list(signal)).at(-1) ?? -1;
    for (let attempt = 1; ; attempt++) {
      const before = await newest();
      try {
        const restored = await restore(this.#deps, END, signal);
        if (restored.fileSet.position.slot >= before) return restored;
        throw entriesLost(restored.fileSet.position.slot, before);
      } catch (error) {
        if (!isOutOfReach(error)) throw error;
        if (attempt > 1 && (await newest()) <= before) throw error;
        replica.logger.warn(
          { err: error, attempt },
          `restoring again from the newest snapshot: ${messageOf(error)}`,
        );
      }
    }
  }
}

/** Returns the content of an IDENTITY file as text of at most 80 characters, for an error. */
function textOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("latin1").trim().slice(0, 80);
}
