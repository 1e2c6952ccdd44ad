import { basename } from "node:path";
import { assert, failedAssertionIn, rethrowFailedAssertion } from "../../base/assert.ts";
import { findFileFault } from "../disk/file-fault.ts";
import { isUnreadableObject } from "../disk/unreadable-object.ts";
import { MetaMasterError, hasCode, isKind, messageOf } from "../../base/errors.ts";
import { MIB, type ReplicatedPath, type Position, type ReadEntry } from "../../log/format/entry.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import { DiskFileSet } from "../disk/disk-file-set.ts";
import { EntryStream } from "../../log/entry-stream.ts";
import { FileSetBuilder, type EffectiveEntry } from "../disk/file-set-builder.ts";
import type { Downloads, Follower } from "./follower.ts";
import { Prefetcher } from "./prefetcher.ts";
import { claimedFileSet, prepareForOpen } from "../disk/prepare-for-open.ts";
import { Mutex } from "../../base/concurrency/mutex.ts";
import type { FileIdentity, StateStore } from "../disk/local-state.ts";
import type { ReplicaDeps, RunIdentity } from "../disk/replica-deps.ts";
import { tableDigests } from "../disk/table-fetch.ts";
import type { VerifiedDisk } from "../disk/verified-disk.ts";

/** Limits of one poll, so that its caller learns about new entries while a long log is applied. */
const POLL_ENTRIES = 64;
const POLL_BYTES = 32 * MIB;
/** The state is saved after this many bytes. A crash repeats at most this much work. */
const SAVE_BYTES = 64 * MIB;

export interface FollowerDeps {
  readonly replica: ReplicaDeps;
  readonly store: StateStore;
  readonly run: RunIdentity;
  /** The file set that the disk holds exactly and durably. */
  readonly fileSet: FileSet;
  readonly identities: ReadonlyMap<ReplicatedPath, FileIdentity>;
  /**
   * Called if the bucket no longer holds what this follower needs, so that the member must restore
   * the newest snapshot.
   */
  readonly onSnapshotRequired: () => void;
  /**
   * Checks whether a restore would resolve a `DiskFull`, because it removes old files before it
   * downloads new ones. May delete the hard links that a killed primary left behind.
   */
  readonly removeLinksAndCheckRestore: (signal: AbortSignal) => Promise<boolean>;
}

function isManifest(file: ReplicatedPath): boolean {
  return parseFileName(basename(file))?.type === "manifest";
}

/**
 * Returns the MANIFESTs that the entry appends to. Other changes, such as the removal of a
 * MANIFEST, don't count.
 */
function manifestsChangedBy({ entry }: EffectiveEntry): ReplicatedPath[] {
  return entry.operations.flatMap((operation) =>
    operation.type === "append" && isManifest(operation.file) ? [operation.file] : [],
  );
}

/**
 * Keeps a standby's disk up to date. It reads log entries, applies them to the file set in memory,
 * and then writes the changes to the disk. It syncs the files and saves the local state only from
 * time to time. `DiskFileSet` orders the changes so that a crash at any point does no harm.
 */
export class DiskFollower implements Follower, VerifiedDisk {
  advancedMs = -Infinity;
  readonly #deps: FollowerDeps;
  readonly #stream: EntryStream;
  readonly #builder: FileSetBuilder;
  readonly #disk: DiskFileSet;
  readonly #prefetcher: Prefetcher;
  readonly #identities: Map<ReplicatedPath, FileIdentity>;
  readonly #mutex = new Mutex();
  /**
   * Entries that are applied to the file set in memory, but not to the disk yet. There is more than
   * one batch only after an error.
   */
  readonly #batches: (readonly EffectiveEntry[])[] = [];
  /** Entries that no poll has returned yet. */
  #unreported: ReadEntry[] = [];
  #fileSet: FileSet;
  #savedSlot: number;
  /** Whether tables may have been downloaded since `#removeUnusedDownloads` last cleaned up. */
  #hasDownloads = true;
  /**
   * Whether the last save failed on a full disk. A poll then repeats it, because replaced files are
   * only deleted after a save.
   */
  #isSaveDue = false;
  /** The last slot of the log when a poll last reached its end. Undefined before the first time. */
  #endSlot: number | undefined;
  #manifestChanges = 0;
  /** Whether a poll is applying an entry, and so waits for that entry's downloads. */
  #isApplying = false;
  /** Why this follower can't be used any more. */
  #broken: unknown;

