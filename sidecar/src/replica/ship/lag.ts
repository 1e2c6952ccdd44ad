/** Above this number, marks are merged in pairs, which can only make the lag look longer. */
const MARKS_MAX = 256;

/** A moment at which new bytes were seen on the disk. */
interface Mark {
  /** The total of all bytes that had been seen at `atMs`. */
  readonly seen: number;
  readonly atMs: number;
}

/**
 * Tracks how many bytes on the disk are not durable yet, and since when. Counts are cumulative over
 * all WALs and extra files.
 */
export class Lag {
  #marks: Mark[] = [];
  #seen = 0;
  #durable = 0;

  /** Adds bytes to the lag that were first seen on the disk at the monotonic time `atMs`. */
  recordSeen(bytes: number, atMs: number): void {
    if (bytes <= 0) return;
    this.#seen += bytes;
    this.#marks.push({ seen: this.#seen, atMs });
    // Keeping the older time of a pair never understates the age.
    if (this.#marks.length > MARKS_MAX) {
      this.#marks = this.#marks.flatMap((mark, index) => {
        const next = this.#marks[index + 1];
        if (index % 2 === 1) return [];
        return [{ seen: next?.seen ?? mark.seen, atMs: mark.atMs }];
      });
    }
  }

  /**
   * Removes the oldest `bytes` from the lag, because they are durable or a checkpoint has made them
   * obsolete.
   */
  recordSettled(bytes: number): void {
    this.#durable = Math.min(this.#seen, this.#durable + bytes);
    let first = this.#marks[0];
    while (first !== undefined && first.seen <= this.#durable) {
      this.#marks.shift();
      first = this.#marks[0];
    }
  }

  /** The total of all bytes that have left the lag. */
  get settledBytes(): number {
    return this.#durable;
  }

  /** The number of bytes that were seen on the disk and are not durable yet. */
  get bytes(): number {
    return this.#seen - this.#durable;
  }

  /**
   * Returns the seconds since the oldest byte that is not durable was first seen, or 0 if all are
   * durable.
   */
  seconds(nowMs: number): number {
    const first = this.#marks[0];
    return first === undefined ? 0 : Math.max(0, nowMs - first.atMs) / 1000;
  }
}
