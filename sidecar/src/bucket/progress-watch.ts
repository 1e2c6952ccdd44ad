import type { Clock, Timer } from "../base/clock.ts";
import { Scope, untilAborted } from "../base/concurrency/scope.ts";
import { bucketStalled, type ErrorContext } from "./bucket-errors.ts";

/** A transfer that stands still for so long is aborted, if the store is usually faster. */
const SILENT_MS_MIN = 3000;
/** Otherwise it may pause so many times longer than recent transfers that have succeeded. */
const SILENT_FACTOR = 3;
const REMEMBERED_SHARE = 0.9;
/** Checks are counted, not time: while this process is stopped, no progress can be seen. */
const CHECK_MS = 500;
const STALLED_MAX = 64;

export interface Transfer {
  readonly context: ErrorContext;
  /** Tells the requests for one object apart. */
  readonly part?: number | string;
  readonly signal: AbortSignal | undefined;
  /** Additional time for work of the store that shows no progress, milliseconds. */
  readonly workMs?: number;
  /** Default: `BucketTimeout`. */
  readonly error?: (silentMs: number) => Error;
}

/**
 * Aborts the transfers of one store that have stopped moving. Their deadline grows with their size,
 * so it would come far too late.
 *
 * Buffers on the way can hide that a slow upload still moves. So a transfer that was aborted gets
 * twice the time when it is repeated, and in the end only its deadline counts.
 */
export class ProgressWatch {
  readonly #clock: Clock;
  /** How often each transfer was aborted since it last succeeded. */
  readonly #stalls = new Map<string, number>();
  #usualSilentMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** `work` calls `onProgress` whenever bytes move. Rejects at once, even if `work` hangs. */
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
      if (silentMs < allowedMs) timer = this.#clock.after(CHECK_MS, check);
      else {
        if (this.#stalls.size >= STALLED_MAX) this.#stalls.clear();
        this.#stalls.set(name, stalls + 1);
        scope.abort(error?.(silentMs) ?? bucketStalled(context, silentMs));
      }
    };
    timer = this.#clock.after(CHECK_MS, check);
    try {
      const working = work(scope.signal, () => (hasMoved = true));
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
