import type { Clock, Timer } from "../clock.ts";
import { pause } from "../concurrency/scope.ts";
import { TimerClock } from "../system/timer-clock.ts";

/** A clock that only moves with `advance`. */
export class ManualClock extends TimerClock {
  #nowMs = 0;
  readonly #sleepers = new Set<{ untilMs: number; wake: () => void }>();

  monotonicMs(): number {
    return this.#nowMs;
  }

  wallMs(): number {
    return 1_800_000_000_000 + this.#nowMs;
  }

  after(ms: number, action: () => void): Timer {
    const sleeper = { untilMs: this.#nowMs + ms, wake: action };
    this.#sleepers.add(sleeper);
    return { cancel: () => void this.#sleepers.delete(sleeper) };
  }

  get sleeping(): number {
    return this.#sleepers.size;
  }

  advance(ms: number): void {
    this.#nowMs += ms;
    for (const sleeper of this.#sleepers) {
      if (sleeper.untilMs > this.#nowMs) continue;
      this.#sleepers.delete(sleeper);
      sleeper.wake();
    }
  }
}

/** A clock that jumps to the end of every sleep at once, and records it. */
export class JumpingClock implements Clock {
  #nowMs = 0;
  #wallStepMs = 0;
  readonly slept: number[] = [];

  monotonicMs(): number {
    return this.#nowMs;
  }

  wallMs(): number {
    return 1_800_000_000_000 + this.#nowMs + this.#wallStepMs;
  }

  async sleep(ms: number, signal?: AbortSignal): Promise<void> {
    signal?.throwIfAborted();
    this.slept.push(ms);
    this.#nowMs += ms;
  }

  after(ms: number, action: () => void): Timer {
    return afterSleep(this, ms, action);
  }

  /** Sets the time of day, like an administrator or a time service. */
  stepWall(byMs: number): void {
    this.#wallStepMs += byMs;
  }

  /** Time that passes outside a sleep. */
  spend(ms: number): void {
    this.#nowMs += ms;
  }
}

/** `after` for a clock that changes how it sleeps. */
export function afterSleep(clock: Clock, ms: number, action: () => void): Timer {
  const cancelled = new AbortController();
  void pause(clock, ms, cancelled.signal).then(() => cancelled.signal.aborted || action());
  return { cancel: () => cancelled.abort() };
}
