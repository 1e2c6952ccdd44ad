/**
 * The first size of a column. V8 keeps arrays of up to 64 bytes in its heap, where they are cheap.
 */
const START_CAPACITY = 8;
const HIGH = 2 ** 32;
const UNKNOWN = -1;
const noFloats = new Float64Array(0);
const noIntegers = new Uint32Array(0);

/**
 * Describes the WAL records that one `WalCursor.feed` has read, with one typed array (a column) for
 * each field. An object per record would be too slow for two million records per second.
 */
export class WalRecords {
  #length = 0;
  #ends = noFloats;
  #sequencesLow = noIntegers;
  #sequencesHigh = noIntegers;
  #counts = noIntegers;
  #used = noFloats;

  /** Returns the number of records. */
  get length(): number {
    return this.#length;
  }

  /** Returns the file offset after the record. */
  end(index: number): number {
    return this.#at(this.#ends, index);
  }

  /** Returns the sequence number in the header of the record's batch. */
  sequence(index: number): bigint {
    return (
      (BigInt(this.#at(this.#sequencesHigh, index)) << 32n) |
      BigInt(this.#at(this.#sequencesLow, index))
    );
  }

  /** Returns the number of operations in the header of the record's batch. */
  count(index: number): number {
    return this.#at(this.#counts, index);
  }

  /** Returns how many sequence numbers the record uses, if that is known. See `SequenceCounter`. */
  sequencesUsed(index: number): number | undefined {
    const used = this.#at(this.#used, index);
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
    if (this.#length === this.#ends.length) this.#grow();
    const index = this.#length++;
    this.#ends[index] = end;
    this.#sequencesLow[index] = sequenceLow;
    this.#sequencesHigh[index] = sequenceHigh;
    this.#counts[index] = count;
    this.#used[index] = used ?? UNKNOWN;
  }

  /**
   * Returns `sequence` as a number, for fast comparisons. It is exact up to 2^53, monotonic above.
   */
  approximateSequence(index: number): number {
    return this.#at(this.#sequencesHigh, index) * HIGH + this.#at(this.#sequencesLow, index);
  }

  /** Returns a record's value in a column. Throws a RangeError if there is no such record. */
  #at(column: Float64Array | Uint32Array, index: number): number {
    if (index < 0 || index >= this.#length) {
      throw new RangeError(`record ${index} of ${this.#length}`);
    }
    return column[index]!;
  }

  /** Replaces all columns with larger copies. */
  #grow(): void {
    const capacity = Math.max(START_CAPACITY, this.#length * 4);
    this.#ends = grown(this.#ends, new Float64Array(capacity));
    this.#sequencesLow = grown(this.#sequencesLow, new Uint32Array(capacity));
    this.#sequencesHigh = grown(this.#sequencesHigh, new Uint32Array(capacity));
    this.#counts = grown(this.#counts, new Uint32Array(capacity));
    this.#used = grown(this.#used, new Float64Array(capacity));
  }
}

/** Copies `from` to the start of the larger array `to`, and returns `to`. */
function grown<T extends Float64Array | Uint32Array>(from: T, to: T): T {
  to.set(from);
  return to;
}
