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
  add(reason: string): readonly FailedMember[] {
    const { member } = this.#config;
    this.#hasFailed = true;
    const before = this.#members.find((each) => each.member === member);
    const others = this.#members.filter((each) => each.member !== member);
    const terms = (before?.terms ?? 0) + 1;
    return [...others, { member, terms, reason: reason.slice(0, REASON_CHARS_MAX) }];
  }

  /** The last term of another member has failed in the same way. */
  hasFailedElsewhere(reason: string): boolean {
    const last = this.#members.at(-1);
    return (
      last !== undefined &&
      last.member !== this.#config.member &&
      summaryOf(last.reason) === summaryOf(reason)
    );
  }

  /**
   * How long this member must leave the claim to others, after a failed term of its own. The member
   * that failed last goes first, because another one would fail in the same way. If the reasons
   * differ, the members take turns.
   */
  pauseMs(nowMs: number): number {
    const { member, reservedMs, triesAfterRestart } = this.#config;
    if (this.#isNamed || (triesAfterRestart && !this.#hasFailed)) return 0;
    const index = this.#members.findIndex((each) => each.member === member);
    if (index < 0) return 0;
    const summaries = new Set(this.#members.map(({ reason }) => summaryOf(reason)));
    const turn = summaries.size === 1 ? this.#members.length - 1 - index : index;
    const pauses = Math.min(2 ** this.#repeats, PAUSES_MAX) + 2 * turn;
    return Math.max(0, this.#readMs + pauses * reservedMs - nowMs);
  }

  /** For the status, while this member waits. */
  text(nowMs: number): string {
    const last = this.#members.at(-1);
    const names = this.#members.map(({ member }) => member).join(", ");
    const seconds = Math.ceil(this.pauseMs(nowMs) / 1000);
    return `The master can't be kept running on ${names}: ${last?.reason ?? "unknown"}. This member tries again in ${seconds} s. Fix the cause that the master names.`;
  }

  /** Failed terms after the first of each member. */
  get #repeats(): number {
    return this.#members.reduce((sum, { terms }) => sum + terms - 1, 0);
  }
}

/** `it exited with code 1: <the last lines of its output>` */
function summaryOf(reason: string): string {
  return reason.split(": ", 1)[0] ?? "";
}
