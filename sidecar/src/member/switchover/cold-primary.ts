/**
 * Moves the role from a primary whose master would have to load its state to a hot standby, whose
 * master has loaded it (rule 32 in docs/protocol.md). This only applies with `gate: RoleAware`.
 *
 * The release names no member. So any hot standby may claim, and if none does, this member or a
 * cold standby claims once the reservation has expired.
 */
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { hasCode, messageOf } from "../../base/errors.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import type { LogTracker } from "../log-tracker.ts";
import type { FailedTerms } from "../rules/failed-terms.ts";
import { FAILED_GRACE_MS } from "../rules/decisions.ts";
import { HOT_STANDBY_MS } from "../rules/hot-standby-times.ts";
import type { Term } from "../term/term.ts";
import { announce, stopAndRelease, type HandoverDeps } from "./handover.ts";
import { ANY_HOT_STANDBY } from "./switchover-answers.ts";

const CHECK_MS = 100;
/** How long a master may load before its member gives way. A handover would be no faster. */
const LOADING_MS_MIN = 1000;
/**
 * The limit for a master that had already loaded as a standby. Such a master may only be applying
 * the rest of its journal. The next primary's master would have to do the same, and a handover
 * would discard the state that this one has loaded.
 */
export const CATCH_UP_MS = 5000;
/**
 * The same limit after another primary has just given way. It is longer, so that one slow catch-up
 * doesn't stop the masters of all hot standbys, one after the other.
 */
export const SECOND_CATCH_UP_MS = 30_000;
const ASK_PAUSE_MS = 1000;

/** What this member knew as a standby, before its claim. */
interface FormerStandby {
  readonly tracker: Pick<LogTracker, "reconciled">;
  readonly last: EntryHeader | undefined;
  readonly roleAware: { readonly isLoaded: boolean };
  readonly answers: { readonly followsGivingWay: boolean };
}

interface ColdPrimaryDeps extends HandoverDeps {
  /** See `MemberMemory`. */
  readonly memory: { readonly standby?: FormerStandby | undefined; hasGivenWay?: boolean };
  readonly terms: { readonly failed: FailedTerms };
}

/** Finds out whether a hot standby could serve sooner than this primary, and hands over to it. */
export class ColdPrimary {
  readonly #context: ColdPrimaryDeps;
  readonly #term: Term;
  /** A member never gives way in two terms in a row, so the role can't go back and forth. */
  readonly #hadGivenWay: boolean;
  /** Set if the master had loaded as a standby. `restarts` is the count at that time. */
  readonly #promotion: { readonly restarts: number; readonly allowedLoadingMs: number } | undefined;

  constructor(context: ColdPrimaryDeps, term: Term) {
    this.#context = context;
    this.#term = term;
    this.#hadGivenWay = context.memory.hasGivenWay === true;
    context.memory.hasGivenWay = false;

    const { standby } = context.memory;
    if (standby?.roleAware.isLoaded === true) {
      const allowedLoadingMs = standby.answers.followsGivingWay ? SECOND_CATCH_UP_MS : CATCH_UP_MS;
      this.#promotion = { restarts: context.status.restarts, allowedLoadingMs };
    }
  }

  /**
   * Returns whether a hot standby is connected to this primary, keeps up with the other standbys,
   * and may get its role. Only a standby that could take over stays connected.
   */
  get hasHotStandby(): boolean {
    const { failed } = this.#context.terms;
    const standbys = this.#term.succession?.standbys ?? [];
    const isHot = standbys.some(
      ({ hello, isBehind }) => hello.isHot === true && !isBehind && !failed.includes(hello.member),
    );
    return isHot && this.#mayHaveHotStandbys;
  }

