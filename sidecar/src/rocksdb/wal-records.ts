const HIGH = 2 ** 32;
const UNKNOWN = -1;
/** The place of each field among a record's numbers. */
const FIELD = { end: 0, low: 1, high: 2, count: 3, used: 4 } as const;
const FIELDS = 5;

/** Returns the sequence number that has these two halves of 32 bits. */
export function sequenceOf(low: number, high: number): bigint {
  return high === 0 ? BigInt(low) : (BigInt(high) << 32n) | BigInt(low);
}

/**
 * Describes the WAL records that one `WalCursor.feed` has read, in one array of numbers. An object
 * per record would be too slow for two million records per second.
 */
export class WalRecords {
  readonly #numbers: number[] = [];

  /** Returns the number of records. */
  get length(): number {
    return this.#numbers.length / FIELDS;
  }

  /** Returns the file offset after the record. */
  end(index: number): number {
    return this.#at(FIELD.end, index);
  }

  /** Returns the sequence number in the header of the record's batch. */
  sequence(index: number): bigint {
    return sequenceOf(this.#at(FIELD.low, index), this.#at(FIELD.high, index));
  }

  /** Returns the number of operations in the header of the record's batch. */
  count(index: number): number {
    return this.#at(FIELD.count, index);
  }

  /** Returns how many sequence numbers the record uses, if that is known. See `SequenceCounter`. */
  sequencesUsed(index: number): number | undefined {
    const used = this.#at(FIELD.used, index);
    return used === UNKNOWN ? undefined : used;
  }

  /**
   * Returns the last sequence number in use after the record. That is one below `sequence` if the
   * record uses none, and equal to `sequence` if the count is unknown.
   */
  lastSequence(index: number): bigint {
    const next = this.sequence(index) + BigInt(this.sequencesUsed(index) ?? 1);
    return next > 0n ? next - 1n : 0n;
  }

  /**
   * Appends a record that ends at file offset `end`, has `count` operations, and uses `used`
   * sequence numbers (undefined if unknown).
   */
  push(
    end: number,
    sequenceLow: number,
    sequenceHigh: number,
    count: number,
    used: number | undefined,
  ): void {
    this.#numbers.push(end, sequenceLow, sequenceHigh, count, used ?? UNKNOWN);
  }

  /**
   * Returns `sequence` as a number, for fast comparisons. It is exact up to 2^53, monotonic above.
   */
  approximateSequence(index: number): number {
    return this.#at(FIELD.high, index) * HIGH + this.#at(FIELD.low, index);
  }

  /** Returns a field of a record. Throws a RangeError if there is no such record. */
  #at(field: number, index: number): number {
    const value = this.#numbers[FIELDS * index + field];
    if (value === undefined) throw new RangeError(`record ${index} of ${this.length}`);
    return value;
  }
}
