import type { Logger } from "../../base/logger.ts";
import type { AcknowledgedWrites } from "../http/status-document.ts";

/** Logs once why acknowledged writes can be lost, when that ends, and each new caution. */
export class ProtectionLogger {
  readonly #logger: Logger;
  /** The reason in the last warning, until the writes are protected. */
  #warnedOf: string | undefined;
  #cautions: readonly string[] = [];

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** Undefined: this member is not primary. */
  log(writes: AcknowledgedWrites | undefined): void {
    if (writes === undefined) return;
    const { state, reason, message, cautions } = writes;
    // An adoption passes by itself, and has log lines of its own.
    if (state === "Unprotected" && reason !== this.#warnedOf && reason !== "Adopting") {
      this.#logger.warn({ reason }, `Acknowledged writes can be lost. ${message}`);
      this.#warnedOf = reason;
    } else if (state === "Protected" && this.#warnedOf !== undefined) {
      this.#logger.info({}, "Acknowledged writes are protected now");
      this.#warnedOf = undefined;
    }
    for (const caution of cautions)
      if (!this.#cautions.includes(caution)) this.#logger.warn({}, caution);
    if (cautions.length > 0) this.#cautions = cautions;
  }
}
