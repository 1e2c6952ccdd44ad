import { ENTRY_BODY_BYTES_MAX } from "./format/entry.ts";

/**
 * The time for the bytes of one put. A put may have only a third of the lease left, and uploads of
 * tables can take four fifths of the link at any moment.
 */
const TRANSFER_OF_LEASE = 1 / 16;
/** Smaller entries don't shorten the store's latency. So a put may take that much longer. */
const LATENCY_OF_LEASE_MAX = 1 / 4;
/** The rate that is assumed before the first put. */
const FIRST_BYTES_PER_MS = 512;
/** A put is evidence only for entries of up to so many times its size. */
const GROWTH_MAX = 8;
/** The put of such an entry measures the latency rather than the rate. */
const BODY_BYTES_MIN = 16 * 1024;

/**
 * Chooses the size of entries from the time that recent puts took. An entry renews the lease only
 * when it has arrived, and no heartbeat can overtake it. One sizer serves all terms of a process,
 * so the next term doesn't repeat a put that has cost the leadership.
 *
 * Sizes count before compression. Otherwise data that compresses well would never let them grow.
 */
export class EntrySizer {
  readonly #leaseMs: number;
  #bodyBytes: number;
  #latencyMs = 0;
  #lastSmallMs = 0;

  constructor(leaseMs: number) {
    this.#leaseMs = leaseMs;
    this.#bodyBytes = FIRST_BYTES_PER_MS * leaseMs * TRANSFER_OF_LEASE;
  }

  get bodyBytes(): number {
    return Math.floor(Math.min(ENTRY_BODY_BYTES_MAX, Math.max(BODY_BYTES_MIN, this.#bodyBytes)));
  }

  /** `ms` includes repeated requests. A put that was given up would have taken even longer. */
  putTook(bodyBytes: number, ms: number, isDurable: boolean): void {
    if (isDurable) this.#latencyMs = Math.min(this.#latencyMs, ms);
    const targetMs = this.#leaseMs * TRANSFER_OF_LEASE + this.#latencyMs;
    const fitting = bodyBytes * Math.min(GROWTH_MAX, targetMs / Math.max(1, ms));
    const isSmall = bodyBytes <= BODY_BYTES_MIN;
    // One stall of a small put says little about the rate.
    const lowest = isDurable && ms < this.#leaseMs / 3 ? this.bodyBytes / GROWTH_MAX : 0;
    if (ms > targetMs && !isSmall)
      this.#bodyBytes = Math.min(this.#bodyBytes, Math.max(fitting, lowest));
    if (!isDurable) return;
    if (ms <= targetMs) this.#bodyBytes = Math.max(this.#bodyBytes, fitting);
    if (!isSmall) return;
    // One stall is no latency, and a backlog has no small put that would correct it.
    this.#latencyMs = Math.min(ms, this.#lastSmallMs, this.#leaseMs * LATENCY_OF_LEASE_MAX);
    this.#lastSmallMs = ms;
  }
}
