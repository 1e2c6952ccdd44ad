import type { Clock } from "../../base/clock.ts";
import type { Verdict } from "./protection.ts";

/** How long the first barrier may follow the first write, which can reach the bucket before it. */
const CALL_MS_MAX = 1000;
/**
 * How long a master that has called the barrier may keep writing without another call. Some writes
 * need no barrier because no client waits for them, such as those of a timer.
 */
const WITHOUT_BARRIER_MS_MAX = 60_000;

/** Observes whether a master with `durability: Async` calls the barrier after it writes. */
export class BarrierEvidence {
  readonly #clock: Clock;
  #hasCalled = false;
  /** The first and the last write since the last barrier, in monotonic ms. */
  #writes: { readonly firstMs: number; readonly lastMs: number } | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Forgets all recorded writes and barriers. Call it before each start of the master. */
  recordMasterStart(): void {
    this.#hasCalled = false;
    this.#writes = undefined;
  }

  /** Records the time of a write. Call it when new WAL bytes were uploaded. */
  recordShippedWal(): void {
    const nowMs = this.#clock.monotonicMs();
    this.#writes = { firstMs: this.#writes?.firstMs ?? nowMs, lastMs: nowMs };
  }

  /** Records that the master has called the barrier, which covers all writes so far. */
  recordBarrier(): void {
    this.#hasCalled = true;
    this.#writes = undefined;
  }

  /**
   * Returns `Barrier` if the master calls the barrier, `Async` if it writes without doing so, and
   * `NoWriteYet` if it is too early to tell. After its first call, a master counts as calling the
   * barrier unless its writes since the last call span a minute or more.
   */
  get verdict(): Verdict {
    const nowMs = this.#clock.monotonicMs();
    const { firstMs = nowMs, lastMs = nowMs } = this.#writes ?? {};
    if (this.#hasCalled) {
      return { reason: lastMs - firstMs < WITHOUT_BARRIER_MS_MAX ? "Barrier" : "Async" };
    }
    return { reason: nowMs - firstMs < CALL_MS_MAX ? "NoWriteYet" : "Async" };
  }
}
