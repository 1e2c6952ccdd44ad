import type { Clock, Timer } from "../base/clock.ts";
import { Scope, untilAborted } from "../base/concurrency/scope.ts";
import { bucketStalled, type ErrorContext } from "./bucket-errors.ts";

/** The pause that every transfer is allowed before it counts as stalled. */
const SILENT_MS_MIN = 3000;
/** A transfer may also pause for this multiple of the longest pause in recent successful ones. */
const SILENT_FACTOR = 3;
/** The factor by which the remembered longest pause shrinks with each successful transfer. */
const REMEMBERED_SHARE = 0.9;
/**
 * The time between two checks. A pause is measured by counting checks and not by the clock, because
 * this process can't see progress while it is suspended.
 */
const CHECK_MS = 500;
/** How many stalled transfers are remembered. Beyond that, all are forgotten. */
const STALLED_MAX = 64;

/** An upload or download for `ProgressWatch` to watch. */
export interface Transfer {
  readonly context: ErrorContext;
  /** A name or offset that distinguishes this request from others for the same object. */
  readonly part?: number | string;
  readonly signal: AbortSignal | undefined;
  /** Additional time for work of the store that shows no progress, milliseconds. */
  readonly workMs?: number;
  /** Builds the error for a stalled transfer. The default is a `BucketTimeout`. */
  readonly error?: (silentMs: number) => Error;
}

/**
 * Aborts the transfers of one store that have stalled. The deadline of a transfer grows with its
 * size, so waiting for the deadline would take far too long.
 *
 * Buffers in the network can hide that a slow upload still makes progress. So an aborted transfer
 * may pause twice as long each time it is repeated, until in effect only its deadline limits it.
 */
export class ProgressWatch {
  readonly #clock: Clock;
  /** How often each transfer was aborted since it last succeeded. */
  readonly #stalls = new Map<string, number>();
  /** The longest pause in recent successful transfers. */
  #usualSilentMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Runs `work` and returns its result. `work` must call `onProgress` whenever bytes move. If it
   * doesn't for too long, its signal aborts and this method rejects at once, even if `work` hangs.
   * The outcome adjusts how long later transfers may pause.
   */
  async run<T>(
    { context, part = "", signal, workMs = 0, error }: Transfer,
    work: (signal: AbortSignal, onProgress: () => void) => Promise<T>,
  ): Promise<T> {
    const name = `${context.operation} ${context.key ?? ""} ${part}`;
    const stalls = this.#stalls.get(name) ?? 0;
    const usualMs = Math.max(SILENT_MS_MIN, SILENT_FACTOR * this.#usualSilentMs);
    const allowedMs = (usualMs + workMs) * 2 ** stalls;

    const scope = new Scope(...(signal === undefined ? [] : [signal]));
    let silentMs = 0;
    let longestMs = 0;
    let hasMoved = false;
    let timer: Timer;
    const check = (): void => {
      silentMs = hasMoved ? 0 : silentMs + CHECK_MS;
      hasMoved = false;
      longestMs = Math.max(longestMs, silentMs - workMs);
      if (silentMs < allowedMs) {
        timer = this.#clock.after(CHECK_MS, check);
      } else {
        if (this.#stalls.size >= STALLED_MAX) this.#stalls.clear();
        this.#stalls.set(name, stalls + 1);
        scope.abort(error?.(silentMs) ?? bucketStalled(context, silentMs));
      }
    };
    timer = this.#clock.after(CHECK_MS, check);

    try {
      const working = work(scope.signal, () => {
        hasMoved = true;
      });
      const result = await untilAborted(working, scope.signal);
      this.#stalls.delete(name);
      this.#usualSilentMs = Math.max(longestMs, this.#usualSilentMs * REMEMBERED_SHARE);
      return result;
    } catch (thrown) {
      scope.signal.throwIfAborted();
      throw thrown;
    } finally {
      timer.cancel();
      scope.close();
    }
  }
}
