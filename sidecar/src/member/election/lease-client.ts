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
  readonly stamp: string;
  /** Monotonic ms. */
  readonly sentMs: number;
}

/** More than can be in flight. A forgotten write can't be confirmed later. */
const writesMax = 32;

/**
 * Access to the Lease of one run, with a deadline for each call. It remembers recent writes by
 * their timestamp, to recognize them when an answer was lost.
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

  /** Call it just before a write is sent. */
  attempt(): LeaseWrite {
    const attempt = {
      stamp: uniqueTime(this.clock.wallMs(), this.#writeCount++),
      sentMs: this.clock.monotonicMs(),
    };
    this.#writes = [...this.#writes.slice(1 - writesMax), attempt];
    return attempt;
  }

  /** When the write with this timestamp was sent, if this run sent it. */
  sentMs(stamp: string): number | undefined {
    return this.#writes.find((attempt) => attempt.stamp === stamp)?.sentMs;
  }

  /** Undefined until `locate` has succeeded. */
  get location(): LeaseLocation | undefined {
    return this.#location;
  }

  /** Asks only once, because a pod doesn't outlive its namespace. */
  async locate(signal: AbortSignal): Promise<LeaseLocation> {
    return (this.#location ??= await this.call("reading the namespace", signal, (inner) =>
      this.#store.locate(inner),
    ));
  }

  read(signal: AbortSignal): Promise<StoredLease | undefined> {
    return this.call("reading the Lease", signal, (inner) => this.#store.read(inner));
  }

  /** `from`: the version to replace; undefined creates the Lease. */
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
   * Repeats a slow call while it still runs. Only one of several equal writes succeeds, because
   * each names the version that it replaces. The conflict of another one may come first: the caller
   * reads the Lease then, and finds its own timestamp.
   */
  async call<T>(
    what: string,
    signal: AbortSignal,
    work: (signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const { clock } = this;
    const ms = callTimeoutMs(this.leaseMs);
    return await withDeadline({ clock, ms, signal, what }, (inner) =>
      hedge({ clock, signal: inner, delayMs: () => ms / 3 }, work),
    );
  }
}
