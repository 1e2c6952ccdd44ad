import type { Clock, Timer } from "../../base/clock.ts";
import type { Resolvers } from "../../base/concurrency/resolvers.ts";
import { RecentMaximum } from "../../base/recent-maximum.ts";

/**
 * A piece is late after this multiple of the longest time that the tails have needed recently. It
 * then goes to the bucket, which may be faster. The limit adapts because each PUT request costs
 * money, so tails that are often slow must not cause one each time.
 */
const LATE_FACTOR = 2;
const LATE_MS_MIN = 20;
const LATE_MS_MAX = 400;

/** A piece whose sender waits until it is durable. */
interface Unconfirmed {
  readonly number: number;
  /** Monotonic. */
  readonly sentMs: number;
  /** See `PieceWriter.offer`. */
  readonly durable: Resolvers<number | undefined>;
}

/** The pieces for one successor that neither both tails nor the log have yet. */
export class UnconfirmedPieces {
  readonly #clock: Clock;
  readonly #onLate: (number: number) => void;
  /** Oldest first. */
  readonly #pieces: Unconfirmed[] = [];
  /** How long both tails took for a piece, if that was long enough to matter. */
  readonly #syncMs = new RecentMaximum();
  /** Runs until a piece may be late. It serves many pieces, because most take under a millisecond. */
  #timer: Timer | undefined;
  /** The number of the newest piece for which `onLate` was called. */
  #reported = 0;

  /** `onLate` is called with the number of each piece for which the tails take unusually long. */
  constructor(clock: Clock, onLate: (number: number) => void) {
    this.#clock = clock;
    this.#onLate = onLate;
  }

  /** Adds the piece that has just been sent. */
  add(piece: Unconfirmed): void {
    this.#pieces.push(piece);
    if (this.#timer === undefined) this.#reportLate();
  }

  /** Resolves the pieces up to this number, because both tails have them. */
  recordSynced(number: number, sentMs: number): void {
    const nowMs = this.#clock.monotonicMs();
    const ms = nowMs - sentMs;
    if (LATE_FACTOR * ms > LATE_MS_MIN) this.#syncMs.add(ms, nowMs);
    this.#resolveThrough(number, ms);
  }

  /** Resolves the pieces up to this number, because the log has them. */
  recordLogged(number: number): void {
    this.#resolveThrough(number, undefined);
  }

  /** Rejects all pieces, because the log takes no more entries. */
  rejectAll(error: unknown): void {
    for (const { durable } of this.#pieces.splice(0)) durable.reject(error);
  }

  #resolveThrough(number: number, ms: number | undefined): void {
    while ((this.#pieces[0]?.number ?? Infinity) <= number) {
      this.#pieces.shift()?.durable.resolve(ms);
    }
  }

  /** Reports the pieces that have become late, and starts the timer for the next one. */
  #reportLate(): void {
    const nowMs = this.#clock.monotonicMs();
    const usualMs = LATE_FACTOR * (this.#syncMs.at(nowMs) ?? 0);
    const lateMs = Math.min(LATE_MS_MAX, Math.max(LATE_MS_MIN, usualMs));

    this.#timer = undefined;
    for (const { number, sentMs } of this.#pieces.filter((each) => each.number > this.#reported)) {
      const leftMs = sentMs + lateMs - nowMs;
      // A timer may fire up to a millisecond early.
      if (leftMs >= 1) {
        this.#timer = this.#clock.after(leftMs, () => this.#reportLate());
        return;
      }
      this.#reported = number;
      this.#onLate(number);
    }
  }
}
