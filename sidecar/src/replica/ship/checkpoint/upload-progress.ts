import type { Clock } from "../../../base/clock.ts";
import type { Digest } from "../../../log/format/entry.ts";

/** The first parts of a file are read at once, so a shorter measurement says little. */
const MEASURED_MS_MIN = 2000;
/** More than the tables of one checkpoint. */
const COUNTED_MAX = 100_000;

/** Counts the bytes that one epoch uploads, and measures their rate. */
export class UploadProgress {
  readonly #clock: Clock;
  #running = 0;
  #sinceMs = 0;
  #busyMs = 0;
  #sentBytes = 0;
  /** For each content, how much of it counts. */
  #counted = new Map<Digest, number>();
  /** It grows while an upload advances, and with each file that the bucket has already. */
  bytes = 0;
  /** When a standby with the same link will have all tables, monotonic. */
  downloadedMs = -Infinity;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Returns the bytes that count now. What fails and is repeated is no progress. */
  reached(sha256: Digest, end: number, counted = this.#counted): number {
    const bytes = Math.max(0, end - (counted.get(sha256) ?? 0));
    if (bytes > 0) counted.set(sha256, end);
    const [oldest] = counted.size > COUNTED_MAX ? counted.keys() : [];
    if (oldest !== undefined) counted.delete(oldest);
    this.bytes += bytes;
    return bytes;
  }

  /** The uploads in flight are given up. To repeat them is progress. */
  startOver(): void {
    this.#counted = new Map();
  }

  /** `put` reports up to which offset it has read its file. */
  async during(
    sha256: Digest,
    put: (onRead: (end: number) => void) => Promise<void>,
  ): Promise<void> {
    const [startMs, counted] = [this.#clock.monotonicMs(), this.#counted];
    if (this.#running++ === 0) this.#sinceMs = startMs;
    try {
      await put((end) => (this.#sentBytes += this.reached(sha256, end, counted)));
      this.downloadedMs = Math.max(this.downloadedMs, 2 * this.#clock.monotonicMs() - startMs);
    } finally {
      if (--this.#running === 0) this.#busyMs += this.#clock.monotonicMs() - this.#sinceMs;
    }
  }

  /** How long these bytes take at the rate so far. Undefined: the rate isn't known yet. */
  secondsFor(bytes: number): number | undefined {
    const ms = this.#busyMs + (this.#running > 0 ? this.#clock.monotonicMs() - this.#sinceMs : 0);
    if (ms < MEASURED_MS_MIN || this.#sentBytes === 0) return undefined;
    return Math.ceil((bytes / this.#sentBytes) * (ms / 1000));
  }
}
