export interface StoredRoundsDeps {
  /** Waits until the bucket has all rounds so far, and rejects if it never will. */
  readonly untilStored: () => Promise<void>;
  readonly onError: (error: unknown) => void;
}

/**
 * Tells the shipper up to which round the bucket has its writes. It keeps only the oldest and the
 * newest round that the bucket lacks, because there can be millions while it is unavailable.
 */
export class StoredRounds {
  readonly #deps: StoredRoundsDeps;
  #isWaiting = false;
  #newest: (() => void) | undefined;

  constructor(deps: StoredRoundsDeps) {
    this.#deps = deps;
  }

  /**
   * Calls `record` after the bucket has got everything that was appended so far. It may call the
   * function of a later round instead, so each must make the earlier ones unnecessary.
   */
  whenStored(record: () => void): void {
    this.#newest = record;
    if (!this.#isWaiting) void this.#waitForAll();
  }

  /** Waits for the newest round, again and again until none is left. Never rejects. */
  async #waitForAll(): Promise<void> {
    this.#isWaiting = true;
    try {
      while (this.#newest !== undefined) {
        const record = this.#newest;
        this.#newest = undefined;
        await this.#deps.untilStored();
        record();
      }
    } catch (error) {
      this.#deps.onError(error);
    }
    this.#isWaiting = false;
  }
}
