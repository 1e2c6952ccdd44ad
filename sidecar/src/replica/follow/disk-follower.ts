import { basename } from "node:path";
import { faultOf } from "../disk/file-fault.ts";
import { isUnreadableObject } from "../disk/unreadable-object.ts";
import { MetaMasterError, hasCode, isKind, messageOf } from "../../base/errors.ts";
import { MIB, type ImagePath, type Position, type ReadEntry } from "../../log/format/entry.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import { DiskImage } from "../disk/disk-image.ts";
import { EntryStream } from "../../log/entry-stream.ts";
import { ImageBuilder, type EffectiveEntry } from "../disk/image-builder.ts";
import type { Downloads, Follower } from "./follower.ts";
import { Prefetcher } from "./prefetcher.ts";
import { claimedImage, prepareForOpen } from "../disk/prepare-for-open.ts";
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
  /** The image that the disk holds exactly and durably. */
  readonly image: ImageState;
  readonly identities: ReadonlyMap<ImagePath, FileIdentity>;
  /**
   * Called if the bucket no longer holds what this follower needs, so that the member must restore
   * the newest snapshot.
   */
  readonly onSnapshotRequired: () => void;
  /** Whether a restore would end a `DiskFull`, because it removes old files first. */
  readonly restoreHelps: (signal: AbortSignal) => Promise<boolean>;
}

function isManifest(file: ImagePath): boolean {
  return parseFileName(basename(file))?.type === "manifest";
}

function manifestsChangedBy({ entry }: EffectiveEntry): ImagePath[] {
  return entry.operations.flatMap((operation) =>
    operation.type === "append" && isManifest(operation.file) ? [operation.file] : [],
  );
}

/** `DiskImage` orders the changes so that a crash at any point does no harm. */
export class DiskFollower implements Follower, VerifiedDisk {
  readonly #deps: FollowerDeps;
  readonly #stream: EntryStream;
  readonly #builder: ImageBuilder;
  readonly #disk: DiskImage;
  readonly #prefetcher: Prefetcher;
  readonly #identities: Map<ImagePath, FileIdentity>;
  readonly #mutex = new Mutex();
  /** Applied to the image in memory, but not to the disk yet. More than one only after an error. */
  readonly #batches: (readonly EffectiveEntry[])[] = [];
  /** Entries that no poll has returned yet. */
  #unreported: ReadEntry[] = [];
  #image: ImageState;
  #savedSlot: number;
  #hasDownloads = true;
  /** The last save has found the disk full. A poll repeats it, because only that makes room. */
  #isSaveDue = false;
  /** Where the log last ended. */
  #endSlot: number | undefined;
  #manifestChanges = 0;
  /** Why this follower can't be used any more. */
  #broken: unknown;

  constructor(deps: FollowerDeps) {
    const { replica, image } = deps;
    this.#deps = deps;
    this.#stream = new EntryStream(replica.reader, replica.clock, image.position);
    this.#builder = new ImageBuilder(replica, image);
    this.#disk = new DiskImage(replica, image.files);
    this.#prefetcher = new Prefetcher(replica, this.#disk.fetcher, this.#builder.image);
    this.#identities = new Map(deps.identities);
    this.#image = image;
    this.#savedSlot = image.position.slot;
    for (const [path, { kind }] of image.files)
      if (kind === "append" && isManifest(path)) this.#keepParsed(path);
  }

  get image(): ImageState {
    if (this.#batches.length === 0 && this.#image.position !== this.#builder.image.position)
      this.#image = this.#builder.image.state();
    return this.#image;
  }

  get seen(): Position {
    return this.#stream.position;
  }

  get generation(): number | undefined {
    if (this.#endSlot === undefined) return undefined;
    return this.#manifestChanges + this.#disk.appends.copies;
  }

  get downloads(): Downloads {
    return this.#prefetcher.downloads;
  }

  poll(signal: AbortSignal): Promise<readonly ReadEntry[]> {
    return this.#mutex.runExclusive(async () => {
      try {
        await this.#advance(signal);
        this.#prefetcher.update(signal);
      } catch (error) {
        // A table may be deleted long before the entry that names it, if no kept snapshot needs the
        // table. And the primary stores a snapshot that doesn't need a damaged object.
        if (hasCode(error, "TrimmedAway") || isUnreadableObject(error))
          this.#deps.onSnapshotRequired();
        if (this.#unreported.length === 0 && hasCode(error, "DiskFull"))
          await this.#makeRoom(error, signal);
        // Return the entries that were read. The next call repeats what failed, and throws then.
        if (this.#unreported.length === 0 || signal.aborted) throw error;
        this.#deps.replica.logger.debug({ err: error }, `a poll ended early: ${messageOf(error)}`);
      }
      const entries = this.#unreported;
      this.#unreported = [];
      return entries;
    });
  }

  save(): Promise<void> {
    return this.#mutex
      .runExclusive(() => this.#save())
      .catch((error: unknown) => {
        this.#isSaveDue = hasCode(error, "DiskFull");
        throw error;
      });
  }

  confirm(path: ImagePath, signal: AbortSignal): Promise<void> {
    return this.#mutex.runExclusive(async () => {
      const { replica } = this.#deps;
      const file = this.image.files.get(path);
      if (file === undefined || this.#broken !== undefined || this.#batches.length > 0) return;
      const fault = await faultOf(replica, [path, file], signal);
      if (fault !== undefined) replica.damage.report({ path, fault });
    });
  }

  /** Closes the files, for a follower that is no longer used. Saves nothing. */
  async close(): Promise<void> {
    await this.#prefetcher.stop();
    await this.#disk.close();
  }

  /** After `prepareForOpen`, while the master starts. Never rejects. */
  async removeDownloads(): Promise<void> {
    await this.#prefetcher.stop();
    await this.#disk.fetcher.clear().catch((error: unknown) => {
      const message = `Can't remove the tables that were downloaded in advance: ${messageOf(error)}`;
      this.#deps.replica.logger.warn({ err: error }, message);
    });
  }

