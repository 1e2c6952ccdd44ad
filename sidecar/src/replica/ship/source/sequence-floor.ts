import { WalCursor, type LastBatch } from "../../../rocksdb/wal-cursor.ts";
import { ManifestState } from "../../../rocksdb/manifest-state.ts";

/**
 * Notices that the master has opened a database with less than the log has, whatever the cause. It
 * remembers the last batch that was read, and compares it with what RocksDB writes afterwards.
 *
 * A false alarm would keep the master from starting on every member. So each check applies only if
 * RocksDB can't have lost the batch's numbers by right: a flush leaves no trace of a dropped column
 * family, of a row with its `SingleDelete`, or of an update in place.
 */
export class SequenceFloor {
  #last: LastBatch | undefined;
  #fault: string | undefined;

  /** Set by `read`. */
  get fault(): string | undefined {
    return this.#fault;
  }

  /** Another database begins, with this batch if it has a WAL. */
  restart(last?: LastBatch): void {
    this.#last = last;
    this.#fault = undefined;
  }

  /**
   * The cursor has read batches, beginning with sequence number `first`. `replayedFrom`: the oldest
   * WAL that was not flushed when the master began its MANIFEST. False if they use numbers again.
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

  /** The WAL of the last batch, if the MANIFEST has not flushed that batch. */
  neededWal(state: ManifestState): number | undefined {
    return this.#isFlushed(state) === false ? this.#last?.wal : undefined;
  }

  /** What shows that the MANIFEST has given up the WAL of the last batch, but lacks the batch. */
  lostInFlush(state: ManifestState): string | undefined {
    if (this.#isFlushed(state) !== true || this.isReachedBy(state)) return undefined;
    return `its tables end with sequence number ${state.lastSequence}, but WAL ${this.#last?.wal} has reached ${this.#last?.sequence}`;
  }

  isReachedBy(state: ManifestState): boolean {
    return state.lastSequence >= (this.#last?.sequence ?? 0n);
  }

  /** Undefined if the MANIFEST doesn't show it. */
  #isFlushed({ columnFamilies }: ManifestState): boolean | undefined {
    if (this.#last?.lastingFamily === undefined) return undefined;
    const family = columnFamilies.get(this.#last.lastingFamily);
    return family === undefined ? undefined : family.logNumber > this.#last.wal;
  }
}
