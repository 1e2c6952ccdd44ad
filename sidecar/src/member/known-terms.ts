import type { Clock } from "../base/clock.ts";
import type { ReadEntry } from "../log/format/entry.ts";
import type { MemberConfig } from "./member-config.ts";
import { FailedTerms, type FailedMember } from "./rules/failed-terms.ts";
import { switchedOverBy, type Switchovers } from "./switchover/switchover.ts";
import type { UndoRequests } from "./undo/undo-requests.ts";

/**
 * A term in which the master failed with the new pod template of a rollout. The release in the log
 * records this, so that the fact outlives the member's pod.
 */
export interface FailedRollout extends Pick<FailedMember, "member" | "cause" | "reason"> {
  readonly epoch: number;
}

interface KnownTermsDeps {
  readonly clock: Clock;
  readonly switchovers: Switchovers;
  readonly undos: UndoRequests;
}

/**
 * What this member has read in the log about the terms of all members. A term is one member's time
 * as primary in one epoch.
 */
export class KnownTerms {
  readonly failed: FailedTerms;
  /** The member that wrote the newest claim. */
  lastPrimary: { readonly member: string; readonly epoch: number } | undefined;
  /** The newest term in which the master failed during a rollout. */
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

  /**
   * Records what a log entry says about failed terms, the current primary and switchovers. Pass the
   * entries in order. The last one may be passed again.
   */
  observe(entry: ReadEntry): void {
    this.failed.observe(entry, this.#deps.clock.monotonicMs());
    this.#switchedOverBy = switchedOverBy(entry, this.#member);
    this.observeAhead(entry);
  }

  /**
   * Records the primary and any failed rollout that an entry shows, and passes the entry to the
   * pending switchover. This part of `observe` may run before the entry is applied to the disk.
   */
  observeAhead(entry: ReadEntry): void {
    const { kind, epoch, writer } = entry.header;
    // In every entry, `writer` is the member that claimed the epoch, even if a successor wrote the
    // entry.
    this.recordClaim(writer.member, epoch);
    this.#deps.switchovers.observe(entry);

    if (kind !== "release") return;
    const last = entry.operations.findLast((operation) => operation.type === "failure");
    if (last?.member === writer.member && last.isRollout) {
      this.failedRollout = { member: last.member, epoch, cause: last.cause, reason: last.reason };
    }
  }

  /**
   * Records that `member` has claimed `epoch`, and tells the pending switchover and undo. Does
   * nothing if this epoch or a newer one is already known.
   */
  recordClaim(member: string, epoch: number): void {
    if (this.lastPrimary !== undefined && this.lastPrimary.epoch >= epoch) return;
    this.lastPrimary = { member, epoch };
    this.#deps.switchovers.recordClaim(member, epoch);
    if (member !== this.#member) this.#deps.undos.refuseIfSuperseded(member, epoch);
  }

  /**
   * Returns the name of the primary that switched over to this member in the newest entry, and
   * forgets it. Returns undefined if that entry was no such release. Call it after a claim.
   */
  takeSwitchover(): string | undefined {
    const from = this.#switchedOverBy;
    this.#switchedOverBy = undefined;
    return from;
  }
}
