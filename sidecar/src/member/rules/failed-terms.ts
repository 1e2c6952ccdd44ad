import type { Failure } from "../../../../api/src/failure-causes.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Operation, ReadEntry } from "../../log/format/entry.ts";

/** A member whose master has failed, as a release entry lists it. */
export type FailedMember = Omit<Extract<Operation, { type: "failure" }>, "type">;

export interface FailedTermsConfig {
  readonly member: string;
  /** The first pause. It is also the unit in which the pauses of the failed members differ. */
  readonly reservedMs: number;
  /** A term that lasts longer than this has not failed to start. */
  readonly startMsMax: number;
  /** If true, a new sidecar process does not pause for the failures of an earlier one. */
  readonly triesAfterRestart: boolean;
}

/** The longest reason in a release. Reasons are kept short, because every member reads them. */
const REASON_CHARS_MAX = 600;
/** The limit of the doubling pause, as a multiple of `reservedMs`. */
const PAUSES_MAX = 8;

/**
 * Tracks the members that could not keep their master running since a master last ran well, and
 * computes their backoff (rule 18 in docs/protocol.md). A "term" is one member's time as primary.
 *
 * The release of a failed term lists these members, so that every member knows who has tried.
 * Members that have not failed claim at once. If all have failed, one of them tries again after
 * growing pauses.
 */
export class FailedTerms {
  readonly #config: FailedTermsConfig;
  #members: readonly FailedMember[] = [];
  /** The slot of the release that listed the members. `#readMs` is when this member read it. */
  #slot = -1;
  #readMs = -Infinity;
  #claimedMs = Infinity;
  #hasFailed = false;
  #triesAfterRestart: boolean;
  /** This member is the target of the last release, so it may claim without a pause. */
  #isNamed = false;

  constructor(config: FailedTermsConfig) {
    this.#config = config;
    this.#triesAfterRestart = config.triesAfterRestart;
  }

  /** Lets this process try once without a pause, because the cause of the failures may be gone. */
  skipPause(): void {
    this.#triesAfterRestart = true;
  }

  /** Returns the members whose master has failed, with the oldest failure first. */
  get members(): readonly FailedMember[] {
    return this.#members;
  }

  /** Returns whether a master has failed, and no later term has outlasted the time for a start. */
  areRecent(nowMs: number): boolean {
    return this.#members.length > 0 && nowMs - this.#claimedMs <= this.#config.startMsMax;
  }

  /** Returns whether the master of `member` has failed, and no master has run well since. */
  includes(member: string): boolean {
    return this.#members.some((each) => each.member === member);
  }

  /**
   * Returns whether the last primary has released after a failure, and no member has claimed since.
   */
  get isBetweenTerms(): boolean {
    return this.#members.length > 0 && this.#claimedMs === Infinity;
  }

  /**
   * Updates the list of failed members from a log entry. A release replaces the list, and a primary
   * that lasts longer than `startMsMax` clears it. Entries must come in order, but the last one may
   * be repeated.
   */
  observe({ header, operations }: ReadEntry, nowMs: number): void {
    if (nowMs - this.#claimedMs > this.#config.startMsMax) this.clear();
    if (header.kind === "claim") this.#claimedMs = nowMs;
    if (header.kind !== "release" || header.slot === this.#slot) return;

    this.#claimedMs = Infinity;
    this.#slot = header.slot;
    this.#readMs = nowMs;
    this.#members = operations.filter((operation) => operation.type === "failure");
    this.#isNamed = operations.some(
      (operation) => operation.type === "handover" && operation.to === this.#config.member,
    );
  }

  /** Forgets all failed members. Call it when a master runs well. */
  clear(): void {
    this.#members = [];
    this.#claimedMs = Infinity;
  }

  /**
   * Records that this process has failed as primary, and returns the list of failed members for its
   * release, with this member last. `members` only changes once that release is observed.
   */
  recordOwnFailure({
    cause,
    code = "",
    isRollout = false,
    reason,
  }: Failure): readonly FailedMember[] {
    const { member } = this.#config;
    this.#hasFailed = true;
    const before = this.#members.find((each) => each.member === member);
    const others = this.#members.filter((each) => each.member !== member);
    const terms = (before?.terms ?? 0) + 1;
    return [
      ...others,
      { member, terms, cause, code, isRollout, reason: reason.slice(0, REASON_CHARS_MAX) },
    ];
  }

  /** Returns whether the most recent failure was on another member, and was of the same kind. */
  hasFailedElsewhere(failure: Failure): boolean {
    const last = this.#members.at(-1);
    return last !== undefined && last.member !== this.#config.member && isAlike(last, failure);
  }

  /**
   * Returns how many more milliseconds this member must leave the claim to others after its own
   * failure, or 0.
   */
  pauseMs(nowMs: number): number {
    return Math.max(0, this.#readMs + this.#wholePauseMs - nowMs);
  }

  /**
   * Returns a `MasterKeepsFailing` error while this member must wait after its own failure, and
   * undefined otherwise.
   */
  pauseError(nowMs: number): MetaMasterError | undefined {
    if (this.pauseMs(nowMs) === 0) return undefined;
    const names = this.#members.map(({ member }) => member).join(", ");
    const seconds = Math.ceil(this.#wholePauseMs / 1000);
    return new MetaMasterError(
      "MasterKeepsFailing",
      `The master can't be kept running on ${names}: ${this.#members.at(-1)?.reason}. This member tries again after ${seconds} s.`,
    );
  }

  /**
   * Returns this member's full pause, counted from the last release, or 0 if it need not wait. The
   * pause grows with repeated failures.
   *
   * If all failures are alike, the member that failed last goes first, because another one would
   * fail in the same way. If they differ, the members take turns.
   */
  get #wholePauseMs(): number {
    const { member, reservedMs } = this.#config;
    const index = this.#members.findIndex((each) => each.member === member);
    const own = this.#members[index];
    if (own === undefined || this.#isNamed || (this.#triesAfterRestart && !this.#hasFailed)) {
      return 0;
    }
    const areAlike = this.#members.every((each) => isAlike(each, own));
    const turn = areAlike ? this.#members.length - 1 - index : index;
    return (Math.min(2 ** this.#repeats, PAUSES_MAX) + 2 * turn) * reservedMs;
  }

  /** Counts the failures of all members, without the first failure of each. */
  get #repeats(): number {
    return this.#members.reduce((sum, { terms }) => sum + terms - 1, 0);
  }
}

/**
 * Returns whether two failures have the same cause and code. Failures of a rollout are all alike,
 * and unlike any other, because a failed new pod template says nothing about the old one.
 */
function isAlike({ cause, code, isRollout }: FailedMember, other: Failure | FailedMember): boolean {
  if (isRollout || other.isRollout === true) return isRollout === other.isRollout;
  return cause === other.cause && code === (other.code ?? "");
}
