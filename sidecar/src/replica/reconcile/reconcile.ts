import { findDifferentFiles } from "./different-files.ts";
import { isFarBehind } from "./far-behind.ts";
import type { Damage } from "../disk/known-damage.ts";
import { hasCode, isKind, MetaMasterError, messageOf } from "../../base/errors.ts";
import type { ImagePath, Position } from "../../log/format/entry.ts";
import { EMPTY_IMAGE, type ImageState } from "../../log/format/image-state.ts";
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
import { checkExcluded, findData, isCopyOf, type LocalFile } from "../disk/local-files.ts";
import { Quarantine, type Diverged } from "./quarantine.ts";
import type { Beginning, Reconciled } from "./reconciled.ts";
import { imageAt } from "../restore/image-at.ts";
import { restore, type Restored, type RestoreDeps } from "../restore/restore.ts";
import { refuseSecondAdoption } from "./second-adoption.ts";
import { findSequenceGap } from "./sequence-gap.ts";
import { readCoveredManifests } from "../disk/database/covered-manifests.ts";
import { identitiesIn, RUNS_MAX, type FileIdentity, type LocalState } from "../disk/local-state.ts";
import type { RemovedDatabases } from "../disk/database/removed-databases.ts";

export interface ReconcileConfig {
  readonly beginning: Beginning;
  /** See `isFarBehind`. */
  readonly farSlots: number;
}

export interface ReconcileDeps extends RestoreDeps {
  /**
   * Resolves when the bucket has passed its conformance check. Awaited before data is replaced that
   * only this disk may have.
   */
  readonly untilConformant: (signal: AbortSignal) => Promise<void>;
  /** The disk is a primary's, which may claim at once. So that check should begin now. */
  readonly onPrimaryDisk?: () => void;
}

export interface ReconcileResult {
  readonly reconciled: Reconciled;
  /** The files of a `Following` image. */
  readonly identities: ReadonlyMap<ImagePath, FileIdentity>;
}

type Primary = LocalState & { readonly claim: Position };

const END = { kind: "end" } as const;

/**
 * Compares this member's disk with the log and makes them match. docs/reference/data-directory.md
 * lists the cases.
 */
export class Reconciler {
  /** From the last term of this process. */
  removed: RemovedDatabases = new Map();
  readonly #deps: ReconcileDeps;
  readonly #config: ReconcileConfig;
  readonly #quarantine: Quarantine;

  constructor(deps: ReconcileDeps, config: ReconcileConfig) {
    this.#deps = deps;
    this.#config = config;
    this.#quarantine = new Quarantine(deps.replica);
  }

