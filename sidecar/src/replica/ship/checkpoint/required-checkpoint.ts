import type { Logger } from "../../../base/logger.ts";
import type { CheckpointCause } from "../source/shipped-database.ts";

/** While a checkpoint is required, WAL is shipped only with one whose cut began after the cause. */
export class RequiredCheckpoint {
  readonly #logger: Logger;
  #cause: CheckpointCause | undefined;
  /** The `database` of each cause. */
  readonly #databases = new Set<string | undefined>();
  #version = 0;
  #gaps = 0;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** Undefined: none is required. */
  get cause(): CheckpointCause | undefined {
    return this.#cause;
  }

  /** Counts the causes. */
  get version(): number {
    return this.#version;
  }

  get gaps(): number {
    return this.#gaps;
  }

  concerns(database: string): boolean {
    return this.#databases.has(database) || this.#databases.has(undefined);
  }

  require(cause: CheckpointCause): void {
    this.#databases.add(cause.database);
    this.#version++;
    const { reason, message } = cause;
    const isGap = reason === "Gap";
    if (isGap && cause.isPrecaution !== true) {
      this.#gaps++;
      this.#logger.warn({ reason }, `WAL is missing, a checkpoint replaces it: ${message}`);
    } else this.#logger.info({ reason }, `A checkpoint is required before more WAL: ${message}`);
    // A gap is reported even if a checkpoint was required for another reason before.
    if (this.#cause === undefined || isGap) this.#cause = cause;
  }

  /** A checkpoint that was planned at `version` is in the log. */
  satisfy(version: number): void {
    if (version !== this.#version) return;
    this.#cause = undefined;
    this.#databases.clear();
  }
}
