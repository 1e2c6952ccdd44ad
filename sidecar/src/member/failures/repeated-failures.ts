import type { Clock } from "../../base/clock.ts";
import { Backoff, exponentialBackoff } from "../../base/concurrency/backoff.ts";
import { codeOf, hasCode, MetaMasterError } from "../../base/errors.ts";
import type { FailedTerms } from "../rules/failed-terms.ts";
import type { HaltReason } from "./halt-reasons.ts";
import type { MemberConfig } from "../member-config.ts";
import type { Role } from "../role-board.ts";

/** Why a member goes back to Syncing. */
export interface Resync {
  readonly reason: string;
  /** The error, if there is one. */
  readonly cause?: unknown;
  /** Failures of one kind count as repetitions. By default it is the code of `cause`. */
  readonly kind?: string | undefined;
  /** Only a person can help if a resync doesn't. */
  readonly haltIfRepeated?: HaltReason | undefined;
}

export type AfterFailure =
  /** `pauseMs` is 0 the first time, and for a primary whose term has expired while it served. */
  | { readonly action: "Resync"; readonly pauseMs: number }
  | { readonly action: "Halt"; readonly reason: HaltReason };

interface Failure {
  readonly times: number;
  readonly reason: string;
}

/**
 * Keeps a member from looping (docs/decisions/0027). The first failure of a kind leads to a resync,
 * which repairs the disk. Each further one leads to a longer pause, or to a halt. Failures are
 * forgotten once the member has been standby or primary for a while: progress of the log proves
 * nothing, because a loop writes claims.
 */
export class RepeatedFailures {
  readonly #config: MemberConfig["repeatedFailures"];
  readonly #clock: Clock;
  readonly #failedTerms: FailedTerms;
  readonly #haltRetry: Backoff;
  /** By kind, so that two failures that take turns count too. */
  readonly #failures = new Map<string, Failure>();
  #repeated: Failure | undefined;
  /** Time as standby or primary since the last failure, up to `#countedMs`. */
  #workedMs = 0;
  #countedMs = 0;
  #isWorking = false;

  constructor(config: MemberConfig, clock: Clock, failedTerms: FailedTerms) {
    this.#config = config.repeatedFailures;
    this.#clock = clock;
    this.#failedTerms = failedTerms;
    this.#haltRetry = new Backoff(config.haltRetry);
  }

  entered(role: Role): void {
    this.#forgetIfOver();
    this.#isWorking = role === "Standby" || role === "Primary";
    // After the halt a resync gets a new chance.
    if (role === "Halted") this.#forget();
  }

  /** Whether `add` would count this as a repetition. */
  has(resync: Resync): boolean {
    this.#forgetIfOver();
    return this.#failures.has(kindOf(resync));
  }

  add(resync: Resync): AfterFailure {
    const { reason, cause, haltIfRepeated } = resync;
    this.#forgetIfOver();
    this.#workedMs = 0;
    const before = this.#failures.get(kindOf(resync));
    const failure = { times: (before?.times ?? 0) + 1, reason };
    this.#failures.set(kindOf(resync), failure);
    if (before === undefined) return { action: "Resync", pauseMs: 0 };
    // The reason names the slot or the file. With another one, the last resync has helped.
    if (haltIfRepeated !== undefined && reason === before.reason)
      return { action: "Halt", reason: haltIfRepeated };
    this.#repeated = failure;
    // The disk may have the only copy of the last writes, and a standby may have missed the outage.
    const isAhead =
      hasCode(cause, "LeadershipLost") && cause.details["expiredWhileServing"] === true;
    const pauseMs = isAhead ? 0 : exponentialBackoff(this.#config)(before.times);
    return { action: "Resync", pauseMs };
  }

  /** How long a halt that may end by itself lasts. Each one is longer than the last. */
  nextHaltMs(): number {
    return this.#haltRetry.nextMs();
  }

  /** Set from the second failure of a kind, until the failures are forgotten. */
  get problem(): MetaMasterError | undefined {
    this.#forgetIfOver();
    if (this.#repeated === undefined) return undefined;
    const { times, reason } = this.#repeated;
    const message = `This member has failed ${times} times in the same way, and waits longer each time: ${reason}`;
    return new MetaMasterError("FailureRepeated", message);
  }

  #forgetIfOver(): void {
    const nowMs = this.#clock.monotonicMs();
    // The wait after a released epoch is part of the loop.
    const fromMs = this.#countedMs + this.#failedTerms.pauseMs(this.#countedMs);
    if (this.#isWorking) this.#workedMs += Math.max(0, nowMs - fromMs);
    this.#countedMs = nowMs;
    if (this.#workedMs < this.#config.forgetAfterMs) return;
    this.#forget();
    this.#haltRetry.reset();
  }

  #forget(): void {
    this.#failures.clear();
    this.#repeated = undefined;
    this.#workedMs = 0;
  }
}

function kindOf({ kind, cause }: Resync): string {
  return kind ?? codeOf(cause);
}