  prepareForOpen(claim: Position, epoch: number, signal: AbortSignal): Promise<ImageState> {
    return this.#mutex.runExclusive(async () => {
      this.#check();
      if (this.#batches.length > 0) {
        throw new MetaMasterError(
          "ApplyPending",
          "Log entries that were read are not on this disk yet.",
        );
      }

      void this.#prefetcher.stop();
      await this.#save();
      await this.#disk.close();
      // The disk belongs to the master now.
      this.#broken = new MetaMasterError(
        "FollowerClosed",
        "This follower was used after the master took over its disk.",
      );
      const { replica, store, run } = this.#deps;
      const image = claimedImage(this.#builder.image, claim, epoch);
      await prepareForOpen({
        replica,
        store,
        run,
        image,
        claim,
        epoch,
        disk: this.#disk,
        matchesImage: true,
        before: { image, identities: this.#identities, runs: [] },
        signal,
      });
      this.#image = image;
      return image;
    });
  }

  async #advance(signal: AbortSignal): Promise<void> {
    this.#check();
    const { error } = this.#deps.replica.damage;
    if (error !== undefined) {
      // So that the repair need not read the entries again that this disk has.
      await this.#save();
      throw error;
    }
    await this.#applyPending(signal);

    let bytes = 0;
    for (let count = 0; count < POLL_ENTRIES && bytes < POLL_BYTES; count++) {
      const entry = await this.#stream.next(signal);
      if (entry === undefined) return this.#atEnd();
      this.#unreported.push(entry);
      bytes += entry.size;
      await this.#applyEntry(entry, signal);
      // The first entry after the end is often the last one. The caller polls until it gets none, so
      // the empty slot after it would be read twice.
      if (entry.position.slot - 1 === this.#endSlot) return;
    }
  }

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
    // A busy standby may never see the end of the log.
    if (entry.operations.some(({ type }) => type === "discard")) await this.#removeUnused();
  }

  /** Also repeats a save that was due and has failed, before another entry is read. */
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
    // The first entry is a claim, without files. Files without a state would look like a stranger's.
    const isFirst = this.#savedSlot < 0;
    if (isFirst || this.#disk.unsavedBytes >= SAVE_BYTES || this.#disk.shouldSave)
      await this.#save();
  }

  #keepParsed(manifest: ImagePath): void {
    const { manifests, layout } = this.#deps.replica;
    manifests.hasGrown(layout.toLocal(manifest));
  }

  /** Downloads the tables of an open group, so that they are ready when it takes effect. */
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

  async #atEnd(): Promise<void> {
    this.#endSlot = this.#stream.position.slot;
    await this.#removeUnused();
    if (this.#isSaveDue) await this.#save();
    this.#isSaveDue = false;
  }

  /** Removes the downloads that no entry needs yet. Throws if the old tables must go too. */
  async #makeRoom(cause: MetaMasterError, signal: AbortSignal): Promise<void> {
    this.#prefetcher.giveUp();
    await this.#disk.fetcher.clear(tableDigests(this.#builder.image.files));
    if (!(await this.#deps.restoreHelps(signal))) return;
    this.#deps.onSnapshotRequired();
    const message = `The disk has no room for the new files beside the old ones. This member removes the old ones first, and can't take over until it has the new ones. A larger disk avoids that. ${cause.message}`;
    throw new MetaMasterError("DiskFull", message, { cause, details: { needsRestore: true } });
  }

  /** Outside a group, downloads that are no uploads were discarded, or their group was. */
  async #removeUnused(): Promise<void> {
    if (!this.#hasDownloads || this.#stream.position.slot !== this.#builder.image.position.slot)
      return;
    const { uploads } = this.#builder.image;
    await this.#disk.fetcher.clear(new Set([...uploads.values()].map(({ sha256 }) => sha256)));
    this.#hasDownloads = false;
  }

  async #save(): Promise<void> {
    this.#check();
    const { position, epoch } = this.#builder.image;
    if (this.#batches.length > 0 || position.slot === this.#savedSlot) return;
    const { replica, store, run } = this.#deps;
    try {
      await this.#disk.sync();
    } catch (error) {
      throw this.#lost(error);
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
      image: this.#builder.image.state(),
      identities: this.#identities,
    });
    this.#savedSlot = position.slot;
    await this.#disk.onStateSaved();
  }

  /**
   * After a failed fsync the kernel may drop the data and report success for the next one. So
   * everything since the last saved state must be applied again. The kind is conflict, because the
   * member has to reconcile.
   */
  #lost(error: unknown): MetaMasterError {
    const lost = new MetaMasterError(
      "SyncFailed",
      `Applied changes could not be synced to the disk: ${messageOf(error)}`,
      { cause: error },
    );
    if (isKind(error, "invalid")) return lost;
    this.#broken = lost;
    return lost;
  }

  #check(): void {
    if (this.#broken !== undefined) throw this.#broken;
  }
}
