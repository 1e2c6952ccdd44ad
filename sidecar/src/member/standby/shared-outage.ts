import type { Timer } from "../../base/clock.ts";
import { hasCode } from "../../base/errors.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import { HeadStart } from "./head-start.ts";

/** An idle primary appends after a third of the lease, and a poll may be a tenth later. */
const OVERDUE_OF_LEASE = 0.45;
/** Three pings in a row are missing then. */
const OVERDUE_OF_DETECTION = 1 / 5;

interface SharedOutageDeps {
  readonly config: MemberConfig;
  readonly deps: Pick<MemberDeps, "clock" | "logger" | "election">;
  readonly replication: Pick<Replication, "onAnswer" | "standbyAnswers">;
  readonly stop: AbortSignal;
}

/** Tells `HeadStart` whether this standby can reach what the primary needs. */
export class SharedOutage {
  readonly headStart: HeadStart;
  readonly #deps: SharedOutageDeps;
  /** The log's last entry, if its writer is another member that may still have writes. */
  #last: { readonly header: EntryHeader; readonly readMs: number } | undefined;
  /** Since that entry. */
  #puts: "Unknown" | "Work" | "Fail" = "Unknown";
  #isReported = false;
  /** When the primary's last ping arrived. */
  #pingedMs: number | undefined;
  #overdue: Timer | undefined;

  constructor(deps: SharedOutageDeps, hasRebooted: boolean) {
    const { clock, election } = deps.deps;
    this.#deps = deps;
    this.headStart = new HeadStart(deps.config, hasRebooted ? clock.monotonicMs() : undefined);
    deps.replication.onAnswer(() => {
      const isWithoutLease = hasCode(election.ineligibleReason, "LeaseUnreachable");
      this.headStart.answered(clock.monotonicMs(), isWithoutLease || this.#puts === "Fail");
    });
  }

  /** Entries come in order; the last one may come again. */
  observe(header: EntryHeader): void {
    const { config, deps } = this.#deps;
    if (header.slot === this.#last?.header.slot) return;
    const isOver = header.kind === "release" || header.writer.member === config.member;
    this.#last = isOver ? undefined : { header, readMs: deps.clock.monotonicMs() };
    this.#puts = "Unknown";
  }

  /** Missing pings cause a poll, because an outage may fit between two polls of an idle log. */
  pinged(detectionMs: number): void {
    const { clock, election } = this.#deps.deps;
    const pingedMs = clock.monotonicMs();
    this.#pingedMs = pingedMs;
    this.#overdue?.cancel();
    this.#overdue = clock.after(detectionMs * OVERDUE_OF_DETECTION, () => {
      this.headStart.dueSince(pingedMs);
      election.changed.notify();
    });
  }

  /** Afterwards no timer is left. */
  end(): void {
    this.#overdue?.cancel();
  }

  /**
   * A bucket that can be read may still refuse the puts of all members. So a standby tries one when
   * the primary's heartbeat is overdue. Throws the errors of the bucket.
   */
  async checkPuts(claim: number, canTakeOver: boolean): Promise<void> {
    const { config, deps, replication, stop } = this.#deps;
    const quietMs = deps.clock.monotonicMs() - (this.#last?.readMs ?? Infinity);
    // With a Lease, the primary outlasts such an outage.
    if (config.settings.election !== "Log" || this.#puts === "Work") return;
    if (this.#puts === "Unknown" && (!canTakeOver || quietMs < config.leaseMs * OVERDUE_OF_LEASE))
      return;
    try {
      await replication.standbyAnswers.tryPut(claim, config.nonce, stop);
      this.#puts = "Work";
    } catch (error) {
      this.#puts = "Fail";
      throw error;
    }
  }

  /** Call it after each successful poll. True: the old primary still goes first. */
  yields(): boolean {
    const { clock, election, logger } = this.#deps.deps;
    const nowMs = clock.monotonicMs();
    const isVacant = election.isVacant(nowMs);
    this.headStart.idleUntil(nowMs, isVacant);
    const seconds = Math.ceil(this.headStart.leftMs(nowMs, this.#pingedMs) / 1000);
    const primary = seconds > 0 ? this.#last?.header.writer.member : undefined;
    if (primary !== undefined && isVacant && !this.#isReported)
      logger.warn(
        { primary },
        `This member had an outage too, and ${primary} may have writes that the log lacks. Taking over in ${seconds} s, unless it returns`,
      );
    this.#isReported = primary !== undefined && (isVacant || this.#isReported);
    return primary !== undefined;
  }
}