  /**
   * Returns whether a hot standby should take over before this term's master first starts. It asks
   * the standbys only if this member has claimed in order to ship its own last writes, because its
   * master is then known to be cold. Rejects only if an assertion fails.
   */
  async findHotStandby(): Promise<boolean> {
    const { tracker, last } = this.#context.memory.standby ?? {};
    // A hot standby would have claimed after this member's own release.
    const hadReleased = last?.kind === "release" && last.by === undefined;
    if (tracker?.reconciled !== "Ahead" || hadReleased || this.#hadGivenWay) return false;
    if (!this.#mayHaveHotStandbys) return false;

    if (await this.#askStandbys(HOT_STANDBY_MS, this.#term.signal)) return true;
    this.#context.deps.logger.info(
      { epoch: this.#term.epoch },
      "No hot standby has answered in time, so this member starts its master",
    );
    return false;
  }

  /**
   * Resolves once this primary's master has been loading for too long, and a hot standby is ready.
   * Never resolves after `signal` has aborted, or if this term must not give way.
   */
  async untilOvertaken(signal: AbortSignal): Promise<void> {
    const { config, deps, status } = this.#context;
    const { clock } = deps;
    if (config.gate === "RoleAware" && !this.#hadGivenWay) {
      const isLoading = (): boolean =>
        clock.monotonicMs() - (status.loadingSinceMs(clock.monotonicMs()) ?? Infinity) >=
        this.#allowedLoadingMs;

      while (await pause(clock, CHECK_MS, signal)) {
        // Without `peer.address`, only the question shows whether there is a hot standby.
        const isWorthAsking = this.#term.succession === undefined || this.hasHotStandby;
        if (!isLoading() || !isWorthAsking) continue;

        // A connected standby may be far behind, and a handover in vain would restart the load.
        // The master loads in the meantime, so a slow answer gets as long as in a switchover.
        const isReady = await this.#askStandbys(config.switchover.answerMs, signal);
        if (isReady && isLoading() && !signal.aborted) return;
        await pause(clock, ASK_PAUSE_MS, signal);
      }
    }
    await Promise.withResolvers<never>().promise;
  }

  /**
   * Stops the master if it runs, ships its last writes, and releases the epoch to any hot standby.
   * Returns whether the epoch was released.
   */
  giveWay(): Promise<boolean> {
    const { deps, memory } = this.#context;
    const term = this.#term;
    deps.logger.info(
      { epoch: term.epoch },
      "Handing over to a hot standby, because this member's master has not loaded its state",
    );
    memory.hasGivenWay = true;
    const handover = { to: ANY_HOT_STANDBY, graceMsMax: FAILED_GRACE_MS, term, lap: () => {} };
    return stopAndRelease(this.#context, handover);
  }

  /** Returns for how long the current run of the master must load before this primary gives way. */
  get #allowedLoadingMs(): number {
    const promotion = this.#promotion;
    const isPromoted = promotion?.restarts === this.#context.status.restarts;
    return isPromoted ? promotion.allowedLoadingMs : LOADING_MS_MIN;
  }

  /**
   * Makes all writes on this disk durable, and then asks through the log whether a hot standby can
   * take over. Returns false if either takes longer than `waitMs`, if `signal` aborts before the
   * question, or if the bucket lacks something that only this disk has.
   */
  async #askStandbys(waitMs: number, signal: AbortSignal): Promise<boolean> {
    const { deps, terms } = this.#context;
    const term = this.#term;
    if (!this.#mayHaveHotStandbys) return false;

    const except = terms.failed.members.map(({ member }) => member);
    const question = { to: ANY_HOT_STANDBY, except, waitMs, skipsCheckpoint: true };
    const limit = { clock: deps.clock, ms: waitMs, signal: term.signal, what: "shipping" };
    try {
      await withDeadline(limit, (inner) => term.ship(inner));
      // A switchover may have begun, whose answers another question would delete.
      if (signal.aborted || term.facts.bucketProblem !== undefined) return false;
      await announce(this.#context, { ...question, term, lap: () => {} });
      return true;
    } catch (error) {
      if (hasCode(error, "AssertionFailed")) throw error;
      deps.logger.debug({ err: error }, `No hot standby is ready: ${messageOf(error)}`);
      return false;
    }
  }

  /**
   * Returns whether this cluster can have hot standbys to which this primary may give way. While
   * the log has no files, no standby has anything to load. A master on probation stays, because a
   * switchover or a rollout waits to see whether it works.
   */
  get #mayHaveHotStandbys(): boolean {
    const { probation, shipper } = this.#term;
    const isRoleAware = this.#context.config.gate === "RoleAware";
    return isRoleAware && shipper.fileSet.files.size > 0 && probation === undefined;
  }
}
