import type { Clock } from "../base/clock.ts";
import type { ReadEntry } from "../log/format/entry.ts";
import type { MemberConfig } from "./member-config.ts";
import { FailedTerms, type FailedMember } from "./rules/failed-terms.ts";
import { switchedOverBy, type Switchovers } from "./switchover/switchover.ts";
import type { UndoRequests } from "./undo/undo-requests.ts";

/** The release says so, which outlives the member's pod (docs/decisions/0035). */
export interface FailedRollout extends Pick<FailedMember, "member" | "cause" | "reason"> {
  readonly epoch: number;
}

interface KnownTermsDeps {
  readonly clock: Clock;
  readonly switchovers: Switchovers;
  readonly undos: UndoRequests;
}

/** What this member has read in the log about the terms of all members. */
export class KnownTerms {
  readonly failed: FailedTerms;
  /** The member that wrote the newest claim. */
  lastPrimary: { readonly member: string; readonly epoch: number } | undefined;
  /** The newest term that has failed on the probation of a rollout. */
  failedRollout: FailedRollout | undefined;
  readonly #member: string;
  readonly #deps: KnownTermsDeps;
  #switchedOverBy: string | undefined;

  constructor({ member, switchover, failover }: MemberConfig, deps: KnownTermsDeps) {
    this.#member = member;
    this.#deps = deps;
    this.failed = new FailedTerms({
      member,
      reservedMs: switchover.reservedMs,
      get startMsMax() {
        return failover.openTimeoutMs + 2 * failover.restartGraceMs;
      },
      triesAfterRestart: failover.triesAfterRestart === true,
    });
  }

  /** Entries come in order; the last one may come again. */
  observe(entry: ReadEntry): void {
    this.failed.observe(entry, this.#deps.clock.monotonicMs());
    this.#switchedOverBy = switchedOverBy(entry, this.#member);
    this.observeAhead(entry);
  }

  /** The part of `observe` that completes a switchover, for entries that the disk gets later. */
  observeAhead(entry: ReadEntry): void {
    const { kind, epoch, writer } = entry.header;
    this.claimed(writer.member, epoch);
    this.#deps.switchovers.observe(entry);
    if (kind !== "release") return;
    const last = entry.operations.findLast((operation) => operation.type === "failure");
    if (last?.member === writer.member && last.isRollout)
      this.failedRollout = { member: last.member, epoch, cause: last.cause, reason: last.reason };
  }

  /** Every entry shows that, because only the member that claimed an epoch writes in it. */
  claimed(member: string, epoch: number): void {
    if (this.lastPrimary !== undefined && this.lastPrimary.epoch >= epoch) return;
    this.lastPrimary = { member, epoch };
    this.#deps.switchovers.claimed(member, epoch);
    if (member !== this.#member) this.#deps.undos.claimed(member, epoch);
  }

  /** For this member's claim: the primary that has switched over to it in the newest entry. */
  takeSwitchover(): string | undefined {
    const from = this.#switchedOverBy;
    this.#switchedOverBy = undefined;
    return from;
  }
}
