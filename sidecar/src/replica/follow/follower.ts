import type { Position, ReadEntry } from "../../log/format/entry.ts";
import type { ImageState } from "../../log/format/image-state.ts";

/** How far a standby is with the tables that `upload` entries name. */
export interface Downloads {
  /** It has those of the entries up to this slot, or their download has failed. */
  readonly slot: number;
  /** The size of those that it lacks. */
  readonly lagBytes: number;
  /** It grows while any download advances. */
  readonly receivedBytes: number;
}

/** Applies the log to this member's disk. */
export interface Follower {
  /** The image on the disk. */
  readonly image: ImageState;
  /** The last entry that was read. Ahead of `image.position` only while a group is open. */
  readonly seen: Position;
  /**
   * Grows when a RocksDB secondary instance must be opened again: a MANIFEST has changed, or a file
   * has a new inode. `TryCatchUpWithPrimary` reports no error then, but it can keep old values in
   * its memtable or read the old inode. Undefined until the end of the log was reached once,
   * because the disk may be older than what was read from it before.
   */
  readonly generation: number | undefined;
  readonly downloads: Downloads;
  /**
   * Reads and applies new entries. Returns them in order, including those of an open group. [] at
   * the end of the log.
   *
   * Throws `TrimmedAway` (conflict) if the next entries were deleted, and errors of the log, the
   * bucket and the disk. Reconcile again after an error that is not transient, and after a
   * `DiskFull` with `details.needsRestore`.
   */
  poll(signal: AbortSignal): Promise<readonly ReadEntry[]>;
  /** Makes the applied entries durable and saves the local state. */
  save(): Promise<void>;
  /**
   * Prepares the disk for the master, after this member's claim was won at `claim`. Throws
   * `LocalDamaged` and `ImageIncomplete` (corrupt). The follower can't be used after that.
   */
  prepareForOpen(claim: Position, epoch: number, signal: AbortSignal): Promise<ImageState>;
}
