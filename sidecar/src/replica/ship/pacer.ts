import type { Clock } from "../../base/clock.ts";
import type { FileSystem } from "../../base/file-system.ts";
import { Backoff } from "../../base/concurrency/backoff.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";

/** This much is shipped without waiting for the delay. */
const EARLY_BYTES = 4 * 1024 * 1024;
const TICKS_PER_DELAY = 8;
const TICK_MS_MIN = 10;
/** After this many rounds without new data the watcher takes over. */
const QUIET_ROUNDS = 4;
/** A watcher may miss changes. */
const POLL_MS = 5_000;

export interface PacerDeps {
  readonly wal: { readonly maxDelayMs: number };
  readonly directories: () => readonly string[];
  /** Bytes of WAL on the disk that were not read yet. */
  readonly peek: () => Promise<number>;
  /** Milliseconds until a round is due although nothing has changed. */
  readonly dueInMs: () => number;
  /** A caller waits for a round. */
  readonly isUrgent: () => boolean;
}

/** The result of a round. */
export type Outcome = "shipped" | "nothing" | "failed";

/**
 * Decides when the next round begins: at once if a caller waits, after a delay while data flows,
 * when the watcher reports a change while nothing happens.
 */
export class Pacer {
  readonly #fs: FileSystem;
  readonly #clock: Clock;
  readonly #deps: PacerDeps;
  readonly #wakes = new Notify();
  /** The count of `#wakes` when the last sleep ended. */
  #seenWakes = 0;
  #quiet = 0;
  readonly #backoff = new Backoff({ minMs: 100, maxMs: 5_000 });

  constructor(fs: FileSystem, clock: Clock, deps: PacerDeps) {
    this.#fs = fs;
    this.#clock = clock;
    this.#deps = deps;
  }

  wake(): void {
    this.#wakes.notify();
  }

  /** After a round that began at `startedMs`. */
  async pause(outcome: Outcome, startedMs: number, signal: AbortSignal): Promise<void> {
    if (outcome === "failed") {
      await this.#sleep(this.#backoff.nextMs(), signal);
      return;
    }
    this.#backoff.reset();
    this.#quiet = outcome === "shipped" ? 0 : this.#quiet + 1;
    if (this.#deps.isUrgent()) return;
    if (this.#quiet < QUIET_ROUNDS) await this.#flow(startedMs + this.#deps.wal.maxDelayMs, signal);
    else await this.#idle(signal);
  }

  /** Measures the WALs until the delay is over or much was written. */
  async #flow(untilMs: number, signal: AbortSignal): Promise<void> {
    const tickMs = Math.max(TICK_MS_MIN, this.#deps.wal.maxDelayMs / TICKS_PER_DELAY);
    for (;;) {
      const leftMs = untilMs - this.#clock.monotonicMs();
      if (leftMs <= 0) return;
      await this.#sleep(Math.min(tickMs, leftMs), signal);
      // The caller that woke us may have been served by the round before.
      if (this.#deps.isUrgent() || (await this.#deps.peek()) >= EARLY_BYTES) return;
    }
  }

  /** The watcher exists only while nothing happens: it would slow down a busy master. */
  async #idle(signal: AbortSignal): Promise<void> {
    let changed = false;
    const watch = this.#fs.watch(this.#deps.directories(), () => {
      changed = true;
      this.#wakes.notify();
    });
    try {
      // Changes before the watcher existed.
      if ((await this.#deps.peek()) > 0) changed = true;
      else if (!this.#deps.isUrgent())
        await this.#sleep(Math.min(POLL_MS, this.#deps.dueInMs()), signal);
    } finally {
      watch.close();
    }
    if (changed) this.#quiet = 0;
  }

  /** Until `ms` have passed or `wake` was called since the last sleep. Rejects when aborted. */
  async #sleep(ms: number, signal: AbortSignal): Promise<void> {
    const since = { notify: this.#wakes, since: this.#seenWakes };
    await sleepOrNotified(this.#clock, ms, since, signal);
    signal.throwIfAborted();
    this.#seenWakes = this.#wakes.count;
  }
}