  /**
   * `snapshotRequired`: the bucket no longer holds what a follower needs to continue from the saved
   * position, although the entry at that position may exist (claims are never deleted). Or the disk
   * has no room for that.
   */
  async run(signal: AbortSignal, snapshotRequired = false): Promise<ReconcileResult> {
    try {
      const result = await this.#run(signal, snapshotRequired);
      if ("image" in result.reconciled) checkExcluded(this.#deps.replica, result.reconciled.image);
      if (result.reconciled.state === "Adoptable") this.#refuseDamagedAdoption();
      return result;
    } catch (error) {
      const { bucket, reader } = this.#deps.replica;
      // If the cluster was deleted, report that instead. Late puts can leave any part of a history.
      if (isKind(error, "corrupt") || hasCode(error, "AdoptionRefused"))
        await checkNotDeleted(bucket, reader.cluster, signal);
      throw error;
    }
  }

  async #run(signal: AbortSignal, snapshotRequired: boolean): Promise<ReconcileResult> {
    const { replica, store } = this.#deps;
    await replica.fs.makeDirectory(replica.folders.root);
    const data = await findData(replica);
    const hasData = data.length > 0;
    const found = await store.read();
    if (found.found === "unreadable")
      replica.logger.error({ err: found.error }, messageOf(found.error));
    const state = found.found === "state" ? found.state : undefined;
    if (state !== undefined) this.#checkCluster(state);
    if (state?.role === "primary") this.#deps.onPrimaryDisk?.();
    if (state === undefined && hasData) await this.#deps.untilConformant(signal);
    if (!(await hasEntries(replica.reader, signal)))
      return { reconciled: this.#reconcileEmptyLog(state, data), identities: new Map() };
    if (state === undefined)
      return hasData
        ? await this.#reconcileUnknown(data, signal)
        : await this.#restore("Restored", signal);
    if (state.role === "restoring") return await this.#restore("Restored", signal);
    if (state.role === "primary" && state.claim !== undefined)
      return await this.#reconcilePrimary({ ...state, claim: state.claim }, signal);
    return await this.#reconcileFollower(state, snapshotRequired, signal);
  }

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

  #reconcileEmptyLog(state: LocalState | undefined, data: readonly LocalFile[]): Reconciled {
    const slot = state?.claim?.slot ?? state?.image.position.slot ?? -1;
    if (slot >= 0) throw historyMismatch(slot, "the log is empty");
    if (data.length === 0) return { state: "Empty" };
    if (state?.role === "restoring")
      throw historyMismatch(0, "the log is empty, but this directory was being restored from it");
    if (this.#config.beginning.mayAdopt) return { state: "Adoptable", image: EMPTY_IMAGE };
    throw adoptionRefused(data);
  }

  /** The last run was a follower. */
  async #reconcileFollower(
    state: LocalState,
    snapshotRequired: boolean,
    signal: AbortSignal,
  ): Promise<ReconcileResult> {
    const { replica } = this.#deps;
    const { position } = state.image;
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
        reconciled: { state: "Following", image: state.image, how: "Followed" },
        identities,
      };
    }
    return await this.#restore("Repaired", signal);
  }

  /**
   * The store lost entries that this follower has applied. If a newer epoch has continued the log,
   * its entries usually have the same data, because the primary shipped it again. Anything else
   * goes to quarantine. Without a newer epoch the disk stays as it is.
   */
  async #reconcileLost(state: LocalState, signal: AbortSignal): Promise<ReconcileResult> {
    const { replica, untilConformant } = this.#deps;
    const { slot } = state.image.position;
    const image = await imageAt(this.#deps, END, signal);
    // A void claim may have filled the slot after its deletion.
    const isTrimmed = image.epoch === state.image.epoch && slot <= image.trimmedThrough;
    if (image.epoch <= state.image.epoch && !isTrimmed)
      throw historyMismatch(slot, `the log ends at slot ${image.position.slot}`);
    await this.#checkSameDatabase(image);
    await untilConformant(signal);
    replica.logger.error(
      { slot },
      `the bucket has lost entries up to slot ${slot}, and the log continued without them: comparing the files with the new entries`,
    );
    return await this.#quarantineAndRestore(
      { image, forkedAt: image.position, state, how: "Rewound", trustTables: false },
      signal,
    );
  }

  /** The last run was a primary. The disk is ahead of the log, diverged or damaged. */
  async #reconcilePrimary(state: Primary, signal: AbortSignal): Promise<ReconcileResult> {
    const { replica } = this.#deps;
    const { slot } = state.claim;
    const claim = await findPosition(replica.reader, state.claim, signal);
    const image = await this.#imageAtTakeover(state, signal);
    // Claims are never trimmed. The bucket has lost it, but a newer snapshot still names it.
    if (claim === "trimmed" && !image.claims.includes(slot))
      throw historyMismatch(slot, "its claim is missing");
    replica.layout.check(image.files);
    const fork = await findFork(replica.reader, image.claims, state, signal);
    // The other member has checked the bucket before its claim.
    if (fork !== undefined) return await this.#reconcileDiverged(state, fork, image, signal);
    // If the bucket has no files yet or has lost entries, even a copy may be the only one.
    const hasBucketAll = image.files.size > 0 && state.image.position.slot <= image.position.slot;
    if (hasBucketAll && (await this.#deps.store.isCopy(state, this.#deps.run)))
      return await this.#reconcileCopy(state, image, signal);
    const found = await this.#findDamage(state, image, signal);
    const [first] = found;
    if (first === undefined && replica.damage.error === undefined) {
      const mayBeClone = await this.#deps.store.mayBeClone(state, this.#deps.run);
      await this.#recordRun(state);
      return { reconciled: { state: "Ahead", image, mayBeClone }, identities: new Map() };
    }

    if (first !== undefined) replica.damage.report(first, ...found.slice(1));
    if (image.files.size === 0 && this.#config.beginning.mayPredate) this.#refuseDamagedAdoption();
    await this.#deps.untilConformant(signal);
    const { position } = image;
    return await this.#quarantineAndRestore(
      { image, forkedAt: position, state, how: "Repaired", trustTables: false, isOwn: true },
      signal,
    );
  }

  /** The original may still lead, or may have written more. So the epoch is not this disk's own. */
  async #reconcileCopy(
    state: Primary,
    image: ImageState,
    signal: AbortSignal,
  ): Promise<ReconcileResult> {
    this.#deps.replica.logger.warn(
      { member: state.member, epoch: state.epoch },
      `This data directory is a copy of that of the primary ${state.member}, so it follows the log. If it is no copy, give the member a name that survives a reboot`,
    );
    await this.#deps.untilConformant(signal);
    return await this.#quarantineAndRestore(
      { image, forkedAt: image.position, state, how: "Rewound", trustTables: false },
      signal,
    );
  }

  /** The bucket has no files yet, so it can't repair the disk. A person must decide. */
  #refuseDamagedAdoption(): void {
    const { damage } = this.#deps.replica;
    const { error } = damage;
    if (error === undefined) return;
    damage.clear(false);
    throw adoptionDamaged(error.message);
  }

  async #reconcileDiverged(
    state: Primary,
    fork: Fork,
    newer: ImageState,
    signal: AbortSignal,
  ): Promise<ReconcileResult> {
    const { logger } = this.#deps.replica;
    const { by, at: forkedAt } = fork;
    // Normal after a switchover. Data that only this disk has causes a warning of its own.
    logger.info(
      { epoch: state.epoch, by, slot: forkedAt.slot },
      `member ${by} took over after epoch ${state.epoch} of this disk`,
    );
    // A claim changes no file.
    const isAtClaim = newer.position.slot === forkedAt.slot + 1;
    const shared = isAtClaim ? newer : await this.#imageAt(forkedAt.slot, state, signal);
    // The log has none of the adopted files, so the disk is compared with the other member's.
    if (shared?.files.size === 0 && this.#config.beginning.mayPredate) {
      const end = await imageAt(this.#deps, END, signal);
      if (end.files.size === 0)
        throw notInHistory(
          this.#deps.replica,
          `member ${by} took over before any of their files were in the bucket`,
        );
      await this.#checkSameDatabase(end);
      return await this.#quarantineAndRestore(
        { image: end, forkedAt, state, how: "Rewound", trustTables: false },
        signal,
      );
    }
    const isOwn = shared !== undefined;
    return await this.#quarantineAndRestore(
      { image: shared ?? newer, forkedAt, state, how: "Rewound", trustTables: isOwn, isOwn },
      signal,
    );
  }

  /** Undefined if the log no longer goes back that far. */
  async #imageAt(
    slot: number,
    state: Primary,
    signal: AbortSignal,
  ): Promise<ImageState | undefined> {
    try {
      return await imageAt(this.#deps, { kind: "slot", slot }, signal, { saved: state.image });
    } catch (error) {
      if (!isOutOfReach(error)) throw error;
      return undefined;
    }
  }

  /** An image after the first claim of another member, or else the one at the end of the log. */
  async #imageAtTakeover(state: Primary, signal: AbortSignal): Promise<ImageState> {
    const { reader } = this.#deps.replica;
    const target = { kind: "takeover", slot: state.claim.slot, runs: state.runs } as const;
    return await imageAt(this.#deps, target, signal, {
      saved: state.image,
      isEnough: async ({ claims }) => (await findFork(reader, claims, state, signal)) !== undefined,
    });
  }

  /**
   * After a reboot, data that was only in the page cache may be lost. A change of an extra file may
   * then be a lost write, and shipping it would delete acknowledged data on all members.
   */
  async #findDamage(state: Primary, image: ImageState, signal: AbortSignal): Promise<Damage[]> {
    const { replica, run } = this.#deps;
    const hasRebooted = state.bootId !== run.bootId;
    const expectation = {
      isAhead: true,
      shippedThroughMs: hasRebooted ? Infinity : (state.shippedThroughMs ?? 0),
      tablesMs: 0,
      identities: identitiesIn(image, hasRebooted ? undefined : state),
      removed: this.removed,
    };
    const found = await findDamage(replica, image, expectation, signal);
    if (found.length > 0 || !hasRebooted) return found;
    const gap = await findSequenceGap(replica, image);
    return gap === undefined ? [] : [gap];
  }

  /**
   * Remembers this run, so that its claims count as this member's own even if it never starts the
   * master.
   */
  async #recordRun(state: Primary): Promise<void> {
    const { store, run } = this.#deps;
    if (state.runs.includes(run.nonce)) return;
    await store.write({ ...state, runs: [run.nonce, ...state.runs].slice(0, RUNS_MAX) });
  }

  /** The disk has databases, but no readable state. */
  async #reconcileUnknown(
    data: readonly LocalFile[],
    signal: AbortSignal,
  ): Promise<ReconcileResult> {
    const { replica } = this.#deps;
    const image = await imageAt(this.#deps, END, signal);
    if (image.files.size === 0) return await this.#reconcileUnshipped(image, signal);
    // The repair would move all files away, and the path may be that of another directory.
    if (!isCopyOf(replica.layout, data, image)) throw foreignFiles(data);
    await this.#checkSameDatabase(image);
    const { mayAdopt, mayBeEmpty } = this.#config.beginning;
    if (mayAdopt && !mayBeEmpty) await refuseSecondAdoption(this.#deps, image, signal);
    replica.logger.warn(
      { slot: image.position.slot },
      "the databases on this disk have no state, comparing them with the bucket and repairing them",
    );
    return await this.#quarantineAndRestore(
      { image, forkedAt: image.position, state: undefined, how: "Repaired", trustTables: false },
      signal,
    );
  }

  /**
   * The bucket has no files to compare the databases with. Only the member that started to adopt
   * them may continue.
   */
  async #reconcileUnshipped(image: ImageState, signal: AbortSignal): Promise<ReconcileResult> {
    const { replica, run } = this.#deps;
    const by = await membersThatClaimed(replica.reader, image.claims, signal);
    if (this.#config.beginning.mayAdopt && by.every((member) => member === run.member)) {
      replica.logger.warn(
        { slot: image.position.slot, claims: by.length },
        "this member started the log, which has no files yet: adopting the databases on this disk",
      );
      return { reconciled: { state: "Adoptable", image }, identities: new Map() };
    }
    throw notInHistory(replica, `the log, started by ${by.join(", ")}, has no files yet`);
  }

  /**
   * Throws `ForeignDatabase` (invalid) if the disk's databases never belonged to this cluster. They
   * must not be moved. One known database is enough: the master may have created the others again.
   */
  async #checkSameDatabase(image: ImageState): Promise<void> {
    const { fs, layout } = this.#deps.replica;
    let foreign: MetaMasterError | undefined;
    for (const { name, path } of layout.databasesOf(image.files)) {
      const known = image.files.get(`${name}/IDENTITY`);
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

  async #quarantineAndRestore(
    input: {
      readonly image: ImageState;
      readonly forkedAt: Position;
      readonly state: LocalState | undefined;
      readonly how: "Rewound" | "Repaired";
      readonly trustTables: boolean;
      /** The image was made from this disk's files. */
      readonly isOwn?: boolean;
    },
    signal: AbortSignal,
  ): Promise<ReconcileResult> {
    const { image, forkedAt, state, how, trustTables, isOwn = false } = input;
    const claim = isOwn && trustTables ? state?.claim : undefined;
    const { slot } = forkedAt;
    const diverged: Diverged = {
      image,
      forkedAt,
      epoch: state?.epoch ?? image.epoch,
      run: state?.runs.at(-1) ?? "unknown",
      different: await findDifferentFiles(this.#deps, image, isOwn, signal),
      trustTables,
      coveredManifests: await readCoveredManifests(this.#deps.replica, { claim, slot }, signal),
    };
    const quarantine = await this.#quarantine.keep(diverged, signal);
    const result = await this.#restore(how, signal);
    if (quarantine === undefined || result.reconciled.state !== "Following") return result;
    return { ...result, reconciled: { ...result.reconciled, quarantine } };
  }

  async #restore(
    how: "Restored" | "Rewound" | "Repaired",
    signal: AbortSignal,
  ): Promise<ReconcileResult> {
    const restored = await this.#restoreToEnd(signal);
    const { image, identities, fetchedBytes, reusedBytes, logBytes } = restored;
    this.#deps.replica.logger.info(
      { how, slot: image.position.slot, fetchedBytes, reusedBytes, logBytes },
      `restored to slot ${image.position.slot}`,
    );
    return { reconciled: { state: "Following", image, how }, identities };
  }

  /**
   * Repeats the restore while newer snapshots appear. A long restore may lose the objects of an old
   * one to garbage collection.
   */
  async #restoreToEnd(signal: AbortSignal): Promise<Restored> {
    const { replica, snapshots } = this.#deps;
    const newest = async (): Promise<number> => (await snapshots.list(signal)).at(-1) ?? -1;
    for (let attempt = 1; ; attempt++) {
      const before = await newest();
      try {
        const restored = await restore(this.#deps, END, signal);
        if (restored.image.position.slot >= before) return restored;
        throw entriesLost(restored.image.position.slot, before);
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

function textOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("latin1").trim().slice(0, 80);
}