  constructor(deps: FollowerDeps) {
    const { replica, fileSet } = deps;
    this.#deps = deps;
    this.#stream = new EntryStream(replica.reader, replica.clock, fileSet.position);
    this.#builder = new FileSetBuilder(replica, fileSet);
    this.#disk = new DiskFileSet(replica, fileSet.files, () => {
      if (this.#isApplying) this.advancedMs = replica.clock.monotonicMs();
    });
    this.#prefetcher = new Prefetcher(replica, this.#disk.fetcher, this.#builder.fileSet);
    this.#identities = new Map(deps.identities);
    this.#fileSet = fileSet;
    this.#savedSlot = fileSet.position.slot;
    for (const [path, { kind }] of fileSet.files) {
      if (kind === "append" && isManifest(path)) this.#keepParsed(path);
    }
  }

  /** Returns the file set on the disk. It doesn't advance while entries are only partly written. */
  get fileSet(): FileSet {
    if (this.#batches.length === 0 && this.#fileSet.position !== this.#builder.fileSet.position) {
      this.#fileSet = this.#builder.fileSet.state();
    }
    return this.#fileSet;
  }

  /** Returns the position of the last entry that was read, which may not be applied yet. */
  get seen(): Position {
    return this.#stream.position;
  }

  /**
   * Returns a counter that grows when a hot standby must reopen its databases. Undefined until the
   * end of the log was reached once.
   */
  get generation(): number | undefined {
    if (this.#endSlot === undefined) return undefined;
    return this.#manifestChanges + this.#disk.appends.copies;
  }

  /** Returns the progress of the tables that are downloaded in advance. */
  get downloads(): Downloads {
    return this.#prefetcher.downloads;
  }

  /**
   * Reads a limited number of new entries, applies them to the disk and returns them. Returns [] at
   * the end of the log. Also starts to download announced tables in the background.
   *
   * If an error occurs after entries were read, it returns them although they may not be applied,
   * unless `signal` has aborted or an assertion has failed. The next call repeats what failed. It
   * calls `onSnapshotRequired` if the bucket lacks what it needs, and tries to free space on a full
   * disk. See `Follower.poll` for the errors.
   */
  poll(signal: AbortSignal): Promise<readonly ReadEntry[]> {
    return this.#mutex.runExclusive(async () => {
      try {
        await this.#advance(signal);
        this.#prefetcher.update(signal);
      } catch (error) {
        this.#broken ??= failedAssertionIn(error);
        rethrowFailedAssertion(error);

        // A newer snapshot also helps with an unreadable object. A table that no kept snapshot
        // needs may be deleted long before the entry that refers to it, and a primary that finds a
        // damaged object stores a snapshot that doesn't need it.
        if (hasCode(error, "TrimmedAway") || isUnreadableObject(error)) {
          this.#deps.onSnapshotRequired();
        }
        if (this.#unreported.length === 0 && hasCode(error, "DiskFull")) {
          await this.#freeDiskSpace(error, signal);
        }
        // Return the entries that were read. The next call repeats what failed, and throws then.
        if (this.#unreported.length === 0 || signal.aborted) throw error;
        this.#deps.replica.logger.debug({ err: error }, `a poll ended early: ${messageOf(error)}`);
      }

      const entries = this.#unreported;
      this.#unreported = [];
      return entries;
    });
  }

  /**
   * Syncs the applied entries, saves the local state, and deletes the files that it no longer
   * lists. Does nothing if this position is already saved or entries are only partly written. After
   * a `DiskFull`, the next poll that reaches the end of the log tries again.
   */
  save(): Promise<void> {
    return this.#mutex
      .runExclusive(() => this.#save())
      .catch((error: unknown) => {
        this.#isSaveDue = hasCode(error, "DiskFull");
        throw error;
      });
  }

  /**
   * Compares a suspect file with the file set again while no entry is being applied, and reports it
   * as damaged if it still differs. Does nothing if entries are partly written or this follower is
   * unusable.
   */
  confirm(path: ReplicatedPath, signal: AbortSignal): Promise<void> {
    return this.#mutex.runExclusive(async () => {
      const { replica } = this.#deps;
      const file = this.fileSet.files.get(path);
      if (file === undefined || this.#broken !== undefined || this.#batches.length > 0) return;
      const fault = await findFileFault(replica, [path, file], signal);
      if (fault !== undefined) replica.damage.report({ path, fault });
    });
  }

  /**
   * Stops the downloads and closes the files, when this follower is no longer used. Saves nothing.
   */
  async close(): Promise<void> {
    await this.#prefetcher.stop();
    await this.#disk.close();
  }

  /**
   * Stops the downloads and deletes the tables that were downloaded in advance. Call it after
   * `prepareForOpen`, while the master starts. Logs errors instead of rejecting.
   */
  async removeDownloads(): Promise<void> {
    await this.#prefetcher.stop();
    await this.#disk.fetcher.clear().catch((error: unknown) => {
      const message = `Can't remove the tables that were downloaded in advance: ${messageOf(error)}`;
      this.#deps.replica.logger.warn({ err: error }, message);
    });
  }

  /**
   * Hands the disk over to the master after this member has won the claim at `claim`. Syncs and
   * checks the files, saves the new epoch in the local state, and returns the file set after the
   * claim. The follower can't be used afterwards. Throws `ApplyPending` if entries are only partly
   * written.
   */
  prepareForOpen(claim: Position, epoch: number, signal: AbortSignal): Promise<FileSet> {
    return this.#mutex.runExclusive(async () => {
      this.#throwIfBroken();
      if (this.#batches.length > 0) {
        throw new MetaMasterError(
          "ApplyPending",
          "Log entries that were read are not on this disk yet.",
        );
      }

      assert(claim.slot === this.seen.slot + 1, "a claim doesn't follow the last applied entry");

      void this.#prefetcher.stop();
      await this.#save();
      await this.#disk.close();
      // The disk belongs to the master now.
      this.#broken = new MetaMasterError(
        "FollowerClosed",
        "This follower was used after the master took over its disk.",
      );

      const { replica, store, run } = this.#deps;
      const fileSet = claimedFileSet(this.#builder.fileSet, claim, epoch);
      await prepareForOpen({
        replica,
        store,
        run,
        fileSet,
        claim,
        epoch,
        disk: this.#disk,
        matchesFileSet: true,
        before: { fileSet, identities: this.#identities, runs: [] },
        signal,
      });
      this.#fileSet = fileSet;
      return fileSet;
    });
  }

  /**
   * Reads and applies entries until the log ends or a limit of one poll is reached, and adds them
   * to `#unreported`. It also stops after a release, and after the first entry that follows the
   * last known end of the log. If the disk is known to be damaged, it only saves the local state
   * and throws.
   */
  async #advance(signal: AbortSignal): Promise<void> {
    this.#throwIfBroken();
    const { error } = this.#deps.replica.damage;
    if (error !== undefined) {
      // Save first, so that the repair need not read the entries again that this disk has.
      await this.#save();
      throw error;
    }
    await this.#whileApplying(() => this.#applyPending(signal));

    let bytes = 0;
    for (let count = 0; count < POLL_ENTRIES && bytes < POLL_BYTES; count++) {
      const entry = await this.#stream.next(signal);
      if (entry === undefined) return this.#handleEndOfLog();
      assert(this.#batches.length === 0, "an entry is read before earlier ones are on the disk");
      this.#unreported.push(entry);
      bytes += entry.size;
      this.advancedMs = this.#deps.replica.clock.monotonicMs();
      await this.#whileApplying(() => this.#applyEntry(entry, signal));
      // The first new entry is often the only one, so stop after it. The caller polls until it gets
      // no entry, and the empty slot that follows would otherwise be read twice.
      if (entry.position.slot - 1 === this.#endSlot || entry.header.kind === "release") return;
    }
  }

  /** Runs `apply`, and counts the bytes that downloads receive in that time as progress. */
  async #whileApplying(apply: () => Promise<void>): Promise<void> {
    this.#isApplying = true;
    try {
      await apply();
    } finally {
      this.#isApplying = false;
    }
  }

  /**
   * Applies one entry to the file set and to the disk. If the entry takes effect only together with
   * later ones (its group is still open), only its tables are downloaded. An invalid entry makes
   * this follower unusable.
   */
  async #applyEntry(entry: ReadEntry, signal: AbortSignal): Promise<void> {
    let effective: readonly EffectiveEntry[];
    try {
      effective = this.#builder.push(entry);
    } catch (error) {
      this.#broken = error;
      throw error;
    }

    if (effective.length > 0) this.#batches.push(effective);
    else if (entry.header.more) await this.#prefetch(entry, signal);
    await this.#applyPending(signal);
    // Delete discarded downloads now, because a busy standby may never reach the end of the log.
    if (entry.operations.some(({ type }) => type === "discard")) {
      await this.#removeUnusedDownloads();
    }
  }

  /**
   * Writes the pending batches to the disk, and saves the local state if that is due. This also
   * repeats a failed save before another entry is read.
   */
  async #applyPending(signal: AbortSignal): Promise<void> {
    for (;;) {
      const [batch] = this.#batches;
      if (batch === undefined) break;
      this.#hasDownloads = true;
      await this.#disk.apply(batch, signal);
      const changed = batch.flatMap(manifestsChangedBy);
      if (changed.length > 0) this.#manifestChanges++;
      for (const path of changed) this.#keepParsed(path);
      this.#batches.shift();
    }

    // Save after the first entry, which is a claim and has no files. After a crash, files without a
    // local state would look as if another program had written them.
    const isFirst = this.#savedSlot < 0;
    if (isFirst || this.#disk.unsavedBytes >= SAVE_BYTES || this.#disk.shouldSave) {
      await this.#save();
    }
  }

  /**
   * Has a MANIFEST's new edits parsed in the background, so that a takeover has few left to parse.
   */
  #keepParsed(manifest: ReplicatedPath): void {
    const { manifests, layout } = this.#deps.replica;
    manifests.markGrown(layout.toLocal(manifest));
  }

  /**
   * Downloads the tables of an entry that takes effect only together with later ones, so that they
   * are ready by then. A failed download is only logged.
   */
  async #prefetch(entry: ReadEntry, signal: AbortSignal): Promise<void> {
    this.#hasDownloads = true;
    try {
      await this.#disk.prefetch(entry.operations, signal);
    } catch (error) {
      if (signal.aborted) throw error;
      this.#deps.replica.logger.warn(
        { err: error },
        `could not download tables in advance, retrying later: ${messageOf(error)}`,
      );
    }
  }

  /**
   * Records that the end of the log was reached, deletes unused downloads, and repeats a save that
   * failed on a full disk.
   */
  async #handleEndOfLog(): Promise<void> {
    this.#endSlot = this.#stream.position.slot;
    await this.#removeUnusedDownloads();
    if (this.#isSaveDue) await this.#save();
    this.#isSaveDue = false;
  }

  /**
   * Frees disk space after a `DiskFull` by deleting the downloads that no entry needs yet, and
   * stops downloading the currently announced tables in advance. If a restore would help, because
   * it deletes old tables first, requests one and throws a `DiskFull` with `details.needsRestore`.
   */
  async #freeDiskSpace(cause: MetaMasterError, signal: AbortSignal): Promise<void> {
    this.#prefetcher.skipCurrentUploads();
    await this.#disk.fetcher.clear(tableDigests(this.#builder.fileSet.files));
    if (!(await this.#deps.removeLinksAndCheckRestore(signal))) return;

    this.#deps.onSnapshotRequired();
    const message = `The disk has too little free space for both the old and the new files. This member removes the old ones first, and can't take over until it has the new ones. A larger disk avoids that. ${cause.message}`;
    throw new MetaMasterError("DiskFull", message, { cause, details: { needsRestore: true } });
  }

  /**
   * Deletes the tables that were downloaded in advance but that the log has since discarded. Does
   * nothing while entries that were read have not taken effect, because they may need these
   * tables.
   */
  async #removeUnusedDownloads(): Promise<void> {
    if (!this.#hasDownloads || this.#stream.position.slot !== this.#builder.fileSet.position.slot) {
      return;
    }
    const { uploads } = this.#builder.fileSet;
    await this.#disk.fetcher.clear(new Set([...uploads.values()].map(({ sha256 }) => sha256)));
    this.#hasDownloads = false;
  }

  /**
   * Syncs the files, saves the local state, and deletes the files that it no longer lists. Does
   * nothing if the position is already saved or entries are partly written. The caller must hold
   * the mutex.
   */
  async #save(): Promise<void> {
    this.#throwIfBroken();
    const { position, epoch } = this.#builder.fileSet;
    if (this.#batches.length > 0 || position.slot === this.#savedSlot) return;
    assert(position.slot > this.#savedSlot, "the saved state goes back to an earlier slot");

    const { replica, store, run } = this.#deps;
    try {
      await this.#disk.sync();
    } catch (error) {
      throw this.#recordSyncFailure(error);
    }

    await this.#disk.updateIdentities(this.#identities);
    await store.write({
      cluster: replica.reader.cluster.uid,
      member: run.member,
      runs: [run.nonce],
      role: "follower",
      epoch,
      claim: undefined,
      bootId: run.bootId,
      fileSet: this.#builder.fileSet.state(),
      identities: this.#identities,
    });
    this.#savedSlot = position.slot;
    await this.#disk.onStateSaved();
  }

  /**
   * Returns the `SyncFailed` error for a failed sync, and makes this follower unusable unless the
   * cause is of the kind `invalid`.
   *
   * After a failed fsync the kernel may drop the data and report success for the next one. So the
   * member must reconcile and apply everything since the last saved state again, which is why the
   * error's kind is `conflict`.
   */
  #recordSyncFailure(error: unknown): MetaMasterError {
    const lost = new MetaMasterError(
      "SyncFailed",
      `Applied changes could not be synced to the disk: ${messageOf(error)}`,
      { cause: error },
    );
    if (isKind(error, "invalid")) return lost;
    this.#broken = lost;
    return lost;
  }

  #throwIfBroken(): void {
    if (this.#broken !== undefined) throw this.#broken;
  }
}
