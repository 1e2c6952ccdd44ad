import type { Clock, Timer } from "../clock.ts";

/**
 * The abort reason for cancelling our own work. The default reason would create an exception with a
 * stack trace.
 */
export const CANCELLED = Symbol("cancelled");

/**
 * An abort controller that also aborts when one of its parent signals does, or after a time. Call
 * `close` when done, so that no listener stays on a long-lived parent and no timer keeps running.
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

  /** Returns the signal that aborts with this scope. */
  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  /** Closes the scope and aborts its signal. If it has already aborted, the first reason stays. */
  abort(reason: unknown): void {
    this.close();
    if (!this.signal.aborted) this.#controller.abort(reason);
  }

  /** Aborts in `ms` unless closed before. A second call replaces the timer of the first. */
  abortAfter(clock: Clock, ms: number, reason: () => unknown): void {
    this.#timer?.cancel();
    if (!this.signal.aborted) this.#timer = clock.after(ms, () => this.abort(reason()));
  }

  /** Stops listening to the parents and cancels the timer, without aborting the signal. */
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
  const { promise: aborted, reject } = Promise.withResolvers<never>();
  const onAbort = (): void => reject(signal.reason);
  if (signal.aborted) onAbort();
  else signal.addEventListener("abort", onAbort, { once: true });
  try {
    return await Promise.race([promise, aborted]);
  } finally {
    signal.removeEventListener("abort", onAbort);
  }
}

/** Sleeps for `ms` and returns true. Returns false as soon as `signal` aborts, without throwing. */
export async function pause(clock: Clock, ms: number, signal: AbortSignal): Promise<boolean> {
  try {
    await clock.sleep(ms, signal);
    return !signal.aborted;
  } catch (error) {
    if (signal.aborted) return false;
    throw error;
  }
}
