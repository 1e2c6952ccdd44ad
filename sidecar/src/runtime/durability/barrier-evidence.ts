import type { Clock } from "../../base/clock.ts";
import type { Verdict } from "./protection.ts";

/** A write may reach the bucket before the master calls the barrier for it. */
const CALL_MS_MAX = 1000;
/** No client waits for some writes, such as those of a timer. */
const WITHOUT_BARRIER_MS_MAX = 60_000;

/** With `durability: Async`: whether this run of the master calls the barrier after it writes. */
export class BarrierEvidence {
  readonly #clock: Clock;
  #hasCalled = false;
  /** The first and the last write since the last barrier, in monotonic ms. */
  #writes: { readonly firstMs: number; readonly lastMs: number } | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  masterStarting(): void {
    this.#hasCalled = false;
    this.#writes = undefined;
  }

  walShipped(): void {
    const nowMs = this.#clock.monotonicMs();
    this.#writes = { firstMs: this.#writes?.firstMs ?? nowMs, lastMs: nowMs };
  }

  barrierServed(): void {
    this.#hasCalled = true;
    this.#writes = undefined;
  }

  get verdict(): Verdict {
    const nowMs = this.#clock.monotonicMs();
    const { firstMs = nowMs, lastMs = nowMs } = this.#writes ?? {};
    if (this.#hasCalled)
      return { reason: lastMs - firstMs < WITHOUT_BARRIER_MS_MAX ? "Barrier" : "Async" };
    return { reason: nowMs - firstMs < CALL_MS_MAX ? "NoWriteYet" : "Async" };
  }
}
