import { isKind, messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Problems } from "../../base/problems.ts";
import { isForeignHolder } from "./lease-record.ts";

export function leaseUnreachable(cause: unknown): MetaMasterError {
  const message = `It can't read or take the Lease: ${messageOf(cause)}`;
  const hint = cause instanceof MetaMasterError ? cause.hint : undefined;
  return new MetaMasterError("LeaseUnreachable", message, { cause, hint });
}

/** What keeps a candidate from the Lease. */
export class CandidateProblems {
  readonly #requests: Problems;
  readonly #holder: Problems;
  #hasFailed: boolean;
  /** Set from the second failure in a row. */
  unreachable: Error | undefined;

  /** `problems` must end with the candidate. */
  constructor(problems: Problems, unreachable?: Error) {
    this.unreachable = unreachable;
    this.#hasFailed = unreachable !== undefined;
    this.#requests = problems.until();
    this.#holder = problems.until();
  }

  failed(error: unknown): void {
    if (this.#hasFailed) this.unreachable = leaseUnreachable(error);
    if (this.#hasFailed || !isKind(error, "transient"))
      this.#requests.set("Election", error, "Can't read or take the Lease, retrying");
    this.#hasFailed = true;
  }

  succeeded(): void {
    this.#hasFailed = false;
    this.unreachable = undefined;
    this.#requests.clear("Election");
  }

  /**
   * No member can become primary while another program renews the Lease, though everything else
   * looks healthy.
   */
  heldBy(holder: string): void {
    if (!isForeignHolder(holder)) return this.#holder.clear("Election");
    const message = `The Lease is held by ${holder}, which is not a member. No member can become primary while it renews the Lease.`;
    this.#holder.set(
      "Election",
      new MetaMasterError("LeaseForeign", message, { details: { holder } }),
    );
  }
}
