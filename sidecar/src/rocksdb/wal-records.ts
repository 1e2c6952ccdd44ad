/** V8 keeps arrays of up to 64 bytes in its heap, where they cost much less. */
const START_CAPACITY = 8;
const HIGH = 2 ** 32;
const UNKNOWN = -1;
const noFloats = new Float64Array(0);
const noIntegers = new Uint32Array(0);

/**
 * Describes the WAL records that one `WalCursor.feed` has read, in columns. An object per record
 * would be too slow for two million records a second.
 */
export class WalRecords {
  #length = 0;
  #ends = noFloats;
  #sequencesLow = noIntegers;
  #sequencesHigh = noIntegers;
  #counts = noIntegers;
  #used = noFloats;

  get length(): number {
    return this.#length;
  }

  /** The file offset after the record. */
  end(index: number): number {
    return this.#at(this.#ends, index);
  }

  /** The sequence number in the header of the batch. */
  sequence(index: number): bigint {
    return (
      (BigInt(this.#at(this.#sequencesHigh, index)) << 32n) |
      BigInt(this.#at(this.#sequencesLow, index))
    );
  }

  /** The number of operations in the header of the batch. */
  count(index: number): number {
    return this.#at(this.#counts, index);
  }

  /** How many sequence numbers the record uses; undefined if unknown. See `SequenceCounter`. */
  sequencesUsed(index: number): number | undefined {
    const used = this.#at(this.#used, index);
    return used === UNKNOWN ? undefined : used;
  }

  /**
   * The last sequence number in use after the record: below `sequence` if it uses none, and equal
   * to it if the count is unknown.
   */
  lastSequence(index: number): bigint {
    const next = this.sequence(index) + BigInt(this.sequencesUsed(index) ?? 1);
    return next > 0n ? next - 1n : 0n;
  }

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

  /** For fast comparisons: exact up to 2^53, monotonic above. */
  approximateSequence(index: number): number {
    return this.#at(this.#sequencesHigh, index) * HIGH + this.#at(this.#sequencesLow, index);
  }

  #at(column: Float64Array | Uint32Array, index: number): number {
    if (index < 0 || index >= this.#length)
      throw new RangeError(`record ${index} of ${this.#length}`);
    return column[index]!;
  }

  #grow(): void {
    const capacity = Math.max(START_CAPACITY, this.#length * 4);
    this.#ends = grown(this.#ends, new Float64Array(capacity));
    this.#sequencesLow = grown(this.#sequencesLow, new Uint32Array(capacity));
    this.#sequencesHigh = grown(this.#sequencesHigh, new Uint32Array(capacity));
    this.#counts = grown(this.#counts, new Uint32Array(capacity));
    this.#used = grown(this.#used, new Float64Array(capacity));
  }
}

function grown<T extends Float64Array | Uint32Array>(from: T, to: T): T {
  to.set(from);
  return to;
}
