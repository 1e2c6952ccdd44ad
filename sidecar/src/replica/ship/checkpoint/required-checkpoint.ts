import type { Logger } from "../../../base/logger.ts";
import type { CheckpointCause } from "../source/shipped-database.ts";

/**
 * Tracks whether a checkpoint is required because WAL alone can't continue the log, for example
 * after a WAL was lost. While that is so, WAL is shipped only as part of a checkpoint whose cut
 * began after the cause.
 */
export class RequiredCheckpoint {
  readonly #logger: Logger;
  #cause: CheckpointCause | undefined;
  /** The databases that the open causes concern. Undefined stands for all databases. */
  readonly #databases = new Set<string | undefined>();
  #version = 0;
  #gaps = 0;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** Why a checkpoint is required, or undefined if none is. */
  get cause(): CheckpointCause | undefined {
    return this.#cause;
  }

  /** The number of calls of `require` so far. Callers compare it to notice a new cause. */
  get version(): number {
    return this.#version;
  }

  /** How often in this epoch a checkpoint was required because WAL was missing. */
  get gaps(): number {
    return this.#gaps;
  }

  /** Returns whether a checkpoint is required that must include this database. */
  concerns(database: string): boolean {
    return this.#databases.has(database) || this.#databases.has(undefined);
  }

  /**
   * Requires a checkpoint before any more WAL is shipped. It raises `version`, and logs the cause.
   */
  require(cause: CheckpointCause): void {
    this.#databases.add(cause.database);
    this.#version++;

    const { reason, message } = cause;
    const isGap = reason === "Gap";
    if (isGap && cause.isPrecaution !== true) {
      this.#gaps++;
      this.#logger.warn({ reason }, `WAL is missing, a checkpoint replaces it: ${message}`);
    } else {
      this.#logger.info(
        { reason },
        `A checkpoint is required before more WAL is shipped: ${message}`,
      );
    }

    // A gap is reported even if a checkpoint was required for another reason before.
    if (this.#cause === undefined || isGap) this.#cause = cause;
  }

  /**
   * Clears the requirement after a checkpoint that was planned at `version`. Does nothing if
   * another cause has come up since.
   */
  satisfy(version: number): void {
    if (version !== this.#version) return;
    this.#cause = undefined;
    this.#databases.clear();
  }
}
