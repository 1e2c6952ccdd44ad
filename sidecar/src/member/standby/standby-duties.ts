import { hasCode, messageOf } from "../../base/errors.ts";
import { assert, rethrowFailedAssertion } from "../../base/assert.ts";
import type { Problems } from "../../base/problems.ts";
import type { Candidacy } from "../election/election.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import type { PositionFound } from "../../log/log-positions.ts";
import type { LinkHost, PrimaryLink } from "../successor/primary-link.ts";
import { ownerOf, readLastPiece, type LastPiece, tailOwners } from "../tail/named-tails.ts";
import { problem, type SuccessorStatus } from "../successor/successor-status.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import { isOwnEpoch, whyNotSuccessor, type Silence, type StandbyFacts } from "../rules/takeover.ts";
import { disabledSuccessorStatus } from "../term/make-succession.ts";
import { quarantineLostTail } from "./accept-loss.ts";
import { appendRelease } from "./append-release.ts";
import type { LogTracker } from "../log-tracker.ts";
import { HOT_STANDBY_MS } from "../rules/hot-standby-times.ts";
import type { Standby } from "./standby-state.ts";
import { TailComparison } from "./tail-comparison.ts";
import { TailHealth } from "./tail-health.ts";

/**
 * The number of leases between two checks of the end of the log, while a member waits for tails.
 */
const END_CHECK_LEASES = 4;
/** Polls of the log count as late after this fraction of the lease, which is two idle polls. */
const LATE_OF_LEASE = 1 / 5;
const DAMAGED_END =
  "the last entry of the log is damaged, so no member knows which two volumes they are. Restore that entry from the bucket's versions, and restart the members.";

interface DutiesDeps {
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
  readonly replication: Replication;
  readonly link: PrimaryLink;
  readonly stop: AbortSignal;
}

/**
 * What a standby does for the fast failover and for the tails: it offers itself as the successor,
 * and it releases an epoch whose primary can't. `standbyStep` says when.
 */
export class StandbyDuties {
  readonly #context: DutiesDeps;
  readonly #standby: Standby;
  readonly #problems: Problems;
  readonly #tracker: LogTracker;
  readonly #link: PrimaryLink;
  readonly #health: TailHealth;
  readonly #comparison: TailComparison;
  /** The last probe of the primary: where the log ended, and when it was sent. */
  #probed: { readonly slot: number; readonly atMs: number } | undefined;
  #checkedClaims = 0;
  #checkAgainMs = -Infinity;
  #endCheckDueMs = -Infinity;
  /** The last slot at which this member has had to wait for tails. */
  #waited: { readonly slot: number; readonly tailOf: string | undefined } | undefined;
  /**
   * The entries that this member needs next were deleted from the log, so it must restore a
   * snapshot.
   */
  isTrimmed = false;
  /** The release that this member wrote as the successor, and the primary's last sign of life. */
  #released:
    | { readonly slot: number; readonly pingedMs: number; readonly detectMs: number }
    | undefined;
  /** An assertion that has failed while a piece was stored, which `afterPoll` throws. */
  #failedAssertion: Error | undefined;

