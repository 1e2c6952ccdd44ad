import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";

/** A value from a disk that may hang, for a loop that must not wait for it. */
export class BackgroundReading<T> {
  readonly #read: () => Promise<T>;
  readonly #logger: Logger;
  #value: T | undefined;
  #isReading = false;

  constructor(read: () => Promise<T>, logger: Logger) {
    this.#read = read;
    this.#logger = logger;
  }

  /** What an earlier call has read; undefined: nothing yet, or it has failed. Reads again. */
  next(): T | undefined {
    if (!this.#isReading) void this.#refresh();
    return this.#value;
  }

  async #refresh(): Promise<void> {
    this.#isReading = true;
    this.#value = await this.#read().catch((error: unknown) => {
      this.#logger.warn({ err: error }, `Can't tell what the master writes: ${messageOf(error)}`);
      return undefined;
    });
    this.#isReading = false;
  }
}
