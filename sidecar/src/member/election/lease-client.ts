import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/logger.ts";
import type { LeaseLocation, LeaseRecord, LeaseStore, StoredLease } from "./lease-store.ts";
import { callTimeoutMs } from "./lease-times.ts";
import { uniqueTime, type Holder } from "./lease-record.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { hedge } from "../../base/concurrency/hedge.ts";
import type { Problems } from "../../base/problems.ts";

/** A write whose outcome is not known yet: it may have happened, or still happen. */
export interface LeaseWrite {
  /** The unique timestamp that the write puts into the Lease. */
  readonly stamp: string;
  /** When the write was sent, in monotonic milliseconds. */
  readonly sentMs: number;
}

/**
 * How many recent writes are remembered. This is more than can be in flight, because a forgotten
 * write can't be confirmed later.
 */
const writesMax = 32;

/**
 * Reads and writes the Lease for one sidecar process, with a timeout for each call. It remembers
 * recent writes by their timestamp, to recognize them when an answer was lost.
 */
export class LeaseClient {
  readonly #store: LeaseStore;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly problems: Problems;
  readonly self: Holder;
  readonly leaseMs: number;
  #writeCount = 0;
  #writes: LeaseWrite[] = [];
  #location: LeaseLocation | undefined;

  constructor(
    self: Holder,
    leaseMs: number,
    components: {
      readonly store: LeaseStore;
      readonly clock: Clock;
      readonly logger: Logger;
      readonly problems: Problems;
    },
  ) {
    this.self = self;
    this.leaseMs = leaseMs;
    this.#store = components.store;
    this.clock = components.clock;
    this.logger = components.logger;
    this.problems = components.problems;
  }

  /**
   * Creates and remembers the unique timestamp and the send time of a write. It sends nothing, so
   * call it just before the write is sent.
   */
  registerWrite(): LeaseWrite {
    const attempt = {
      stamp: uniqueTime(this.clock.wallMs(), this.#writeCount++),
      sentMs: this.clock.monotonicMs(),
    };
    this.#writes = [...this.#writes.slice(1 - writesMax), attempt];
    return attempt;
  }

  /**
   * Returns when this process sent the write with this timestamp, or undefined if it is not one of
   * its recent writes.
   */
  sentMs(stamp: string): number | undefined {
    return this.#writes.find((attempt) => attempt.stamp === stamp)?.sentMs;
  }

  /** Returns the Lease's name and namespace, or undefined until `locate` has succeeded. */
  get location(): LeaseLocation | undefined {
    return this.#location;
  }

  /**
   * Looks up the Lease's name and namespace. The result is cached, because a pod doesn't outlive
   * its namespace.
   */
  async locate(signal: AbortSignal): Promise<LeaseLocation> {
    this.#location ??= await this.call("reading the namespace", signal, (inner) =>
      this.#store.locate(inner),
    );
    return this.#location;
  }

  /** Reads the Lease from the API server. Returns undefined if it doesn't exist. */
  read(signal: AbortSignal): Promise<StoredLease | undefined> {
    return this.call("reading the Lease", signal, (inner) => this.#store.read(inner));
  }

  /**
   * Replaces the version `from` of the Lease with `record`, or creates the Lease if `from` is
   * undefined. Rejects with `KubeConflict` if another write was faster. `what` describes the call
   * in a timeout error.
   */
  write(
    what: string,
    from: StoredLease | undefined,
    record: LeaseRecord,
    signal: AbortSignal,
  ): Promise<StoredLease> {
    return this.call(what, signal, (inner) =>
      from === undefined
        ? this.#store.create(record, inner)
        : this.#store.update(from, record, inner),
    );
  }

  /**
   * Runs `work` with a timeout, and starts it again in parallel if it is slow.
   *
   * Only one of several equal writes succeeds, because each specifies the version that it replaces.
   * The conflict of a duplicate may arrive before that success. The caller then reads the Lease,
   * and finds its own timestamp.
   */
  async call<T>(
    what: string,
    signal: AbortSignal,
    work: (signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const { clock } = this;
    const ms = callTimeoutMs(this.leaseMs);
    return await withDeadline({ clock, ms, signal, what }, (inner) =>
      hedge({ clock, signal: inner, delaysMs: [ms / 3, ms / 3] }, work),
    );
  }
}
