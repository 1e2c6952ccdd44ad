import { withDeadline } from "../../base/concurrency/deadline.ts";
import { hasCode, messageOf } from "../../base/errors.ts";
import { assert, rethrowFailedAssertion } from "../../base/assert.ts";
import type { Problems } from "../../base/problems.ts";
import type { Candidacy } from "../election/election.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import type { Draft } from "../../log/log-types.ts";
import { PrimaryDialer } from "../successor/primary-dialer.ts";
import { checkTailId, ownerOf, unloggedPieces, tailOwners } from "../tail/named-tails.ts";
import { problem, type SuccessorStatus } from "../successor/successor-status.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import type { Silence, StandbyFacts } from "../rules/takeover.ts";
import { disabledSuccessorStatus } from "../term/make-succession.ts";
import { quarantineLostTail } from "./accept-loss.ts";
import { appendRelease } from "./append-release.ts";
import type { LogTracker } from "../log-tracker.ts";
import { HOT_STANDBY_MS } from "../rules/hot-standby-times.ts";
import type { Standby } from "./standby-state.ts";

/** For how many leases a tail counts as damaged after an error of the disk. */
const UNREADABLE_LEASES = 3;
/**
 * The number of leases between two checks of the end of the log, while a member waits for tails.
 */
const END_CHECK_LEASES = 4;
const DAMAGED_END =
  "the last entry of the log is damaged, so no member knows which two volumes they are. Restore that entry from the bucket's versions, and restart the members.";

