import type { Scheduler, Timer } from "./scheduler.ts";

/** A promise that never settles: a crashed process waits for it. */
export function never<T>(): Promise<T> {
  return new Promise<T>(() => {});
}

/**
 * One run of a simulated process. All its events (timers, I/O, responses) go through `deliver` or
 * `after`: a crashed process gets none, a frozen one gets them after the thaw, in order. A crash
 * can't stop code within a microtask, so every simulated component checks `alive` before it has an
 * effect.
 */
export class SimulatedProcess {
  readonly name: string;
  readonly #scheduler: Scheduler;
  #alive = true;
  #frozen = false;
  #paused = false;
  #deferred: (() => void)[] = [];
  #operationsLeft = Infinity;
  #onCrash: () => void = () => {};
  /** What the kernel does when the process has ended. */
  onEnd: (() => void) | undefined;

  constructor(scheduler: Scheduler, name: string) {
    this.#scheduler = scheduler;
    this.name = name;
  }

  get alive(): boolean {
    return this.#alive;
  }

  get frozen(): boolean {
    return this.#frozen;
  }

  after(delayMs: number, action: () => void): Timer {
    return this.#scheduler.after(delayMs, () => this.deliver(action));
  }

  deliver(action: () => void): void {
    if (!this.#alive) return;
    if (this.#frozen || this.#paused) this.#deferred.push(action);
    else action();
  }

  /** Schedules an event that also happens if the process has crashed. */
  afterDeath(delayMs: number, action: () => void): void {
    this.#scheduler.after(delayMs, action);
  }

  crash(): void {
    this.#alive = false;
    this.#deferred = [];
    this.onEnd?.();
    this.onEnd = undefined;
  }

  freeze(): void {
    this.#frozen = true;
  }

  thaw(): void {
    if (!this.#frozen) return;
    this.#frozen = false;
    this.#deliverDeferred();
  }

  /** SIGSTOP has stopped it. That is independent of a freeze, which hits the whole machine. */
  get paused(): boolean {
    return this.#paused;
  }

  pause(): void {
    this.#paused = true;
  }

  continue(): void {
    if (!this.#paused) return;
    this.#paused = false;
    this.#deliverDeferred();
  }

  #deliverDeferred(): void {
    const deferred = this.#deferred;
    this.#deferred = [];
    for (const action of deferred) this.after(0, action);
  }

  /**
   * Calls `onCrash` right before the `operations`-th disk or bucket operation from now on: a crash
   * between two system calls.
   */
  crashAtOperation(operations: number, onCrash: () => void): void {
    this.#operationsLeft = operations;
    this.#onCrash = onCrash;
  }

  /**
   * Called before every disk or bucket operation. False: the process has crashed and the operation
   * must have no effect.
   */
  beginOperation(): boolean {
    if (this.#alive && --this.#operationsLeft < 0) {
      this.#operationsLeft = Infinity;
      this.#onCrash();
    }
    return this.#alive;
  }
}
