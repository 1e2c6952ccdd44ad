const INTERVALS_MAX = 10_000;

interface Range {
  first: bigint;
  last: bigint;
}

/**
 * Remembers the sequence numbers of each WAL's records, to tell whether the WALs have all rows of a
 * table. With too many separate ranges in a WAL it forgets the oldest.
 */
export class SequenceCoverage {
  /** The sequence ranges of each WAL, by its number. They ascend, with gaps between them. */
  readonly #wals = new Map<number, Range[]>();
  /** The last sequence number in the WALs that were forgotten. */
  #forgottenEnd = 0n;
  /** The highest sequence number that was added. */
  #end: bigint | undefined;
  /** The newest WAL in which sequence numbers were skipped before a record, or -1. */
  #lastGapWal = -1;

  /** Records that a WAL has the sequence numbers from `first` to `last`, inclusive. */
  add(wal: number, first: bigint, last: bigint): void {
    if (last < first) return;
    if (this.#end !== undefined && first > this.#end + 1n) this.#lastGapWal = wal;
    if (last > (this.#end ?? -1n)) this.#end = last;

    const ranges = this.#wals.get(wal) ?? [];
    const newest = ranges.at(-1);
    if (newest === undefined) this.#wals.set(wal, ranges);
    // Nearly all records continue the ones before them.
    if (newest?.last === first - 1n) {
      newest.last = last;
      return;
    }

    // Merge the new range with all that it overlaps or adjoins.
    let at = ranges.length;
    while (at > 0 && ranges[at - 1]!.last + 1n >= first) at--;
    const merged = { first, last };
    let taken = 0;
    for (; at + taken < ranges.length; taken++) {
      const range = ranges[at + taken]!;
      if (range.first > last + 1n) break;
      if (range.first < merged.first) merged.first = range.first;
      if (range.last > merged.last) merged.last = range.last;
    }
    ranges.splice(at, taken, merged);
    if (ranges.length > INTERVALS_MAX) ranges.shift();
  }

  /**
   * Whether the WALs from number `oldestWal` on have all sequence numbers from `first` to `last`,
   * and also all between the end of the older WALs and `first`.
   */
  covers(oldestWal: number, first: bigint, last: bigint): boolean {
    const end = this.#endBelow(oldestWal);
    let next = end < first ? end + 1n : first;
    const wals = [...this.#wals].filter(([wal]) => wal >= oldestWal);
    for (const [, ranges] of wals.toSorted(([left], [right]) => left - right)) {
      const range = ranges.find((each) => each.first <= next && next <= each.last);
      if (range !== undefined) next = range.last + 1n;
    }
    return next > last;
  }

  /**
   * Whether the WALs from number `oldestWal` on, including forgotten ones, skip no sequence number
   * and reach at least `last`.
   */
  isGapless(oldestWal: number, last: bigint): boolean {
    return this.#lastGapWal < oldestWal && (this.#end ?? -1n) >= last;
  }

  /**
   * Forgets the ranges of the WALs before number `oldestWal`, except where they end. Call it when
   * no column family needs those WALs anymore.
   */
  forgetBelow(oldestWal: number): void {
    this.#forgottenEnd = this.#endBelow(oldestWal);
    for (const wal of this.#wals.keys()) {
      if (wal < oldestWal) this.#wals.delete(wal);
    }
  }

  /** Forgets everything. Call it after a gap, or after a reopen that reuses sequence numbers. */
  clear(): void {
    this.#wals.clear();
    this.#forgottenEnd = 0n;
    this.#end = undefined;
    this.#lastGapWal = -1;
  }

  /**
   * Returns the last sequence number in the WALs before number `oldestWal`, or 0 if none is known.
   */
  #endBelow(oldestWal: number): bigint {
    let end = this.#forgottenEnd;
    for (const [wal, ranges] of this.#wals) {
      const last = ranges.at(-1)?.last ?? 0n;
      if (wal < oldestWal && last > end) end = last;
    }
    return end;
  }
}
