import { messageOf, messageWithHint, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { isForeignHolder } from "./lease-record.ts";

export function leaseUnreachable(cause: unknown): MetaMasterError {
  const message = `It can't read or take the Lease: ${messageOf(cause)}`;
  const hint = cause instanceof MetaMasterError ? cause.hint : undefined;
  return new MetaMasterError("LeaseUnreachable", message, { cause, hint });
}

/** Logs once what keeps a candidate from the Lease, and keeps it for the status. */
export class CandidateProblems {
  readonly #logger: Logger;
  #error: unknown;
  #unreachable: MetaMasterError | undefined;
  #foreignHolder: MetaMasterError | undefined;
  #ledElsewhere: string | undefined;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  get lastError(): unknown {
    return this.#error ?? this.#foreignHolder;
  }

  /** Set from the second failure in a row. */
  get unreachable(): Error | undefined {
    return this.#unreachable;
  }

  failed(error: unknown): void {
    if (this.#error !== undefined) this.#unreachable = leaseUnreachable(error);
    const level = this.#error === undefined ? "warn" : "debug";
    this.#logger[level](
      { err: error },
      `Can't read or take the Lease, retrying: ${messageOf(error)}`,
    );
    this.#error = error;
  }

  succeeded(): void {
    if (this.#error !== undefined) this.#logger.info({}, "The Lease can be read and written again");
    this.#error = undefined;
    this.#unreachable = undefined;
  }

  /**
   * No member can become primary while another program renews the Lease, though everything else
   * looks healthy.
   */
  heldBy(holder: string): void {
    if (!isForeignHolder(holder)) this.#foreignHolder = undefined;
    else if (this.#foreignHolder?.details["holder"] !== holder) {
      this.#foreignHolder = new MetaMasterError(
        "LeaseForeign",
        `The Lease is held by ${holder}, which is not a member. No member can become primary while it renews the Lease.`,
        { details: { holder } },
      );
      this.#logger.warn({ err: this.#foreignHolder }, this.#foreignHolder.message);
    }
  }

  ledElsewhere(reason: Error | undefined): void {
    const text = reason && messageWithHint(reason);
    if (this.#ledElsewhere === text) return;
    this.#ledElsewhere = text;
    if (text !== undefined) this.#logger.warn({ err: reason }, text);
    else this.#logger.info({}, "The cluster is no longer led from elsewhere");
  }
}
