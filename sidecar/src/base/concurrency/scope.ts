import type { Clock, Timer } from "../clock.ts";

/** The reason for ending our own sleep. The default one is an exception with a stack trace. */
export const CANCELLED = Symbol("cancelled");

/**
 * A signal that aborts with its parents, after a time, or by itself. Call `close` when done: it
 * takes the listeners off long-lived parents and ends the timer.
 */
export class Scope {
  readonly #controller = new AbortController();
  readonly #parents: readonly AbortSignal[];
  readonly #onAbort: () => void;
  #timer: Timer | undefined;

  constructor(...parents: readonly AbortSignal[]) {
    this.#parents = parents;
    this.#onAbort = () => this.abort(parents.find((parent) => parent.aborted)?.reason);
    for (const parent of parents) {
      if (parent.aborted) this.abort(parent.reason);
      else parent.addEventListener("abort", this.#onAbort, { once: true });
    }
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  abort(reason: unknown): void {
    this.close();
    if (!this.signal.aborted) this.#controller.abort(reason);
  }

  /** Aborts in `ms` unless closed before. A second call replaces the timer of the first. */
  abortAfter(clock: Clock, ms: number, reason: () => unknown): void {
    this.#timer?.cancel();
    if (!this.signal.aborted) this.#timer = clock.after(ms, () => this.abort(reason()));
  }

  close(): void {
    for (const parent of this.#parents) parent.removeEventListener("abort", this.#onAbort);
    this.#timer?.cancel();
  }
}

/**
 * Settles as `promise`, or rejects with the signal's reason if that comes first; the outcome of
 * `promise` is then dropped.
 */
export async function untilAborted<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  const { promise: cut, reject } = Promise.withResolvers<never>();
  const onAbort = (): void => reject(signal.reason);
  if (signal.aborted) onAbort();
  else signal.addEventListener("abort", onAbort, { once: true });
  try {
    return await Promise.race([promise, cut]);
  } finally {
    signal.removeEventListener("abort", onAbort);
  }
}

/** Sleeps; returns false instead of throwing when aborted. */
export async function pause(clock: Clock, ms: number, signal: AbortSignal): Promise<boolean> {
  try {
    await clock.sleep(ms, signal);
    return !signal.aborted;
  } catch (error) {
    if (signal.aborted) return false;
    throw error;
  }
}
