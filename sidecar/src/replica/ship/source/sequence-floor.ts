import { WalCursor, type LastBatch } from "../../../rocksdb/wal-cursor.ts";
import { ManifestState } from "../../../rocksdb/manifest-state.ts";

/**
 * Detects that the master has opened a database without writes that the log has, whatever the
 * cause. It remembers the last WAL batch that was read, and compares its sequence number with what
 * RocksDB writes afterwards.
 *
 * A false alarm would keep the master from starting on every member. So each check applies only
 * where a healthy RocksDB must have kept the batch's numbers. For example, a flush leaves no trace
 * of a dropped column family, of a row with its `SingleDelete`, or of an in-place update.
 */
export class SequenceFloor {
  #last: LastBatch | undefined;
  #fault: string | undefined;

  /** Describes the reuse of sequence numbers that `read` has found, or returns undefined. */
  get fault(): string | undefined {
    return this.#fault;
  }

  /** Clears the fault, and starts over for another database, whose last batch is `last`, if any. */
  restart(last?: LastBatch): void {
    this.#last = last;
    this.#fault = undefined;
  }

  /**
   * Checks the batches that the cursor has just read, and remembers the last one. If they reuse the
   * sequence numbers of an earlier WAL that is not older than `replayedFrom`, sets `fault` and
   * returns false, as do all later calls.
   *
   * `first` is their first sequence number. `replayedFrom` is the oldest WAL that was not flushed
   * when the master began its MANIFEST.
   */
  read({ fileNumber: wal, lastBatch }: WalCursor, first: bigint, replayedFrom: number): boolean {
    const before = this.#last;
    if (this.#fault !== undefined) return false;
    // After a read error, the end of a WAL is read later than the next WAL.
    if (before !== undefined && wal < before.wal) return true;

    if (before !== undefined && wal > before.wal && replayedFrom <= before.wal) {
      if (first < before.sequence + (before.isCounted ? 1n : 0n)) {
        this.#fault = `WAL ${wal} begins with sequence number ${first}, but WAL ${before.wal} has reached ${before.sequence}`;
        return false;
      }
    }

    this.#last = lastBatch ?? before;
    return true;
  }

  /**
   * Returns the number of the WAL with the last batch, if the MANIFEST shows that the batch is not
   * flushed yet. Otherwise returns undefined.
   */
  neededWal(state: ManifestState): number | undefined {
    return this.#isFlushed(state) === false ? this.#last?.wal : undefined;
  }

  /**
   * Describes the loss if the MANIFEST counts the last batch's WAL as flushed, but ends before that
   * batch. Otherwise returns undefined.
   */
  lostInFlush(state: ManifestState): string | undefined {
    if (this.#isFlushed(state) !== true || this.isReachedBy(state)) return undefined;
    return `its tables end with sequence number ${state.lastSequence}, but WAL ${this.#last?.wal} has reached ${this.#last?.sequence}`;
  }

  /**
   * Returns true if the MANIFEST's last sequence number has reached the last batch that was read.
   */
  isReachedBy(state: ManifestState): boolean {
    return state.lastSequence >= (this.#last?.sequence ?? 0n);
  }

  /**
   * Returns whether the last batch's column family has flushed the batch's WAL. Returns undefined
   * if the MANIFEST can't show it, for example because the column family was dropped.
   */
  #isFlushed({ columnFamilies }: ManifestState): boolean | undefined {
    if (this.#last?.lastingFamily === undefined) return undefined;
    const family = columnFamilies.get(this.#last.lastingFamily);
    return family === undefined ? undefined : family.logNumber > this.#last.wal;
  }
}
