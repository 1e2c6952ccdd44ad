import type { Position, ReadEntry } from "../../log/format/entry.ts";
import type { FileSet } from "../../log/format/file-set.ts";

/** A standby's progress in downloading the tables that `upload` entries announce. */
export interface Downloads {
  /** Every table that was announced up to this slot is downloaded, or its download has failed. */
  readonly slot: number;
  /** The total size of the announced tables that the standby doesn't have yet. */
  readonly lagBytes: number;
  /** The bytes downloaded so far. Grows while any download makes progress. */
  readonly receivedBytes: number;
}

/** Applies the log to this member's disk. */
export interface Follower {
  /** The file set on the disk, after the last applied entry. */
  readonly fileSet: FileSet;
  /**
   * The last entry that was read. It is ahead of `fileSet.position` while a group is open. A group
   * is a series of entries that take effect together, and it is open until its last entry arrives.
   */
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
   * The monotonic time at which the follower last read an entry, or received bytes while an entry
   * was waiting for a download. It shows progress during a long poll.
   */
  readonly advancedMs: number;
  /**
   * Reads and applies a limited number of new entries. Returns them in order, including those of an
   * open group, or [] at the end of the log. If an entry was read but can't be applied, it is still
   * returned, and the next call tries to apply it again.
   *
   * Throws `TrimmedAway` (conflict) if the next entries were deleted, and errors of the log, the
   * bucket and the disk. Reconcile again after an error that is not transient, and after a
   * `DiskFull` with `details.needsRestore`.
   */
  poll(signal: AbortSignal): Promise<readonly ReadEntry[]>;
  /**
   * Makes the applied entries durable and saves the local state. Does nothing while entries are
   * only partly written to the disk.
   */
  save(): Promise<void>;
  /**
   * Prepares the disk for the master, after this member's claim was won at `claim`. Throws
   * `LocalDamaged` and `ImageIncomplete` (corrupt). The follower can't be used after that.
   */
  prepareForOpen(claim: Position, epoch: number, signal: AbortSignal): Promise<FileSet>;
}
