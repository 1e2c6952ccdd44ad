import { assert } from "../../../base/assert.ts";
import type { Clock } from "../../../base/clock.ts";
import {
  rejectAll,
  SharedFlush,
  type Batch,
  type Waiter,
} from "../../../base/concurrency/shared-flush.ts";
import type { LogWriter } from "../../../log/log-types.ts";
import type { AppendQueue } from "../append/append-queue.ts";
import { barrierFailed } from "../ship-errors.ts";
import type { ShippedCut } from "../ship-types.ts";
import type { CutFindings } from "../source/master-files.ts";
import { GroupCommit } from "./group-commit.ts";
import type { Pacer } from "./pacer.ts";
import type { ShortOutcome, ShortRounds } from "./short-rounds.ts";

export interface BarriersDeps {
  readonly clock: Clock;
  readonly writer: LogWriter;
  readonly appendQueue: AppendQueue;
  readonly shortRounds: ShortRounds;
  readonly pacer: Pacer;
  /** Throws if nothing more can be shipped in this epoch. */
  readonly checkAlive: () => void;
  /** Called with each error of a round. */
  readonly onError: (error: unknown) => void;
}

/** A round whose data is not acknowledged yet. */
interface Unacknowledged {
  readonly callers: Waiter<ShippedCut>[];
  readonly findings: CutFindings;
  /** The earliest monotonic time at which its data may have been written. */
  readonly sinceMs: number;
}

/**
 * Keeps the callers of the barrier, from their call until the round that covers them is durable.
 *
 * With tails and a permit, it starts their short rounds itself, one at a time. Callers that arrive
 * in the meantime share the next one. In any other case the shipper's loop starts the round.
 */
export class Barriers {
  readonly waiting: SharedFlush<ShippedCut>;
  readonly groupCommit: GroupCommit;
  readonly #deps: BarriersDeps;
  /** Oldest first. */
  readonly #unacknowledged: Unacknowledged[] = [];

  constructor(deps: BarriersDeps) {
    this.#deps = deps;
    this.waiting = new SharedFlush();
    this.groupCommit = new GroupCommit(deps.clock, this.waiting);
  }

  /** Returns whether callers wait for a round that only the shipper's loop can start. */
  get needLoop(): boolean {
    return this.waiting.hasWaiters && !this.#startsRounds;
  }

  /** Returns the `sinceMs` of the oldest round that is not acknowledged, if there is one. */
  get unacknowledgedSinceMs(): number | undefined {
    return this.#unacknowledged[0]?.sinceMs;
  }

  /** Resolves the waiter once all that is on the disk now is durable, or rejects it on failure. */
  add(waiter: Waiter<ShippedCut>): void {
    this.waiting.add(waiter);
    if (this.#mayBeginRound) this.runShortRound();
    // If others wait already, something is new.
    else if (this.waiting.count === 1) this.#runSafely(() => this.#compare());
    if (this.needLoop) this.#deps.pacer.wake();
  }

  /**
   * Runs a short round, which serves all who wait. Returns false if a survey must do that instead.
   */
  runShortRound(): boolean {
    const { clock, pacer, shortRounds } = this.#deps;
    const startedMs = clock.monotonicMs();
    const isDone = this.#runSafely(() => shortRounds.run());
    if (isDone) pacer.recordSeen(startedMs);
    return isDone;
  }

  /**
   * Answers the callers of the round that has just ended, once all that the log writer has so far
   * is durable. Another member's claim after those entries does not take them back, and a claim
   * before them makes the callers fail.
   */
  answerWhenDurable(callers: Batch<ShippedCut>): void {
    const { appendQueue, pacer, shortRounds } = this.#deps;
    const { findings } = shortRounds;
    this.#unacknowledged.push({ callers: [...callers], findings, sinceMs: pacer.unseenSinceMs });
    appendQueue.whenSettled(this.#endOldestRound);
  }

  /** Answers the callers of the oldest round, and starts the round of those who wait. */
  readonly #endOldestRound = (): void => {
    const { appendQueue, shortRounds, pacer, onError } = this.#deps;
    const { callers, findings } = this.#unacknowledged.shift()!;
    try {
      appendQueue.throwIfFailed();
      this.#answer(callers, findings);
      if (callers.length > 0) this.groupCommit.recordAnswered(callers.length);
    } catch (error) {
      shortRounds.revoke();
      onError(error);
      rejectAll(callers, barrierFailed(error));
    }

    if (this.waiting.count === 0) return;
    if (this.#mayBeginRound) this.runShortRound();
    if (this.needLoop) pacer.wake();
  };

  /** Begins with the newest caller, because the answer to a proxy's last question answers all. */
  #answer(callers: Batch<ShippedCut>, findings: CutFindings): void {
    const answer = this.answerOf(findings);
    for (let index = callers.length - 1; index >= 0; index--) callers[index]?.resolve(answer);
  }

  /** Returns the answer to a barrier whose cut had these findings, and is durable. */
  answerOf({ absent, unprotectedFiles }: CutFindings): ShippedCut {
    return { position: this.#deps.writer.position, absent, unprotectedFiles };
  }

  /** Whether rounds start from here. A PUT request is worth the loop's wait for more callers. */
  get #startsRounds(): boolean {
    const { writer, shortRounds } = this.#deps;
    return writer.pieces?.hasTails === true && shortRounds.witnesses !== undefined;
  }

  /** Whether a round may begin now. Overlapping ones were 12 % slower with 50 clients. */
  get #mayBeginRound(): boolean {
    return this.#unacknowledged.length === 0 && this.#startsRounds;
  }

  /** Finds out whether the rounds so far cover the disk, so that a read needs no round of its own. */
  #compare(): "Unchanged" | "Changed" {
    return this.#deps.shortRounds.witnesses?.areUnchanged() === true ? "Unchanged" : "Changed";
  }

  /**
   * Runs `round`, and gives all who wait to the round that covers them, if there is one now.
   * Returns false after a doubt or an error, which the next survey meets again and reports.
   */
  #runSafely(round: () => ShortOutcome | "Changed"): boolean {
    const { shortRounds, checkAlive, onError } = this.#deps;
    try {
      checkAlive();
      const outcome = round();
      if (outcome === "Sent") this.answerWhenDurable(this.waiting.take());
      if (outcome === "Unchanged") this.#joinNewestRound();
      if (outcome !== "Doubt") return true;
    } catch (error) {
      onError(error);
    }
    shortRounds.revoke();
    return false;
  }

  /** Answers all who wait together with the newest round, or at once if that is acknowledged. */
  #joinNewestRound(): void {
    const { appendQueue, shortRounds } = this.#deps;
    const newest = this.#unacknowledged.at(-1);
    assert(newest !== undefined || !appendQueue.isBusy, "a draft in flight belongs to no round");
    const callers = this.waiting.take();
    if (newest === undefined) this.#answer(callers, shortRounds.findings);
    else for (const caller of callers) newest.callers.push(caller);
  }
}
