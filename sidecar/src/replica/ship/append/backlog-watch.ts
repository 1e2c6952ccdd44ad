import type { Clock } from "../../../base/clock.ts";
import { pause, Scope } from "../../../base/concurrency/scope.ts";
import type { LogWriter } from "../../../log/log-types.ts";

const CHECK_MS = 50;

/**
 * Tells a round whether it may wait for the bucket. With tails, writes continue while the bucket is
 * unavailable, so a round must not wait for an upload that its writes can do without.
 */
export class BacklogWatch {
  readonly #writer: Pick<LogWriter, "pieces">;
  readonly #clock: Clock;

  constructor({ writer, clock }: { writer: Pick<LogWriter, "pieces">; clock: Clock }) {
    this.#writer = writer;
    this.#clock = clock;
  }

  /** See `PieceWriter.hasTails`. */
  get hasTails(): boolean {
    return this.#writer.pieces?.hasTails === true;
  }

  /** See `PieceWriter.isBehind`. It is false without tails. */
  get isBehind(): boolean {
    return this.#writer.pieces?.isBehind === true;
  }

  /**
   * Returns the result of `work`, or undefined as soon as the log is behind or `ms` have passed.
   * `work` then keeps running, and its error is ignored.
   */
  async waitFor<T>(work: Promise<T>, ms = Infinity): Promise<T | undefined> {
    const scope = new Scope();
    try {
      return await Promise.race([work, this.#untilBehind(ms, scope.signal)]);
    } finally {
      scope.abort(new Error("the wait is over"));
    }
  }

  /** Waits until the log is no longer behind. Rejects if `signal` aborts. */
  async untilCaughtUp(signal: AbortSignal): Promise<void> {
    while (this.isBehind) await this.#clock.sleep(CHECK_MS, signal);
  }

  async #untilBehind(ms: number, signal: AbortSignal): Promise<undefined> {
    const untilMs = this.#clock.monotonicMs() + ms;
    while (await pause(this.#clock, CHECK_MS, signal)) {
      if (this.isBehind || this.#clock.monotonicMs() >= untilMs) break;
    }
    return undefined;
  }
}