  constructor(context: DutiesDeps, standby: Standby, problems: Problems) {
    this.#problems = problems;
    this.#context = context;
    this.#standby = standby;
    this.#tracker = standby.tracker;

    const { config, deps, replication, link } = context;
    const answers = replication.standbyAnswers;
    this.#comparison = new TailComparison({
      ...deps,
      ...config,
      answers,
      hasGranted: (last) => link.hasGranted(last),
    });
    this.#health = new TailHealth(config, deps);
    this.#link = link;
    link.host = this.#makeHost();
  }

  /**
   * Returns this standby's view of the successor. If the primary is gone and this member can't take
   * over without another member's tail, the result also says which members it waits for, and why.
   */
  get status(): SuccessorStatus {
    const { last } = this.#standby;
    const named = {
      member: last?.successor?.member,
      hasTails: last?.successor?.tails !== undefined,
    };
    const unnamed = named.member === undefined ? disabledSuccessorStatus(this.#context) : undefined;
    const isSilent = last === undefined || (this.#probed?.slot === last.slot && !this.mayBeLeading);
    if (!isSilent || !this.#lacksTails) {
      return { ...named, problem: this.#link.problem ?? unnamed?.problem };
    }
    if (last === undefined) {
      return { waitsFor: [], problem: problem("WaitingForTails", DAMAGED_END) };
    }
    return { ...named, ...this.#waitingStatus(last) };
  }

  /** Returns whether the election finds no primary, and only another member has a tail. */
  get #lacksTails(): boolean {
    const { clock, election } = this.#context.deps;
    return this.tails === "Others" && election.isVacant(clock.monotonicMs());
  }

  /** See `StandbyFacts.mayBeLeading`. */
  get mayBeLeading(): boolean {
    const { last } = this.#standby;
    return last !== undefined && this.#link.mayBeLeading(last);
  }

  /** Returns whether this member must leave the release to the owner of a longer tail. */
  get yieldsToLongerTail(): boolean {
    return this.tails === "Own" && this.#comparison.yields(this.#standby.last);
  }

  /** Returns whose tails this member waits for, and why it can't use a tail of its own. */
  #waitingStatus(last: EntryHeader): SuccessorStatus {
    const waitsFor = tailOwners(last).filter((each) => each !== this.#context.config.member);
    const damage = this.#health.damageAt(last);
    if (damage !== undefined) {
      return { waitsFor, problem: problem("TailDamaged", messageOf(damage)) };
    }

    const tailOf = this.#waited?.slot === last.slot ? this.#waited.tailOf : undefined;
    const moved =
      tailOf && `this volume has the tail of ${tailOf}. Start it with \`member: ${tailOf}\`.`;
    return { waitsFor, tailOf, problem: problem("WaitingForTails", moved) };
  }

  /**
   * Returns whether tails block the next claim, and if so, whether this member has an intact one
   * (`Own`), a person has accepted their loss (`GivenUp`), or it must wait (`Others`).
   */
  get tails(): StandbyFacts["tails"] {
    const { last, needsRelease, isLossAccepted } = this.#standby;
    if (!needsRelease) return "None";
    if (last === undefined) return "Others";
    if (this.#health.isOwner(last)) return "Own";
    return isLossAccepted ? "GivenUp" : "Others";
  }

  /**
   * Returns the facts that decide about a takeover after the primary's pings have stopped. Returns
   * undefined if there is no connection to the primary, or its pings have not timed out.
   */
  get silence(): Silence | undefined {
    const { deps, config } = this.#context;
    const { last, polledMs = -Infinity } = this.#standby;
    const primary = this.#link.current;
    if (primary?.silentSinceMs === undefined) return undefined;
    return {
      hasPolledSince: polledMs >= primary.silentSinceMs,
      isNamed: last !== undefined && primary.mayRelease(last.successor),
      isLong: deps.clock.monotonicMs() - primary.silentSinceMs > config.successor.detectionMs,
    };
  }

  /** Starts the checks for a release or a claim if the next poll is likely to lead to one. */
  beforePoll(): void {
    const { last, outage, preflight } = this.#standby;
    if (last === undefined) return;
    const isNamed = this.#link.current?.id === (last.successor?.connection ?? "");
    const isEnding = last.kind === "release" || last.kind === "handover";
    const mayRelease = isNamed && outage.arePingsMissing;
    const mayClaim = isEnding && this.#standby.canTakeOver;
    if (mayRelease || mayClaim || this.#hasPrimaryExited(last)) {
      preflight.start(this.#tracker.end, mayRelease ? this.#testPutFor(last) : undefined);
    }
  }

  /**
   * Does the upkeep after each poll of the log. It quarantines tail writes that were given up,
   * keeps the connection to the primary, and checks that this volume has the expected tail. While
   * the member waits for tails, it logs that, and checks that the log was not trimmed or deleted.
   * `isAtEnd` says that the poll found no new entry.
   */
  async afterPoll(isAtEnd: boolean): Promise<void> {
    if (this.#failedAssertion !== undefined) throw this.#failedAssertion;

    const { last } = this.#standby;
    if (last !== undefined) this.#link.keepOnly(last.epoch);
    if (await this.#checkClaims()) this.#dial(last);
    else this.#link.disconnect();
    if (last !== undefined) {
      await this.#health.checkId(last);
      await this.#link.watchCutOff(this.tails === "Own" ? last : undefined, {
        canTakeOver: this.#standby.canTakeOver,
        tryPut: () => this.#tryPut(),
      });
    }
    if (last !== undefined && isAtEnd) {
      await this.#compareTails(last);
      await this.#probeIfWaiting(last);
    }

    if (isAtEnd && this.status.waitsFor !== undefined) {
      await this.#reportWaiting(last);
      await this.#checkEnd();
    } else if (isAtEnd && last === undefined && this.#standby.needsRelease) {
      // The status has no `waitsFor` while an earlier process of this pod holds the Lease, because
      // the primary's role never counts as vacant then.
      await this.#checkEnd();
    }
  }

  /**
   * Ends the primary's epoch on its behalf: appends the writes that only this member's tail has,
   * and then a release. A `Successor` does so after the pings have stopped. A `Candidate` does so
   * after the election. Writes no release if the log has continued or was trimmed, if the primary
   * turns out to be alive, or if reading the tail fails.
   *
   * If the log lists tails and this member has no usable one, the release gives up their writes, so
   * a person must have accepted that loss.
   */
  async release(as: "Successor" | "Candidate"): Promise<void> {
    const { last } = this.#standby;
    assert(last !== undefined, "a release follows an entry that was not read");
    if (as === "Candidate") {
      await this.#release(last);
      return;
    }

    const { pingedMs = 0, silentSinceMs } = this.#link.current ?? {};
    assert(silentSinceMs !== undefined, "a successor releases the epoch of a primary that pings");
    this.#context.deps.logger.warn(
      { epoch: last.epoch, primary: last.writer.member },
      `Taking over from ${last.writer.member} as its successor: it has sent no ping for ${Math.round(silentSinceMs - pingedMs)} ms`,
    );
    const slot = await this.#release(last);
    if (slot !== undefined) this.#released = { slot, pingedMs, detectMs: silentSinceMs - pingedMs };
  }

  /**
   * Returns the candidacy with the reason and times that the failover should report. After a
   * standby has written the release, the election sees a switchover, although the primary has
   * failed.
   */
  withFailoverReason(candidacy: Candidacy): Candidacy {
    const { last } = this.#standby;
    if (candidacy.reason !== "Released") return candidacy;
    if (last?.by === undefined) return { ...candidacy, stopMs: this.#standby.answers.stopMs };
    if (this.#released?.slot !== last.slot) return { ...candidacy, reason: "LeaseExpired" };
    const { pingedMs, detectMs } = this.#released;
    const leaseMs = this.#context.deps.clock.monotonicMs() - pingedMs - detectMs;
    return { reason: "PrimarySilent", detectMs, leaseMs };
  }

  /**
   * Cancels the timers. The connection to the primary stays open, but this member's grants now say
   * that it can't take over, so that the primary looks for another successor.
   */
  end(): void {
    this.#link.host = undefined;
    this.#standby.outage.end();
  }

  /**
   * Returns whether the process that wrote this entry is known to have exited or stepped down,
   * because it ran in this very directory.
   */
  #hasPrimaryExited({ writer }: EntryHeader): boolean {
    if (writer.nonce === this.#context.config.nonce) return true;
    return isOwnEpoch(this.#standby.facts) && this.#tracker.mayBeClone !== true;
  }

  /**
   * Returns the test that must pass before a release after this entry, if there is one. The seal
   * can't be taken back, so a successor that can't write to the bucket must remain able to grant.
   */
  #testPutFor({ successor }: EntryHeader): (() => Promise<void>) | undefined {
    const mayGrantAgain = successor?.tails !== undefined && this.#link.current?.mayResume === true;
    return mayGrantAgain ? () => this.#tryPut() : undefined;
  }

  /**
   * Runs the checks before a release. A member that may read the bucket but not write to it gives
   * up the Lease, which would block the other tail's owner.
   */
  async #checkBeforeRelease(last: EntryHeader): Promise<PositionFound> {
    try {
      return await this.#standby.checkBeforeWrite(this.#context.stop, this.#testPutFor(last));
    } catch (error) {
      if (!hasCode(error, "BucketAccessDenied")) throw error;
      this.#standby.outage.recordDeniedPut();
      if (this.#standby.mayHoldLease) await this.#standby.leave();
      throw error;
    }
  }

  /** Sends a test PUT request, and rejects if the bucket would not accept a claim. */
  #tryPut(): Promise<void> {
    const { replication, config, stop } = this.#context;
    return replication.standbyAnswers.tryPut(this.#claimSlot, config.nonce, stop);
  }

  get #claimSlot(): number {
    return this.#tracker.fileSet.claims.at(-1) ?? 0;
  }

  /** Compares this member's tail with the other one, if it has to wait or may be an older copy. */
  async #compareTails(last: EntryHeader): Promise<void> {
    const { deps, config, stop } = this.#context;
    if (this.tails !== "Own" || this.#hasPrimaryExited(last)) return;
    const mayBeCopy = !this.#link.hasGranted(last);
    const isWaiting = this.silence !== undefined && this.#standby.outage.headStartLeftMs > 0;
    const { current } = this.#link;
    const isConnected = current !== undefined && current.closedReason === undefined;
    if (isConnected || (!mayBeCopy && !isWaiting)) return;

    const read = (): Promise<LastPiece> =>
      readLastPiece(deps.tail, config.member, last).catch((error: unknown) => {
        // The release finds and reports the same error.
        rethrowFailedAssertion(error);
        return { number: 0, aheadMs: 0 };
      });
    await this.#comparison.update({ last, readLastPiece: read }, stop);
  }

  /**
   * Probes the primary from time to time if the log is quiet and this member has no tail, because
   * it must not advise `accept-loss` beside a primary that leads without the bucket.
   */
  async #probeIfWaiting(last: EntryHeader): Promise<void> {
    const { deps, stop } = this.#context;
    const atMs = deps.clock.monotonicMs();
    // An answer counts for the detection time, and the next one must come before that ends.
    const dueMs = (this.#probed?.atMs ?? -Infinity) + (last.successor?.detectionMs ?? 0) / 4;
    if (!this.#lacksTails || (this.#probed?.slot === last.slot && atMs < dueMs)) return;
    await this.#link.probe(last, stop);
    this.#probed = { slot: last.slot, atMs };
  }

  /**
   * Moves the tail to quarantine if a new claim says that its writes were given up. This must
   * happen before a connection to the new primary overwrites them. After a failure, it reports a
   * problem and returns false until a retry succeeds, which it attempts once per lease.
   */
  async #checkClaims(): Promise<boolean> {
    const { deps, config, stop } = this.#context;
    const { claims } = this.#tracker.fileSet;
    if (claims.length === this.#checkedClaims) return true;
    if (deps.clock.monotonicMs() < this.#checkAgainMs) return false;

    const error = await quarantineLostTail(this.#context, claims, stop);
    if (error !== undefined) {
      this.#problems.set("Successor", error);
      this.#checkAgainMs = deps.clock.monotonicMs() + config.leaseMs;
      return false;
    }
    this.#problems.clear("Successor");
    this.#checkedClaims = claims.length;
    return true;
  }

  /**
   * Logs once per slot that this member waits for tails, and records whose tail is on this volume.
   */
  async #reportWaiting(last: EntryHeader | undefined): Promise<void> {
    const { deps } = this.#context;
    const { slot } = this.#tracker.end;
    if (this.#waited?.slot === slot) return;
    // A tail without a readable ID is of no use under any name.
    const id = await deps.tail.id().catch(() => undefined);
    this.#waited = { slot, tailOf: last && ownerOf(id, last) };
    const { waitsFor, problem: why } = this.status;
    if (waitsFor !== undefined && why !== undefined) deps.logger.error({ waitsFor }, why.message);
  }

  /**
   * Checks every few leases that the log really ends here, because a trimmed or deleted log also
   * has no next entry. Sets `isTrimmed`, and throws if the cluster was deleted. Other standbys
   * check this before their claim, but one that waits for tails would wait forever.
   */
  async #checkEnd(): Promise<void> {
    const { deps, config, replication, stop } = this.#context;
    const nowMs = deps.clock.monotonicMs();
    if (nowMs < this.#endCheckDueMs) return;
    // A primary that slept through the deletion may have put the last entries afterwards.
    await replication.checkNotDeleted(stop);
    await this.#checkTrimmed();
    this.#endCheckDueMs = nowMs + END_CHECK_LEASES * config.leaseMs;
  }

  /**
   * Asks the bucket whether the log was trimmed past this member's position. Stores the answer in
   * `isTrimmed`, and returns it.
   */
  async #checkTrimmed(): Promise<boolean> {
    const found = await this.#standby.findEnd(this.#context.stop);
    this.isTrimmed = found === "trimmed";
    return this.isTrimmed;
  }

  /**
   * Appends the writes that only this member's tail has, and then a release of the old primary's
   * epoch. If the log lists tails and this member has no intact one, the release records an
   * accepted loss.
   *
   * Returns the release's slot. Returns undefined if the log has continued or was trimmed, if the
   * primary may still lead, or if the tail can't be read, which marks it as unusable.
   */
  async #release(last: EntryHeader): Promise<number | undefined> {
    const { deps, config, stop } = this.#context;
    const { end } = this.#tracker;
    const to = this.#standby.canTakeOver ? config.member : "";
    // The last writes may make a hot standby's master load again, and it then doesn't claim.
    const isHot = config.gate === "RoleAware" && this.#tracker.reconciled !== "Ahead";
    const reservedMs = isHot ? HOT_STANDBY_MS : undefined;
    const { connection, tails } = last.successor ?? {};
    const isOwner = this.#health.isOwner(last);
    const acceptedLoss = isOwner ? undefined : tails && { connection, logged: tails.logged };

    const found = await this.#checkBeforeRelease(last);
    this.isTrimmed = found === "trimmed";
    if (this.isTrimmed) return undefined;

    const hasPrimaryExited = this.#hasPrimaryExited(last);
    const release = { last, end, to, reservedMs, acceptedLoss, hasPrimaryExited };
    const result = await appendRelease(this.#context, release, stop);
    if (result.outcome !== "TailUnusable") {
      return result.outcome === "Released" ? result.slot : undefined;
    }

    // If the log was trimmed, even an intact tail has dropped pieces that this member hasn't read.
    if (await this.#checkTrimmed()) return undefined;
    const { error } = result;
    this.#health.markUnusable(last, error);
    deps.logger.error({ err: error }, problem("TailDamaged", messageOf(error)).message);
    return undefined;
  }

  /**
   * Starts connecting to the primary that wrote `last`, to offer this member as its successor,
   * unless it does so already or the settings allow no successor. Closes the connection of an epoch
   * that is over.
   */
  #dial(last: EntryHeader | undefined): void {
    const { member, nonce, gate } = this.#context.config;
    if (last === undefined) return;
    if (last.kind === "release") return this.#link.disconnect();
    // Another member has begun to end the epoch, so the primary is fenced.
    if (last.by !== undefined) return this.#link.current?.seal();

    const { cluster, epoch, settings, writer } = last;
    if (settings?.peer === undefined || writer.member === member) return;
    const self = { cluster, epoch, member, nonce, isHot: gate === "RoleAware" };
    if (epoch === this.#tracker.epoch) this.#link.dial({ to: settings.peer, self });
  }

  /** Returns what the connection to the primary needs from a standby. */
  #makeHost(): LinkHost {
    const { deps, config, replication } = this.#context;
    const standby = this.#standby;
    return {
      prove: (connection, signal) =>
        replication.standbyAnswers.prove(this.#claimSlot, connection, signal),
      isReady: () => {
        const cutOffAgoMs = deps.clock.monotonicMs() - this.#link.cutOffMs;
        const { facts } = standby;
        // Without the API server, a member may be a copy in another namespace and not know it. So it
        // keeps its connection to the primary, but makes no new one.
        if (this.#link.current === undefined && facts.electionError !== undefined) return false;
        const whyNot = whyNotSuccessor(facts, cutOffAgoMs);
        return config.successor.isLeaving !== true && whyNot === undefined;
      },
      isLogLate: () => standby.facts.unreadMs > config.leaseMs * LATE_OF_LEASE,
      downloads: () =>
        this.#tracker.downloads ?? { slot: this.#tracker.end.slot, receivedBytes: 0 },
      onSilent: () => deps.election.changed.notify(),
      onPing: (ping) => standby.outage.recordPing(ping),
      onHangUp: () => standby.outage.recordMissingPings(),
      onAssertionFailed: (error) => {
        this.#failedAssertion ??= error;
      },
    };
  }
}
