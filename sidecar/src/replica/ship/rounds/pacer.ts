import type { Clock } from "../../../base/clock.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import { Backoff } from "../../../base/concurrency/backoff.ts";
import { Notify, sleepOrNotified } from "../../../base/concurrency/notify.ts";
import type { AppendedWrites } from "../append/append-queue.ts";
import { Streaming } from "./streaming.ts";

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
  /** Returns whether small writes currently go to the tails of the primary and the successor. */
  readonly hasTails: () => boolean;
}

/** What the pacer needs to know of a round that has ended. */
export interface Round extends AppendedWrites {
  /** A round is `interrupted` if a checkpoint became required before it had shipped its cut. */
  readonly outcome: "completed" | "interrupted" | "failed";
  /** The monotonic time just before the round measured the files. */
  readonly startedMs: number;
}

/**
 * Decides when the shipper's next round begins:
 *
 * - at once, if a caller waits;
 * - after `wal.maxDelay`, while the master keeps writing;
 * - much sooner, while those writes are streamed to the successor;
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
  /** The monotonic time of the last new data, or of the last change that the watcher reported. */
  #activeMs: number;
  #unseenSinceMs: number;
  /** The file watcher. It exists only while the master is idle, because it slows down a busy one. */
  #watch: ReturnType<FileSystem["watch"]> | undefined;
  /** Whether the file watcher has reported a change since the last pause began. */
  #hasChanged = false;
  readonly #streaming: Streaming;
  readonly #backoff = new Backoff({ minMs: 100, maxMs: 5_000 });

  constructor(fs: FileSystem, clock: Clock, deps: PacerDeps) {
    this.#fs = fs;
    this.#clock = clock;
    this.#deps = deps;
    this.#activeMs = clock.monotonicMs();
    this.#unseenSinceMs = this.#activeMs;
    this.#streaming = new Streaming(deps.wal);
  }

  /**
   * The earliest monotonic time at which the master may have written something that no completed
   * round has seen. That is the start of the last completed round, or the later moment at which the
   * file watcher reported the first change.
   */
  get unseenSinceMs(): number {
    return this.#unseenSinceMs;
  }

  /** Whether a round has found nothing new, and the file watcher has reported no change since. */
  get isIdle(): boolean {
    return this.#watch !== undefined && this.#quietRounds >= QUIET_ROUNDS;
  }

  /** Records that a round has seen all that the master wrote before the monotonic time `atMs`. */
  recordSeen(atMs: number): void {
    this.#unseenSinceMs = Math.max(this.#unseenSinceMs, atMs);
  }

  /** Interrupts the current or next sleep of `pause`, so that an urgent round can begin at once. */
  wake(): void {
    this.#wakes.notify();
  }

  /**
   * Waits until the next round should begin, with a backoff if the last round has failed. Rejects
   * if `signal` aborts.
   */
  async pause(last: Round, signal: AbortSignal): Promise<void> {
    if (last.outcome === "failed") {
      await this.backOff(signal);
      return;
    }

    const nowMs = this.#clock.monotonicMs();
    this.#backoff.reset();
    if (last.outcome === "completed") this.recordSeen(last.startedMs);
    this.#streaming.recordRound({ ...last, endedMs: nowMs, hasTails: this.#deps.hasTails() });
    const isActive = last.hasWrites || last.outcome === "interrupted" || this.#hasChanged;
    if (isActive) this.#recordActivity();
    else this.#quietRounds++;

    if (this.#deps.isUrgent()) return;
    if (this.#watch !== undefined) {
      await this.#sleep(Math.min(this.#pollMs, this.#deps.dueInMs()), signal);
      return;
    }

    await this.#waitForDelay(last.startedMs, signal);
    // The watcher starts before the last quiet round, so that no write falls between the two.
    if (this.#quietRounds >= QUIET_ROUNDS - 1) this.#startWatching();
  }

  /** Ends the file watcher. Call it when no more rounds will follow. */
  stopWatching(): void {
    this.#watch?.close();
    this.#watch = undefined;
  }

  /** Waits after a failure, and longer after each further one. Rejects if `signal` aborts. */
  async backOff(signal: AbortSignal): Promise<void> {
    this.stopWatching();
    await this.#sleep(this.#backoff.nextMs(), signal);
  }

  #recordActivity(): void {
    this.stopWatching();
    this.#hasChanged = false;
    this.#quietRounds = 0;
    this.#activeMs = this.#clock.monotonicMs();
  }

  /**
   * Waits until a round is due after the one that began at `startedMs`, or after any later round of
   * a barrier. Returns earlier if a round becomes urgent, or if `EARLY_BYTES` of WAL are unread.
   */
  async #waitForDelay(startedMs: number, signal: AbortSignal): Promise<void> {
    const tickMs = Math.max(TICK_MS_MIN, this.#deps.wal.maxDelayMs / TICKS_PER_DELAY);
    const intervalMs = this.#streaming.roundIntervalMs;
    const leftMs = (): number =>
      Math.max(startedMs, this.#unseenSinceMs) + intervalMs - this.#clock.monotonicMs();

    while (leftMs() > 0) {
      const seenMs = this.#unseenSinceMs;
      await this.#sleep(Math.min(tickMs, leftMs()), signal);
      // The caller that woke us may have been served by the round before.
      if (this.#deps.isUrgent() || leftMs() <= 0) return;
      if (seenMs === this.#unseenSinceMs && (await this.#deps.peek()) >= EARLY_BYTES) return;
    }
  }

  /** Starts a file watcher, which ends the current sleep and itself at the first change. */
  #startWatching(): void {
    // The master counts as idle only after one more round has found nothing while the watcher ran.
    this.#quietRounds = QUIET_ROUNDS - 1;
    this.#watch = this.#fs.watch(this.#deps.directories(), () => {
      if (this.isIdle) this.#unseenSinceMs = this.#clock.monotonicMs();
      this.stopWatching();
      this.#hasChanged = true;
      this.#wakes.notify();
    });
  }

  /**
   * The longest wait for the file watcher. The watcher misses writes through a memory mapping, and
   * with streaming it starts within a tenth of a second after the last write. So for the first few
   * `wal.maxDelay` after a write, a round still runs after each of them.
   */
  get #pollMs(): number {
    const { maxDelayMs } = this.#deps.wal;
    const idleMs = this.#clock.monotonicMs() - this.#activeMs;
    return idleMs < (QUIET_ROUNDS - 1) * maxDelayMs ? Math.min(maxDelayMs, POLL_MS) : POLL_MS;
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
