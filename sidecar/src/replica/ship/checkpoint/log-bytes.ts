/**
 * Remembers the sizes of the newest log entries that this epoch wrote, for up to `slotsMax` slots.
 */
export class LogBytes {
  readonly #slotsMax: number;
  /**
   * Total bytes from the first recorded entry up to this slot. No slot between the oldest and the
   * newest is missing.
   */
  readonly #through = new Map<number, number>();
  #last: number | undefined;
  #total = 0;

  constructor(slotsMax: number) {
    this.#slotsMax = slotsMax;
  }

  /**
   * Records the size of the entry in `slot`. Call it in the order of the slots. A slot that is
   * skipped counts as 0 bytes.
   */
  record(slot: number, bytes: number): void {
    for (let between = this.#last ?? slot - 1; between < slot; between++) {
      this.#set(between, this.#total);
    }
    this.#total += bytes;
    this.#set(slot, this.#total);
    this.#last = slot;
  }

  /**
   * Returns the total bytes of the entries from `slot` to the newest one, or Infinity if `slot` is
   * older than what is remembered.
   */
  bytesSince(slot: number): number {
    if (this.#last !== undefined && slot > this.#last) return 0;
    const before = this.#through.get(slot - 1);
    return before === undefined ? Infinity : this.#total - before;
  }

  /** Returns the size in bytes of the entry in `slot`, or undefined if it is not known. */
  sizeOf(slot: number): number | undefined {
    const before = this.#through.get(slot - 1);
    const through = this.#through.get(slot);
    if (before === undefined || through === undefined || before === through) return undefined;
    return through - before;
  }

  /** Stores the running total at `slot`, and forgets the oldest slot if there are too many. */
  #set(slot: number, bytes: number): void {
    this.#through.set(slot, bytes);
    const [oldest] = this.#through.keys();
    if (this.#through.size > this.#slotsMax && oldest !== undefined) this.#through.delete(oldest);
  }
}
