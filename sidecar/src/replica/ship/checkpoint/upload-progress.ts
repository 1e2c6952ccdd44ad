import type { Clock } from "../../../base/clock.ts";
import type { Digest } from "../../../log/format/entry.ts";

/**
 * How long uploads must have run before their rate is used. The first parts of a file are read at
 * once, so a shorter measurement says little.
 */
const MEASURED_MS_MIN = 2000;
/** How many files are remembered. This is more than the tables of one checkpoint. */
const COUNTED_MAX = 100_000;

/** Counts the bytes that one epoch uploads, and measures their rate. */
export class UploadProgress {
  readonly #clock: Clock;
  #running = 0;
  #sinceMs = 0;
  #busyMs = 0;
  #sentBytes = 0;
  /** How many bytes of each file were counted already, by its digest. */
  #counted = new Map<Digest, number>();
  /**
   * The progress so far. It grows while an upload advances, and with each file that the bucket has
   * already.
   */
  bytes = 0;
  /**
   * The monotonic time at which a standby with the same bandwidth will have downloaded all tables.
   */
  downloadedMs = -Infinity;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Records that the upload of a file has reached the offset `end`, and returns how much that adds
   * to `bytes`. Bytes that are sent again after a failure don't count twice.
   */
  advanceTo(sha256: Digest, end: number, counted = this.#counted): number {
    const bytes = Math.max(0, end - (counted.get(sha256) ?? 0));
    if (bytes > 0) counted.set(sha256, end);
    const [oldest] = counted.size > COUNTED_MAX ? counted.keys() : [];
    if (oldest !== undefined) counted.delete(oldest);
    this.bytes += bytes;
    return bytes;
  }

  /**
   * Forgets which bytes were counted, so that repeating an upload counts as progress. Call it when
   * the uploads in flight are given up.
   */
  startOver(): void {
    this.#counted = new Map();
  }

  /**
   * Runs the upload `put`, and records its progress and duration. `put` must call `onRead` with the
   * offset up to which it has read its file.
   */
  async measure(
    sha256: Digest,
    put: (onRead: (end: number) => void) => Promise<void>,
  ): Promise<void> {
    const startMs = this.#clock.monotonicMs();
    const counted = this.#counted;
    if (this.#running++ === 0) this.#sinceMs = startMs;
    try {
      await put((end) => {
        this.#sentBytes += this.advanceTo(sha256, end, counted);
      });
      // A standby's download begins now, and is assumed to take as long as the upload did.
      this.downloadedMs = Math.max(this.downloadedMs, 2 * this.#clock.monotonicMs() - startMs);
    } finally {
      if (--this.#running === 0) this.#busyMs += this.#clock.monotonicMs() - this.#sinceMs;
    }
  }

  /**
   * Estimates the seconds that an upload of `bytes` takes at the rate so far. Returns undefined if
   * the rate isn't known yet.
   */
  secondsFor(bytes: number): number | undefined {
    const ms = this.#busyMs + (this.#running > 0 ? this.#clock.monotonicMs() - this.#sinceMs : 0);
    if (ms < MEASURED_MS_MIN || this.#sentBytes === 0) return undefined;
    return Math.ceil((bytes / this.#sentBytes) * (ms / 1000));
  }
}
