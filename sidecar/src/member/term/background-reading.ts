import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";

/** Reads a value in the background, for a loop that must not wait for a disk that may hang. */
export class BackgroundReading<T> {
  readonly #read: () => Promise<T>;
  readonly #logger: Logger;
  #value: T | undefined;
  #isReading = false;

  constructor(read: () => Promise<T>, logger: Logger) {
    this.#read = read;
    this.#logger = logger;
  }

  /**
   * Returns the result of the last finished read, and starts a new read unless one is running.
   * Returns undefined if no read has finished yet, or if the last one failed.
   */
  next(): T | undefined {
    if (!this.#isReading) void this.#refresh();
    return this.#value;
  }

  /** Reads the value and stores it. After an error, it logs a warning and stores undefined. */
  async #refresh(): Promise<void> {
    this.#isReading = true;
    this.#value = await this.#read().catch((error: unknown) => {
      this.#logger.warn({ err: error }, `Can't tell what the master writes: ${messageOf(error)}`);
      return undefined;
    });
    this.#isReading = false;
  }
}
