import type { Failure } from "../../../../api/src/failure-causes.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Operation, ReadEntry } from "../../log/format/entry.ts";

export type FailedMember = Omit<Extract<Operation, { type: "failure" }>, "type">;

export interface FailedTermsConfig {
  readonly member: string;
  /** The first pause, and by how much the other failed members wait longer. */
  readonly reservedMs: number;
  /** A term that lasts longer than this has not failed to start. */
  readonly startMsMax: number;
  /** A new process does not wait after the failures of an earlier one. */
  readonly triesAfterRestart: boolean;
}

/** Reasons are kept short, because every member reads them. */
const REASON_CHARS_MAX = 600;
/** The longest pause, in first pauses. */
const PAUSES_MAX = 8;

/**
 * The members whose master could not be kept running, since one last ran well. The last entry of a
 * failed term lists them, so that every member knows how far the round is. Members that have not
 * failed claim at once. If all have, one of them tries again after growing pauses.
 */
export class FailedTerms {
  readonly #config: FailedTermsConfig;
  #members: readonly FailedMember[] = [];
  /** The release that listed them, and when this member read it. */
  #slot = -1;
  #readMs = -Infinity;
  #claimedMs = Infinity;
  #hasFailed = false;
  /** A switchover names this member: a person wants it to try. */
  #isNamed = false;

  constructor(config: FailedTermsConfig) {
    this.#config = config;
  }

  /** Oldest first. */
  get members(): readonly FailedMember[] {
    return this.#members;
  }

  /** Its master has failed, and none has run well since. */
  includes(member: string): boolean {
    return this.#members.some((each) => each.member === member);
  }

  /** The last term has failed, and no member has claimed since. */
  get isBetweenTerms(): boolean {
    return this.#members.length > 0 && this.#claimedMs === Infinity;
  }

  /** Entries come in order; the last one may come again. */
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

  /** A master runs well. */
  clear(): void {
    this.#members = [];
    this.#claimedMs = Infinity;
  }

  /** This member's term has failed: the list for its release. */
  add({ cause, code = "", isRollout = false, reason }: Failure): readonly FailedMember[] {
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

  /** The last term of another member has failed in the same way. */
  hasFailedElsewhere(failure: Failure): boolean {
    const last = this.#members.at(-1);
    return last !== undefined && last.member !== this.#config.member && isAlike(last, failure);
  }

  /** How much longer this member must leave the claim to others, after a failed term of its own. */
  pauseMs(nowMs: number): number {
    return Math.max(0, this.#readMs + this.#wholePauseMs - nowMs);
  }

  /** Set while `pauseMs` is not 0. */
  pause(nowMs: number): MetaMasterError | undefined {
    if (this.pauseMs(nowMs) === 0) return undefined;
    const names = this.#members.map(({ member }) => member).join(", ");
    const seconds = Math.ceil(this.#wholePauseMs / 1000);
    return new MetaMasterError(
      "MasterKeepsFailing",
      `The master can't be kept running on ${names}: ${this.#members.at(-1)?.reason}. This member tries again after ${seconds} s.`,
    );
  }

  /**
   * The member that failed last goes first, because another one would fail in the same way. If the
   * failures differ, the members take turns.
   */
  get #wholePauseMs(): number {
    const { member, reservedMs, triesAfterRestart } = this.#config;
    const index = this.#members.findIndex((each) => each.member === member);
    const own = this.#members[index];
    if (own === undefined || this.#isNamed || (triesAfterRestart && !this.#hasFailed)) return 0;
    const areAlike = this.#members.every((each) => isAlike(each, own));
    const turn = areAlike ? this.#members.length - 1 - index : index;
    return (Math.min(2 ** this.#repeats, PAUSES_MAX) + 2 * turn) * reservedMs;
  }

  /** Failed terms after the first of each member. */
  get #repeats(): number {
    return this.#members.reduce((sum, { terms }) => sum + terms - 1, 0);
  }
}

/** A new template says nothing about the old one, however it has failed. */
function isAlike({ cause, code, isRollout }: FailedMember, other: Failure | FailedMember): boolean {
  if (isRollout || other.isRollout === true) return isRollout === other.isRollout;
  return cause === other.cause && code === (other.code ?? "");
}
