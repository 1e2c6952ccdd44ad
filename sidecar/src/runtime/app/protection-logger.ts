import type { Logger } from "../../base/logger.ts";
import type { AcknowledgedWrites } from "../http/status-document.ts";

/** Logs each change in whether acknowledged writes are protected, without repeating itself. */
export class ProtectionLogger {
  readonly #logger: Logger;
  /** The reason in the last warning, until the writes are protected. */
  #warnedOf: string | undefined;
  #cautions: readonly string[] = [];

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /**
   * Logs what has changed since the last call: a new reason why acknowledged writes can be lost,
   * that they are protected again, and each new caution. Does nothing for undefined, which means
   * that this member is not primary.
   */
  log(writes: AcknowledgedWrites | undefined): void {
    if (writes === undefined) return;
    const { state, reason, message, cautions } = writes;
    if (state === "Unprotected" && reason !== this.#warnedOf) {
      this.#logger.warn({ reason }, `Acknowledged writes can be lost. ${message}`);
      this.#warnedOf = reason;
    } else if (state === "Protected" && this.#warnedOf !== undefined) {
      this.#logger.info({}, "Acknowledged writes are protected now");
      this.#warnedOf = undefined;
    }

    for (const caution of cautions) {
      if (!this.#cautions.includes(caution)) this.#logger.warn({}, caution);
    }
    if (cautions.length > 0) this.#cautions = cautions;
  }
}
