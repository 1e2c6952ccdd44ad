import { messageOf } from "../../base/errors.ts";
import type { MemberDeps } from "../member-deps.ts";
import type { FailoverRecord, FailoverTimer } from "../status/failover-record.ts";
import type { StatusRecord } from "../status/status-record.ts";

interface TakeoverDeps extends Pick<MemberDeps, "logger" | "hooks" | "records"> {
  readonly status: Pick<StatusRecord, "failovers">;
  /** See `Term.track`. */
  readonly track: (work: Promise<void>) => Promise<void>;
}

type Who = Pick<FailoverRecord, "from" | "to" | "epoch" | "slot">;

/** Keeps the record of the takeover that began a term up to date, in the status and on the disk. */
export class Takeover {
  readonly who: Who;
  readonly timer: FailoverTimer;
  readonly #deps: TakeoverDeps;
  /** Undefined until the master has been healthy. */
  #record: FailoverRecord | undefined;

  constructor(who: Who, timer: FailoverTimer, deps: TakeoverDeps) {
    this.who = who;
    this.timer = timer;
    this.#deps = deps;
  }

  /** Returns whether the master has been healthy in this term. */
  get isComplete(): boolean {
    return this.#record !== undefined;
  }

  /**
   * Completes the takeover once the master is healthy: adds its record to the status, logs it, and
   * stores it. Only the first call has an effect.
   */
  complete(): void {
    const { status, logger } = this.#deps;
    this.timer.recordOpened();
    if (this.#record !== undefined) return;

    this.#record = this.timer.toRecord(this.who);
    status.failovers = [...status.failovers.slice(-19), this.#record];
    logger.info({ ...this.#record }, `Primary of epoch ${this.who.epoch}`);
    this.#publish(this.#record);
  }

  /** Records a durable write. The first one ends the wait for a client. */
  recordWrite(): void {
    if (this.timer.recordFirstWrite()) this.#update();
  }

  /** Records a barrier that has succeeded. The first one ends the last phase. */
  recordReply(waitedMs: number): void {
    if (this.timer.recordFirstReply(waitedMs)) this.#update();
  }

  /** Records that the Service selects this member, which ends the takeover for its clients. */
  recordInService(): void {
    if (this.timer.recordInService()) this.#update();
  }

  /** Records when clients were last served before this term (monotonic). */
  recordOutageStart(sinceMs: number): void {
    this.timer.recordOutageStart(sinceMs);
    this.#update();
  }

  /** Publishes the record again with the latest phase. Does nothing before the master is healthy. */
  #update(): void {
    if (this.#record === undefined) return;
    const { status } = this.#deps;
    const record = { ...this.timer.toRecord(this.who), atWallMs: this.#record.atWallMs };
    status.failovers = status.failovers.map((each) => (each === this.#record ? record : each));
    this.#record = record;
    this.#publish(record);
  }

  /** Passes the record to the hook, and stores the list of failovers in the background. */
  #publish(record: FailoverRecord): void {
    const { hooks, records, logger, status, track } = this.#deps;
    hooks?.failover?.(record);
    void track(
      records.writeFailovers(status.failovers).catch((error: unknown) => {
        logger.warn({ err: error }, `Can't record the failover: ${messageOf(error)}`);
      }),
    );
  }
}