interface DutiesDeps {
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
  readonly replication: Replication;
  readonly stop: AbortSignal;
  readonly forceStop: AbortSignal;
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
  #dialer: PrimaryDialer | undefined;
  #checkedConnection: string | undefined;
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
  /** Why this member's tail is of no use while the log names this connection. */
  #damage:
    | { readonly connection: string | undefined; readonly error: unknown; readonly untilMs: number }
    | undefined;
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
  }

  /**
   * Returns this standby's view of the successor. If the primary is gone and this member can't take
   * over without another member's tail, the result also says which members it waits for, and why.
   */
  get status(): SuccessorStatus {
    const { deps } = this.#context;
    const { last } = this.#standby;
    const named = {
      member: last?.successor?.member,
      hasTails: last?.successor?.tails !== undefined,
    };
    const unnamed = named.member === undefined ? disabledSuccessorStatus(this.#context) : undefined;
    const isVacant = deps.election.isVacant(deps.clock.monotonicMs());
    if (!isVacant || this.tails !== "Others") {
      return { ...named, problem: this.#dialer?.problem ?? unnamed?.problem };
    }
    if (last === undefined) {
      return { waitsFor: [], problem: problem("WaitingForTails", DAMAGED_END) };
    }
    return { ...named, ...this.#waitingStatus(last) };
  }

  /** Returns whose tails this member waits for, and why it can't use a tail of its own. */
  #waitingStatus(last: EntryHeader): SuccessorStatus {
    const waitsFor = tailOwners(last).filter((each) => each !== this.#context.config.member);
    const damage = this.#damageAt(last);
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
    if (this.#owns(last)) return "Own";
    return isLossAccepted ? "GivenUp" : "Others";
  }

  /**
   * Returns the facts that decide about a takeover after the primary's pings have stopped. Returns
   * undefined if there is no connection to the primary, or its pings have not timed out.
   */
  get silence(): Silence | undefined {
    const { deps, config } = this.#context;
    const { last, polledMs = -Infinity } = this.#standby;
    const primary = this.#dialer?.current;
    if (primary?.silentSinceMs === undefined) return undefined;
    return {
      hasPolledSince: polledMs >= primary.silentSinceMs,
      isNamed: last !== undefined && primary.mayRelease(last.successor),
      isLong: deps.clock.monotonicMs() - primary.silentSinceMs > config.successor.detectionMs,
    };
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
    if (await this.#checkClaims()) this.#dial(last);
    else this.disconnect();
    this.#dialer?.reportZone();
    if (last !== undefined) await this.#checkTailId(last);

    if (isAtEnd && this.status.waitsFor !== undefined) {
      await this.#reportWaiting(last);
      await this.#checkEnd();
    } else if (isAtEnd && last === undefined && this.#standby.needsRelease) {
      // The status has no `waitsFor` while an earlier process of this pod holds the Lease, because
      // the primary's role never counts as vacant then.
      await this.#checkEnd();
    }
  }

  /** Closes and forgets the connection to the primary, so that a new one is made. */
  hangUp(): void {
    this.#dialer?.forget();
  }

  /** Closes the connection to the primary, and makes no new one until the next `afterPoll`. */
  disconnect(): void {
    this.#dialer?.end();
    this.#dialer = undefined;
  }

  /**
   * Ends the primary's epoch on its behalf: appends the writes that only this member's tail has,
   * and then a release. A `Successor` does so after the pings have stopped. A `Candidate` does so
   * after the election, and first closes its connection. Writes no release if the log has continued
   * or was trimmed, or if reading the tail fails.
   *
   * If the log lists tails and this member has no usable one, the release gives up their writes, so
   * a person must have accepted that loss.
   */
  async release(as: "Successor" | "Candidate"): Promise<void> {
    const { last } = this.#standby;
    assert(last !== undefined, "a release follows an entry that was not read");
    if (as === "Candidate") {
      this.disconnect();
      await this.#release(last);
      return;
    }

    const { pingedMs = 0, silentSinceMs, closedReason } = this.#dialer?.current ?? {};
    assert(silentSinceMs !== undefined, "a successor releases the epoch of a primary that pings");
    this.#context.deps.logger.warn(
      { epoch: last.epoch, primary: last.writer.member },
      `Taking over from ${last.writer.member} as its successor: ${closedReason}`,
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
   * Closes the connection to the primary, and cancels the timers. A member that is stopping first
   * gives up the successor's role, and waits up to `failover.detection` for the primary to drop it.
   * Never rejects.
   */
  async end(): Promise<void> {
    const { deps, config, stop, forceStop } = this.#context;
    const primary = this.#dialer?.current;
    const isNamed = this.#standby.last?.successor !== undefined;
    if (stop.aborted && primary?.pingedMs !== undefined && isNamed) {
      primary.leave();
      const limit = { clock: deps.clock, ms: config.successor.detectionMs, signal: forceStop };
      // Without an answer, the primary is gone or drops this member anyway.
      await withDeadline({ ...limit, what: "leaving" }, () => primary.closed).catch(
        () => undefined,
      );
    }
    this.disconnect();
    this.#standby.outage.end();
  }

  /**
   * Returns whether the entry lists a tail of this member, and that tail is not known to be
   * damaged.
   */
  #owns(last: EntryHeader): boolean {
    return (
      tailOwners(last).includes(this.#context.config.member) && this.#damageAt(last) === undefined
    );
  }

  /**
   * Returns the recorded error that makes this member's tail unusable for the entry's successor
   * connection, or undefined if there is no such error or it has expired.
   */
  #damageAt({ successor }: EntryHeader): unknown {
    const { connection, error, untilMs = 0 } = this.#damage ?? {};
    const applies =
      connection === successor?.connection && this.#context.deps.clock.monotonicMs() < untilMs;
    return applies ? error : undefined;
  }

  /**
   * Marks this member's tail as unusable for the entry's successor connection. `TailDamaged` is
   * permanent. Other disk errors may pass, so they count for three leases, in which the other
   * tail's owner gets its turn.
   */
  #markTailUnusable({ successor }: EntryHeader, error: unknown): void {
    const { deps, config } = this.#context;
    const ms = hasCode(error, "TailDamaged") ? Infinity : UNREADABLE_LEASES * config.leaseMs;
    this.#damage = {
      connection: successor?.connection,
      error,
      untilMs: deps.clock.monotonicMs() + ms,
    };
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
   * Marks this member's tail as unusable if it is not the one that the entry lists. This runs once
   * per successor connection, and early, so that a member with a new volume doesn't take the Lease
   * from a member that has a tail.
   */
  async #checkTailId(last: EntryHeader): Promise<void> {
    const { deps, config } = this.#context;
    const { connection } = last.successor ?? {};
    if (connection === this.#checkedConnection || !this.#owns(last)) return;
    try {
      await checkTailId(deps.tail, config.member, last);
    } catch (error) {
      this.#markTailUnusable(last, error);
    }
    this.#checkedConnection = connection;
  }

  /**
   * Appends the writes that only this member's tail has, and then a release of the old primary's
   * epoch. If the log lists tails and this member has no intact one, the release records an
   * accepted loss.
   *
   * Returns the release's slot. Returns undefined if the log has continued or was trimmed, or if
   * the tail can't be read, which marks it as unusable.
   */
  async #release(last: EntryHeader): Promise<number | undefined> {
    const { deps, config, stop } = this.#context;
    const { end } = this.#tracker;
    const isOwner = this.#owns(last);
    let unlogged: Draft | undefined;
    try {
      unlogged = isOwner ? await unloggedPieces(deps.tail, config.member, last) : undefined;
    } catch (error) {
      rethrowFailedAssertion(error);
      // If the log was trimmed, even an intact tail has dropped pieces that this member hasn't
      // read.
      if (await this.#checkTrimmed()) return undefined;
      this.#markTailUnusable(last, error);
      deps.logger.error({ err: error }, problem("TailDamaged", messageOf(error)).message);
      return undefined;
    }

    const to = this.#standby.canTakeOver ? config.member : "";
    // The last writes may make a hot standby's master load again, and it then doesn't claim.
    const isHot = config.gate === "RoleAware" && this.#tracker.reconciled !== "Ahead";
    const reservedMs = isHot ? HOT_STANDBY_MS : undefined;
    const { connection, tails } = last.successor ?? {};
    const acceptedLoss = isOwner ? undefined : tails && { connection, logged: tails.logged };
    if (await this.#checkTrimmed()) return undefined;
    const release = { last, end, unlogged, to, reservedMs, acceptedLoss };
    return await appendRelease(this.#context, release, stop);
  }

  /**
   * Starts connecting to the primary that wrote `last`, to offer this member as its successor,
   * unless it does so already or the settings allow no successor. Closes the connection of an epoch
   * that is over.
   */
  #dial(last: EntryHeader | undefined): void {
    const { deps, config, replication } = this.#context;
    if (last === undefined) return;
    if (last.kind === "release" || this.#dialer?.epoch !== last.epoch) this.disconnect();
    const { peers: network, election } = deps;
    const to = last.settings?.peer;
    const isOver = last.kind === "release" || last.by !== undefined;
    if (network === undefined || to === undefined || config.successor.detectionMs === 0) return;
    if (isOver || last.writer.member === config.member) return;

    const { member, nonce } = config;
    const isHot = config.gate === "RoleAware";
    const claim = this.#tracker.fileSet.claims[last.epoch - 1];
    if (claim === undefined) return;
    this.#dialer ??= new PrimaryDialer(config.successor, {
      ...deps,
      network,
      to,
      self: { cluster: last.cluster, epoch: last.epoch, member, nonce, isHot },
      prove: (connection, signal) => replication.standbyAnswers.prove(claim, connection, signal),
      isReady: () => config.successor.isLeaving !== true && this.#standby.canTakeOver,
      downloads: () =>
        this.#tracker.downloads ?? { slot: this.#tracker.end.slot, receivedBytes: 0 },
      onSilent: () => election.changed.notify(),
      onPing: (ping) => this.#standby.outage.recordPing(ping),
      onAssertionFailed: (error) => {
        this.#failedAssertion ??= error;
      },
      onHangUp: () => this.#standby.outage.recordMissingPings(),
    });
  }
}
