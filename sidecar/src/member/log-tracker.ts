import type { Position, ReadEntry } from "../log/format/entry.ts";
import { MutableFileSet, isAboutObjects } from "../log/format/mutable-file-set.ts";
import type { FileSet } from "../log/format/file-set.ts";
import type { LogReader } from "../log/log-types.ts";
import type { Downloads, Follower } from "../replica/follow/follower.ts";
import type { Reconciled } from "../replica/reconcile/reconciled.ts";

/**
 * How a standby tracks the log: it applies every entry, or only reads them if its disk is ahead of
 * the log.
 */
export interface LogTracker {
  readonly reconciled: Reconciled["state"];
  /** This disk may be a clone of one that is still in use. See `Reconciled`. */
  readonly mayBeClone?: boolean;
  /** The last entry that was read. A claim would follow it. */
  readonly end: Position;
  readonly epoch: number;
  /** The file set according to the log. */
  readonly fileSet: FileSet;
  /** The log has new entries that this disk can't apply, so disk and log must be compared again. */
  readonly stale: boolean;
  /**
   * A counter that grows when a RocksDB secondary must be reopened (see `Follower`). Undefined if
   * the disk has writes that are not durable.
   */
  readonly generation: number | undefined;
  /** The progress of the downloads. Undefined if the disk applies no entries. */
  readonly downloads?: Downloads;
  /** When a poll last made progress (see `Follower`). Undefined if the disk applies no entries. */
  readonly advancedMs?: number;
  /** Reads new entries and returns them in order. The list is empty if the log has not grown. */
  poll(signal: AbortSignal): Promise<readonly ReadEntry[]>;
  /** Saves what was applied, so that the next start need not apply it again. */
  save(): Promise<void>;
  /**
   * Prepares the disk after this member's claim, and returns the state of the files that the master
   * will open.
   */
  prepareForOpen(claim: Position, epoch: number, signal: AbortSignal): Promise<FileSet>;
}

/** Tracks the log by applying every entry to the disk, through a `Follower`. */
export class FollowingTracker implements LogTracker {
  readonly reconciled: "Empty" | "Following";
  readonly #follower: Follower;

  constructor(reconciled: "Empty" | "Following", follower: Follower) {
    this.reconciled = reconciled;
    this.#follower = follower;
  }

  /** Returns the position of the last entry that was read. */
  get end(): Position {
    return this.#follower.seen;
  }

  /** Returns the epoch that the applied entries have reached. */
  get epoch(): number {
    return this.#follower.fileSet.epoch;
  }

  /** Returns the file set after the applied entries. */
  get fileSet(): FileSet {
    return this.#follower.fileSet;
  }

  /** Returns false, because a disk that follows the log can apply every new entry. */
  get stale(): boolean {
    return false;
  }

  /**
   * Returns a counter that grows when a RocksDB secondary must be reopened, or undefined until the
   * end of the log was reached once.
   */
  get generation(): number | undefined {
    return this.#follower.generation;
  }

  /** Returns the progress of the follower's downloads. */
  get downloads(): Downloads {
    return this.#follower.downloads;
  }

  /** Returns the monotonic time at which a poll last made progress. */
  get advancedMs(): number {
    return this.#follower.advancedMs;
  }

  /** Reads new entries, applies them to the disk, and returns them in order. */
  poll(signal: AbortSignal): Promise<readonly ReadEntry[]> {
    return this.#follower.poll(signal);
  }

  /** Saves what was applied, so that the next start need not apply it again. */
  save(): Promise<void> {
    return this.#follower.save();
  }

  /**
   * Prepares the disk after this member's claim, and returns the state of the files that the master
   * will open.
   */
  prepareForOpen(claim: Position, epoch: number, signal: AbortSignal): Promise<FileSet> {
    return this.#follower.prepareForOpen(claim, epoch, signal);
  }
}

/**
 * Returns whether the entry changes the replicated state: it is a claim, or it completes a group of
 * entries with data.
 */
function changesFileSet({ header }: ReadEntry): boolean {
  return (
    header.kind === "claim" ||
    ((header.kind === "wal" || header.kind === "checkpoint") && !header.more)
  );
}

/** Prepares a disk that is ahead of the log for the epoch that this member has claimed. */
export type PrepareAhead = (
  fileSet: FileSet,
  claim: Position,
  epoch: number,
  signal: AbortSignal,
) => Promise<FileSet>;

/**
 * Tracks the log without applying it, because the disk holds writes that the log lacks (`Ahead` or
 * `Adoptable`).
 */
export class AheadTracker implements LogTracker {
  readonly reconciled: "Ahead" | "Adoptable";
  readonly mayBeClone: boolean;
  readonly generation = undefined;
  readonly #reader: LogReader;
  readonly #fileSet: FileSet;
  readonly #prepareForOpen: PrepareAhead;
  /**
   * The entries after `#fileSet` that are about objects in the bucket. Those inside an unfinished
   * group take effect with the claim.
   */
  readonly #aboutObjects: ReadEntry[] = [];
  /** Entries that were read, but not returned yet because a later read failed. */
  readonly #entries: ReadEntry[] = [];
  #end: Position;
  #stale = false;

  constructor(
    reconciled: "Ahead" | "Adoptable",
    fileSet: FileSet,
    reader: LogReader,
    prepareForOpen: PrepareAhead,
    mayBeClone = false,
  ) {
    this.mayBeClone = mayBeClone;
    this.reconciled = reconciled;
    this.#reader = reader;
    this.#fileSet = fileSet;
    this.#prepareForOpen = prepareForOpen;
    this.#end = fileSet.position;
  }

  /** Returns the position of the last entry that was read. */
  get end(): Position {
    return this.#end;
  }

  /** Returns the log's epoch at the time when the disk was compared with it. */
  get epoch(): number {
    return this.#fileSet.epoch;
  }

  /** Returns the log's file set at the time when the disk was compared with it. */
  get fileSet(): FileSet {
    return this.#fileSet;
  }

  /**
   * Returns whether the log has a new claim or new data, so that the disk must be compared with it
   * again.
   */
  get stale(): boolean {
    return this.#stale;
  }

  /**
   * Reads and returns the new entries without applying them. At a claim or at new data, it stops
   * and sets `stale`.
   */
  async poll(signal: AbortSignal): Promise<readonly ReadEntry[]> {
    const entries = this.#entries;
    // After the file set there may be an unfinished group of our own epoch, which our claim voids,
    // and entries without data. Any other entry means that another member has written.
    for (;;) {
      const entry = await this.#reader.next(this.#end, signal);
      if (entry === undefined) return entries.splice(0);
      entries.push(entry);
      this.#end = entry.position;
      if (isAboutObjects(entry.header.kind)) this.#aboutObjects.push(entry);
      if (changesFileSet(entry) || entry.header.epoch !== this.#fileSet.epoch) {
        this.#stale = true;
        return entries.splice(0);
      }
      // The caller polls again, and would otherwise read the empty slot twice before its claim.
      if (entry.header.kind === "release") return entries.splice(0);
    }
  }

  /** Does nothing for this tracker. */
  async save(): Promise<void> {
    // Nothing was applied.
  }

  /**
   * Prepares the disk after this member's claim, and returns the replicated state with which the
   * new epoch begins. That state includes the entries about bucket objects that were read in the
   * meantime.
   */
  prepareForOpen(claim: Position, epoch: number, signal: AbortSignal): Promise<FileSet> {
    const fileSet = new MutableFileSet(this.#fileSet);
    for (const entry of this.#aboutObjects) fileSet.push(entry);
    return this.#prepareForOpen(fileSet.state(), claim, epoch, signal);
  }
}
