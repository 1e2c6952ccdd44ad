import { isKind, messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Problems } from "../../base/problems.ts";
import { isForeignHolder } from "./lease-record.ts";

/** Wraps a failed request to the API server in a `LeaseUnreachable` error, and keeps its hint. */
export function leaseUnreachable(cause: unknown): MetaMasterError {
  const message = `It can't read or take the Lease: ${messageOf(cause)}`;
  const hint = cause instanceof MetaMasterError ? cause.hint : undefined;
  return new MetaMasterError("LeaseUnreachable", message, { cause, hint });
}

/**
 * Reports why a candidate can't take the Lease: its requests to the API server fail, or another
 * program holds the Lease.
 */
export class CandidateProblems {
  readonly #requests: Problems;
  readonly #holder: Problems;
  #hasFailed: boolean;
  /** The `LeaseUnreachable` error. It is set from the second failed request in a row. */
  unreachable: Error | undefined;

  /**
   * `problems` must be scoped to the candidate's lifetime. `unreachable` is the error of the
   * previous candidate, which applies until a request succeeds.
   */
  constructor(problems: Problems, unreachable?: Error) {
    this.unreachable = unreachable;
    this.#hasFailed = unreachable !== undefined;
    this.#requests = problems.childUntil();
    this.#holder = problems.childUntil();
  }

  /**
   * Records a failed request to the API server, and reports it as a problem unless it is a first,
   * transient failure. The second failure in a row also sets `unreachable`.
   */
  recordFailure(error: unknown): void {
    if (this.#hasFailed) this.unreachable = leaseUnreachable(error);
    if (this.#hasFailed || !isKind(error, "transient")) {
      this.#requests.set("Election", error, "Can't read or take the Lease, retrying");
    }
    this.#hasFailed = true;
  }

  /** Records a successful request, which clears `unreachable` and the reported request failure. */
  recordSuccess(): void {
    this.#hasFailed = false;
    this.unreachable = undefined;
    this.#requests.clear("Election");
  }

  /**
   * Reports a problem if the Lease's holder is another program, and clears that problem otherwise.
   * No member can become primary while that program renews the Lease, although everything else
   * looks healthy.
   */
  recordHolder(holder: string): void {
    if (!isForeignHolder(holder)) return this.#holder.clear("Election");
    const message = `The Lease is held by ${holder}, which is not a member. No member can become primary while it renews the Lease.`;
    this.#holder.set(
      "Election",
      new MetaMasterError("LeaseForeign", message, { details: { holder } }),
    );
  }
}
