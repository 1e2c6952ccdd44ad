import { ENTRY_BODY_BYTES_MAX } from "./format/entry.ts";

/**
 * The share of the lease that sending one entry's bytes should take. A PUT request may have only a
 * third of the lease left, and uploads of tables can take four fifths of the link at any moment.
 */
const TRANSFER_OF_LEASE = 1 / 16;
/**
 * The largest share of the lease that is allowed in addition for the store's latency, which smaller
 * entries would not shorten.
 */
const LATENCY_OF_LEASE_MAX = 1 / 4;
/** The rate that is assumed before the first put. */
const FIRST_BYTES_PER_MS = 512;
/** A fast PUT request only justifies entries of up to this many times its size. */
const GROWTH_MAX = 8;
/** The smallest target size. A PUT request this small measures latency rather than throughput. */
const BODY_BYTES_MIN = 16 * 1024;

/**
 * Chooses the size of entries from recent PUT latencies, so that a slow link doesn't cost the
 * primary its lease. An entry renews the lease only when it has arrived, and no heartbeat can
 * overtake it. One sizer serves all epochs of a process, so the next epoch doesn't repeat a size
 * that was too large.
 *
 * Sizes are measured before compression. Otherwise data that compresses well would never let them
 * grow.
 */
export class EntrySizer {
  readonly #leaseMs: number;
  #bodyBytes: number;
  /** The estimated part of a request's duration that doesn't depend on its size. */
  #latencyMs = 0;
  #lastSmallMs = 0;

  constructor(leaseMs: number) {
    this.#leaseMs = leaseMs;
    this.#bodyBytes = FIRST_BYTES_PER_MS * leaseMs * TRANSFER_OF_LEASE;
  }

  /** Returns the target size for the uncompressed body of the next entry, from 16 KiB to 8 MiB. */
  get bodyBytes(): number {
    return Math.floor(Math.min(ENTRY_BODY_BYTES_MAX, Math.max(BODY_BYTES_MIN, this.#bodyBytes)));
  }

  /**
   * Records how long it took to store an entry. The target size may shrink after a slow request,
   * and grow after a fast one. A body of up to 16 KiB never shrinks it, but updates the estimate of
   * the store's latency. `ms` includes retries. If `isDurable` is false, the request would have
   * taken even longer, so it can only shrink the target.
   */
  recordPutLatency(bodyBytes: number, ms: number, isDurable: boolean): void {
    if (isDurable) this.#latencyMs = Math.min(this.#latencyMs, ms);
    const targetMs = this.#leaseMs * TRANSFER_OF_LEASE + this.#latencyMs;
    const fitting = bodyBytes * Math.min(GROWTH_MAX, targetMs / Math.max(1, ms));
    const isSmall = bodyBytes <= BODY_BYTES_MIN;

    // One stall says little about the throughput, so it shrinks the target only by a limited
    // factor.
    const lowest = isDurable && ms < this.#leaseMs / 3 ? this.bodyBytes / GROWTH_MAX : 0;
    if (ms > targetMs && !isSmall) {
      this.#bodyBytes = Math.min(this.#bodyBytes, Math.max(fitting, lowest));
    }

    if (!isDurable) return;
    if (ms <= targetMs) this.#bodyBytes = Math.max(this.#bodyBytes, fitting);

    if (!isSmall) return;
    // Take the faster of the last two small requests. One stall is not the store's latency, and
    // during a backlog no small request would follow to correct it.
    this.#latencyMs = Math.min(ms, this.#lastSmallMs, this.#leaseMs * LATENCY_OF_LEASE_MAX);
    this.#lastSmallMs = ms;
  }
}
