import type { Clock } from "../../base/clock.ts";
import type { FileSystem } from "../../base/file-system.ts";
import { Backoff } from "../../base/concurrency/backoff.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";

/** This much unread WAL starts a round before `wal.maxDelay` is over. */
const EARLY_BYTES = 4 * 1024 * 1024;
/** How often the WALs are measured during one `wal.maxDelay`. */
const TICKS_PER_DELAY = 8;
const TICK_MS_MIN = 10;
/**
 * After this many rounds without new data, the pacer waits for a file watcher instead of the delay.
 */
const QUIET_ROUNDS = 4;
/** The longest wait for the file watcher, which may miss changes. */
const POLL_MS = 5_000;

export interface PacerDeps {
  readonly wal: { readonly maxDelayMs: number };
  /** Returns the directories to watch for changes. */
  readonly directories: () => readonly string[];
  /** Returns how many bytes of WAL on the disk were not read yet. */
  readonly peek: () => Promise<number>;
  /** Returns the milliseconds until a round is due even if nothing changes. */
  readonly dueInMs: () => number;
  /** Returns whether a round is needed at once, for example because a barrier waits. */
  readonly isUrgent: () => boolean;
}

/** The result of a round. */
export type Outcome = "shipped" | "nothing" | "failed";

/**
 * Decides when the shipper's next round begins:
 *
 * - at once, if a caller waits;
 * - after `wal.maxDelay`, while the master keeps writing;
 * - when a file watcher reports a change, while the master is idle.
 */
export class Pacer {
  readonly #fs: FileSystem;
  readonly #clock: Clock;
  readonly #deps: PacerDeps;
  readonly #wakes = new Notify();
  /** The count of `#wakes` when the last sleep ended. */
  #seenWakes = 0;
  /** The number of rounds in a row without new data. */
  #quietRounds = 0;
  readonly #backoff = new Backoff({ minMs: 100, maxMs: 5_000 });

  constructor(fs: FileSystem, clock: Clock, deps: PacerDeps) {
    this.#fs = fs;
    this.#clock = clock;
    this.#deps = deps;
  }

  /** Interrupts the current or next sleep of `pause`, so that an urgent round can begin at once. */
  wake(): void {
    this.#wakes.notify();
  }

  /**
   * Waits until the next round should begin, with a backoff after a failure. `outcome` and
   * `startedMs` (monotonic) describe the last round. Rejects if `signal` aborts.
   */
  async pause(outcome: Outcome, startedMs: number, signal: AbortSignal): Promise<void> {
    if (outcome === "failed") {
      await this.#sleep(this.#backoff.nextMs(), signal);
      return;
    }

    this.#backoff.reset();
    this.#quietRounds = outcome === "shipped" ? 0 : this.#quietRounds + 1;
    if (this.#deps.isUrgent()) return;
    if (this.#quietRounds < QUIET_ROUNDS) {
      await this.#waitForDelay(startedMs + this.#deps.wal.maxDelayMs, signal);
    } else {
      await this.#waitForChange(signal);
    }
  }

  /**
   * Waits until the monotonic time `untilMs`. Returns earlier if a round becomes urgent, or if
   * `EARLY_BYTES` of WAL are unread.
   */
  async #waitForDelay(untilMs: number, signal: AbortSignal): Promise<void> {
    const tickMs = Math.max(TICK_MS_MIN, this.#deps.wal.maxDelayMs / TICKS_PER_DELAY);
    for (;;) {
      const leftMs = untilMs - this.#clock.monotonicMs();
      if (leftMs <= 0) return;
      await this.#sleep(Math.min(tickMs, leftMs), signal);
      // The caller that woke us may have been served by the round before.
      if (this.#deps.isUrgent() || (await this.#deps.peek()) >= EARLY_BYTES) return;
    }
  }

  /**
   * Waits until a file changes, `wake` is called or a round is due, for at most `POLL_MS`. The file
   * watcher exists only during this wait, because it would slow down a busy master.
   */
  async #waitForChange(signal: AbortSignal): Promise<void> {
    let changed = false;
    const watch = this.#fs.watch(this.#deps.directories(), () => {
      changed = true;
      this.#wakes.notify();
    });

    try {
      // Look for writes from before the watcher existed.
      if ((await this.#deps.peek()) > 0) {
        changed = true;
      } else if (!this.#deps.isUrgent()) {
        await this.#sleep(Math.min(POLL_MS, this.#deps.dueInMs()), signal);
      }
    } finally {
      watch.close();
    }
    if (changed) this.#quietRounds = 0;
  }

  /**
   * Sleeps for `ms`, or until `wake` has been called since the last sleep. Rejects if `signal`
   * aborts.
   */
  async #sleep(ms: number, signal: AbortSignal): Promise<void> {
    const since = { notify: this.#wakes, since: this.#seenWakes };
    await sleepOrNotified(this.#clock, ms, since, signal);
    signal.throwIfAborted();
    this.#seenWakes = this.#wakes.count;
  }
}
