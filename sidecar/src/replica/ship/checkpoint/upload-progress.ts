import type { Clock } from "../../../base/clock.ts";

/** The first parts of a file are read at once, so a shorter measurement says little. */
const MEASURED_MS_MIN = 2000;

/** Counts the bytes that one epoch uploads, and measures their rate. */
export class UploadProgress {
  readonly #clock: Clock;
  #running = 0;
  #sinceMs = 0;
  #busyMs = 0;
  #sentBytes = 0;
  /** It grows while an upload advances, and with each file that the bucket has already. */
  bytes = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Bytes that don't show the rate. */
  add(bytes: number): void {
    this.bytes += bytes;
  }

  /** `put` reports up to which offset it has read its file. */
  async during(put: (onRead: (end: number) => void) => Promise<void>): Promise<void> {
    if (this.#running++ === 0) this.#sinceMs = this.#clock.monotonicMs();
    let counted = 0;
    try {
      await put((end) => {
        const bytes = Math.max(0, end - counted);
        counted += bytes;
        this.#sentBytes += bytes;
        this.bytes += bytes;
      });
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
