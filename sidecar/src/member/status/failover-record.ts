import type { Clock } from "../../base/clock.ts";
import type { Candidacy } from "../election/election.ts";

/**
 * How a member became primary and how long each part took, in milliseconds. Shown by `metamaster
 * status`.
 */
export interface FailoverRecord {
  readonly kind: "Start" | "Failover" | "Switchover" | "Resumed";
  /** Why the member was allowed to claim. */
  readonly cause: Candidacy["reason"];
  /** The previous primary; undefined if there was none or it is unknown. */
  readonly from: string | undefined;
  readonly to: string;
  readonly epoch: number;
  /** The claim's slot. */
  readonly slot: number;
  readonly atWallMs: number;
  /** From when clients were last served until the phases below: waits, and terms that failed. */
  readonly earlierMs?: number | undefined;
  /** In a planned change, from the old primary's last announcement to its release. */
  readonly stopMs?: number | undefined;
  /** From the old primary's last sign of life until its absence was noticed. */
  readonly detectMs: number;
  /** From then until the member was allowed to claim. */
  readonly leaseMs: number;
  /** The time for reading the rest of the log. */
  readonly drainMs: number;
  readonly claimMs: number;
  /** From the claim to the master's first successful health check. */
  readonly openMs: number | undefined;
  /** On Kubernetes, from then until the pod has the label by which the Service selects it. */
  readonly serviceMs?: number | undefined;
  /** From then until the first barrier was called, or a write was durable if that came first. */
  readonly firstWriteMs: number | undefined;
  /** How long that barrier kept a client waiting. */
  readonly firstReplyMs?: number | undefined;
}

const kinds: Readonly<Record<Candidacy["reason"], FailoverRecord["kind"]>> = {
  EmptyHistory: "Start",
  LeaseExpired: "Failover",
  Evidence: "Failover",
  PrimarySilent: "Failover",
  Released: "Switchover",
  OwnEpoch: "Resumed",
};

/**
 * Measures how long each phase of one failover takes. A phase begins when the previous one ends.
 */
export class FailoverTimer {
  /** When the first phase that this member has seen itself began, monotonic. */
  readonly startMs: number;
  readonly #clock: Clock;
  readonly #candidacy: Candidacy;
  #lastMs: number;
  #earlierMs: number | undefined;
  #drainMs = 0;
  #claimMs = 0;
  #openMs: number | undefined;
  /** When these two phases ended (monotonic). A master may write before any client reaches it. */
  #inServiceAtMs: number | undefined;
  #firstWriteAtMs: number | undefined;
  #firstBarrier: { readonly calledMs: number; readonly answeredMs: number } | undefined;

  constructor(clock: Clock, candidacy: Candidacy) {
    this.#clock = clock;
    this.#candidacy = candidacy;
    this.#lastMs = clock.monotonicMs();
    const { stopMs = 0, detectMs, leaseMs } = candidacy;
    this.startMs = this.#lastMs - stopMs - detectMs - leaseMs;
  }

  /** Returns why this member was allowed to claim. */
  get cause(): Candidacy["reason"] {
    return this.#candidacy.reason;
  }

  /**
   * Returns whether the old primary has handed over, and the Service doesn't select this member
   * yet.
   */
  get isAwaitingService(): boolean {
    return this.cause === "Released" && this.#inServiceAtMs === undefined;
  }

  /** Records that clients were last served at `sinceMs` (monotonic), if that is before `startMs`. */
  recordOutageStart(sinceMs: number): void {
    if (sinceMs < this.startMs) this.#earlierMs = this.startMs - sinceMs;
  }

  /**
   * Records that the log has been read to its end, and adds the time of that phase to `drainMs`.
   */
  recordDrained(): void {
    this.#drainMs += this.#lap();
  }

  /** Records that a claim was won or lost, and adds the time of that attempt to `claimMs`. */
  recordClaimAttempt(): void {
    this.#claimMs += this.#lap();
  }

  /** Records the time until the master became healthy as `openMs`. Only the first call counts. */
  recordOpened(): void {
    this.#openMs ??= this.#lap();
  }

  /** Records that the Service selects this member. Returns true for the first call. */
  recordInService(): boolean {
    if (this.#inServiceAtMs !== undefined) return false;
    this.#inServiceAtMs = this.#clock.monotonicMs();
    return true;
  }

  /**
   * Records the first durable write after `recordOpened`, and returns true. For any other write it
   * does nothing and returns false.
   */
  recordFirstWrite(): boolean {
    if (this.#openMs === undefined || this.#firstWriteAtMs !== undefined) return false;
    this.#firstWriteAtMs = this.#clock.monotonicMs();
    return true;
  }

  /**
   * Records the first barrier after `recordOpened`, which has just succeeded, and returns true. For
   * any other barrier it does nothing and returns false.
   */
  recordFirstReply(waitedMs: number): boolean {
    if (this.#openMs === undefined || this.#firstBarrier !== undefined) return false;
    const answeredMs = this.#clock.monotonicMs();
    const calledMs = answeredMs - waitedMs;
    this.#firstBarrier = { calledMs, answeredMs };
    this.#firstWriteAtMs = Math.min(this.#firstWriteAtMs ?? Infinity, calledMs);
    return true;
  }

  /** Builds a failover record from the times measured so far, dated now. */
  toRecord(who: Pick<FailoverRecord, "from" | "to" | "epoch" | "slot">): FailoverRecord {
    const serviceMs = msBetween(this.#lastMs, this.#inServiceAtMs);
    const servingMs = this.#lastMs + (serviceMs ?? 0);
    const { calledMs = 0, answeredMs } = this.#firstBarrier ?? {};
    return {
      kind: kinds[this.#candidacy.reason],
      cause: this.#candidacy.reason,
      ...who,
      atWallMs: this.#clock.wallMs(),
      earlierMs: this.#earlierMs,
      stopMs: this.#candidacy.stopMs,
      detectMs: this.#candidacy.detectMs,
      leaseMs: this.#candidacy.leaseMs,
      drainMs: this.#drainMs,
      claimMs: this.#claimMs,
      openMs: this.#openMs,
      serviceMs,
      firstWriteMs: msBetween(servingMs, this.#firstWriteAtMs),
      firstReplyMs: msBetween(Math.max(servingMs, calledMs), answeredMs),
    };
  }

  /** Returns the milliseconds since the previous phase ended, and starts timing the next phase. */
  #lap(): number {
    const nowMs = this.#clock.monotonicMs();
    const lap = nowMs - this.#lastMs;
    this.#lastMs = nowMs;
    return lap;
  }
}

/** Returns the length of a phase, which is 0 if it ended first, or undefined if it has not ended. */
function msBetween(fromMs: number, toMs: number | undefined): number | undefined {
  return toMs === undefined ? undefined : Math.max(0, toMs - fromMs);
}
