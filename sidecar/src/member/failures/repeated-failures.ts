import type { Clock } from "../../base/clock.ts";
import { Backoff, exponentialBackoff } from "../../base/concurrency/backoff.ts";
import { codeOf, hasCode, MetaMasterError } from "../../base/errors.ts";
import type { FailedTerms } from "../rules/failed-terms.ts";
import type { HaltReason } from "../rules/halt-reasons.ts";
import type { MemberConfig } from "../member-config.ts";
import type { Role } from "../role-board.ts";

/** Why a member goes back to Syncing. */
export interface Resync {
  readonly reason: string;
  /** The error, if there is one. */
  readonly cause?: unknown;
  /** Failures of one kind count as repetitions. By default it is the code of `cause`. */
  readonly kind?: string | undefined;
  /** The member halts with this reason if the same failure comes back after a resync. */
  readonly haltIfRepeated?: HaltReason | undefined;
}

/** What a member does after a failure. */
export type AfterFailure =
  /** `pauseMs` is 0 the first time, and for a primary whose term has expired while it served. */
  | { readonly action: "Resync"; readonly pauseMs: number }
  | { readonly action: "Halt"; readonly reason: HaltReason };

interface Failure {
  readonly times: number;
  readonly reason: string;
}

/**
 * Keeps a member from failing in a tight loop. The first failure of a kind leads to a resync, in
 * which the member compares its disk with the log and repairs it. Each further one leads to a
 * longer pause, or to a halt.
 *
 * Failures are forgotten once the member has been standby or primary for a while. A growing log
 * would be no sign of health, because a looping member writes claims.
 */
export class RepeatedFailures {
  readonly #config: MemberConfig["repeatedFailures"];
  readonly #clock: Clock;
  readonly #failedTerms: FailedTerms;
  readonly #haltRetry: Backoff;
  /** The failures by kind, so that two alternating failures also count as repeated. */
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

  /**
   * Records a change of role, to measure the time as standby or primary after which failures are
   * forgotten. A halt forgets them at once.
   */
  recordRole(role: Role): void {
    this.#forgetIfOver();
    this.#isWorking = role === "Standby" || role === "Primary";
    // After the halt a resync gets a new chance.
    if (role === "Halted") this.#forget();
  }

  /** Returns whether a failure of this kind is still remembered, so that `add` would repeat it. */
  has(resync: Resync): boolean {
    this.#forgetIfOver();
    return this.#failures.has(kindOf(resync));
  }

  /** Records a failure, and decides whether to resync at once, to pause first, or to halt. */
  add(resync: Resync): AfterFailure {
    const { reason, cause, haltIfRepeated } = resync;
    this.#forgetIfOver();
    this.#workedMs = 0;

    const before = this.#failures.get(kindOf(resync));
    const failure = { times: (before?.times ?? 0) + 1, reason };
    this.#failures.set(kindOf(resync), failure);
    if (before === undefined) return { action: "Resync", pauseMs: 0 };

    // The reason includes the slot or the file, so a different reason means that the last resync
    // helped.
    if (haltIfRepeated !== undefined && reason === before.reason) {
      return { action: "Halt", reason: haltIfRepeated };
    }

    this.#repeated = failure;
    // A primary whose lease expired doesn't pause. Its disk may have the only copy of the last
    // writes, and a standby that has not noticed the outage would not wait for it.
    const isAhead =
      hasCode(cause, "LeadershipLost") && cause.details["expiredWhileServing"] === true;
    const pauseMs = isAhead ? 0 : exponentialBackoff(this.#config)(before.times);
    return { action: "Resync", pauseMs };
  }

  /** Returns how long a halted member waits before it retries. Each call advances the backoff. */
  nextHaltMs(): number {
    return this.#haltRetry.nextMs();
  }

  /** Returns a `FailureRepeated` error from the second failure of a kind until it is forgotten. */
  get problem(): MetaMasterError | undefined {
    this.#forgetIfOver();
    if (this.#repeated === undefined) return undefined;
    const { times, reason } = this.#repeated;
    const message = `This member has failed ${times} times in the same way, and waits longer each time: ${reason}`;
    return new MetaMasterError("FailureRepeated", message);
  }

  /**
   * Updates the time worked as standby or primary since the last failure. Once that reaches
   * `forgetAfterMs`, it forgets all failures and resets the backoff for halts.
   */
  #forgetIfOver(): void {
    const nowMs = this.#clock.monotonicMs();
    // The pause after a failed term is part of the loop, so it doesn't count as work.
    const fromMs = this.#countedMs + this.#failedTerms.pauseMs(this.#countedMs);
    if (this.#isWorking) this.#workedMs += Math.max(0, nowMs - fromMs);
    this.#countedMs = nowMs;

    if (this.#workedMs < this.#config.forgetAfterMs) return;
    this.#forget();
    this.#haltRetry.reset();
  }

  /** Forgets all failures, so that the next one counts as the first. */
  #forget(): void {
    this.#failures.clear();
    this.#repeated = undefined;
    this.#workedMs = 0;
  }
}

/** Returns the key under which a failure is counted: its `kind`, or else the code of its cause. */
function kindOf({ kind, cause }: Resync): string {
  return kind ?? codeOf(cause);
}
