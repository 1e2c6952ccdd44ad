import type { Scheduler } from "./scheduler.ts";

/** Transfers take turns. Each turn lasts at most this long. */
const TURN_MS = 20;

/** One direction of a machine's link. Concurrent transfers get equal shares of it. */
class Channel {
  /** All bytes that were sent, or are being sent. */
  sentBytes = 0;
  readonly #scheduler: Scheduler;
  readonly #bytesPerMs: number;
  #freeMs = 0;

  constructor(scheduler: Scheduler, bytesPerSecond: number) {
    this.#scheduler = scheduler;
    this.#bytesPerMs = bytesPerSecond / 1000;
  }

  /** Sends the first of these bytes after all earlier turns. Returns how many, and their delay. */
  takeTurn(bytesLeft: number): { readonly bytes: number; readonly ms: number } {
    const { nowMs } = this.#scheduler;
    const bytes = Math.min(bytesLeft, Math.ceil(TURN_MS * this.#bytesPerMs));
    this.#freeMs = Math.max(nowMs, this.#freeMs) + bytes / this.#bytesPerMs;
    this.sentBytes += bytes;
    return { bytes, ms: this.#freeMs - nowMs };
  }
}

export interface Link {
  readonly up: Channel;
  readonly down: Channel;
}

/** Undefined: bytes take no time. */
export function linkOf(scheduler: Scheduler, bytesPerSecond: number | undefined): Link | undefined {
  if (bytesPerSecond === undefined) return undefined;
  return {
    up: new Channel(scheduler, bytesPerSecond),
    down: new Channel(scheduler, bytesPerSecond),
  };
}
