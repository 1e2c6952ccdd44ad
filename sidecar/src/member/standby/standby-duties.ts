import { withDeadline } from "../../base/concurrency/deadline.ts";
import { hasCode, isKind, messageOf } from "../../base/errors.ts";
import { stopAfterMs } from "../election/deadlines.ts";
import type { Candidacy } from "../election/election.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import type { Draft } from "../../log/log-types.ts";
import { PrimaryDialer } from "../successor/primary-dialer.ts";
import { checkTailId, ownerOf, unloggedPieces, tailOwners } from "../successor/named-tails.ts";
import { problem, type SuccessorStatus } from "../successor/successor-status.ts";
import { handoverDraft } from "../epoch-writer.ts";
import type { LogTracker } from "../log-tracker.ts";
import type { MemberContext } from "../member-context.ts";
import { findEnd } from "../poll-log.ts";
import { quarantineLostTail } from "./accept-loss.ts";
import { withoutSuccessor } from "../make-succession.ts";

/** A standby that hasn't read the log for so long would be slow to take over. */
const UNREAD_MS_MAX = 10_000;
/** How long a tail counts as damaged after an error of the disk. */
const UNREADABLE_LEASES = 3;
/** Between two checks of the end of the log, while a member waits for tails. */
const END_CHECK_LEASES = 4;
const DAMAGED_END =
  "the last entry of the log is damaged, so no member knows which two. Restore it from the bucket's versions, and restart the members.";

/** The log's last entry names tails, or may do so and can't be read. No claim may follow it. */
export function needsRelease({ config, memory }: MemberContext, { end }: LogTracker): boolean {
  const last = memory.lastHeader;
  if (last?.slot === end.slot) return tailOwners(last).length > 0;
  const isAccepted = memory.acceptedLossSlot === end.slot;
  return end.slot >= 0 && config.successor.waitFor === "Standby" && !isAccepted;
}

/**
 * What a standby does for the fast failover and for the tails (docs/decisions/0047): it offers
 * itself as the successor, and it releases an epoch whose primary can't.
 */
export class StandbyDuties {
  readonly #context: MemberContext;
  readonly #tracker: LogTracker;
  #dialer: PrimaryDialer | undefined;
  #canTakeOver = false;
  #checkedConnection: string | undefined;
  #checkedClaims = 0;
  #checkAgainMs = -Infinity;
  #endCheckDueMs = -Infinity;
  /** The last slot at which this member has had to wait for tails. */
  #waited: { readonly slot: number; readonly tailOf: string | undefined } | undefined;
  /** The log was longer once, so the member must restore a snapshot. */
  isTrimmed = false;
  /** Why this member's tail is of no use while the log names this connection. */
  #damage:
    | { readonly connection: string | undefined; readonly error: unknown; readonly untilMs: number }
    | undefined;
  /** The release that this member wrote as the successor, and the primary's last sign of life. */
  #released:
    | { readonly slot: number; readonly pingedMs: number; readonly detectMs: number }
    | undefined;

  constructor(context: MemberContext, tracker: LogTracker) {
    this.#context = context;
    this.#tracker = tracker;
  }

  get status(): SuccessorStatus {
    const { deps, config } = this.#context;
    const last = this.#last;
    const named = {
      member: last?.successor?.member,
      hasTails: last?.successor?.tails !== undefined,
    };
    const unnamed = named.member === undefined ? withoutSuccessor(this.#context) : undefined;
    const isVacant = deps.election.isVacant(deps.clock.monotonicMs());
    if (!isVacant || !needsRelease(this.#context, this.#tracker) || this.mayRelease)
      return { ...named, problem: this.#dialer?.problem ?? unnamed?.problem };
    const waitsFor = (last === undefined ? [] : tailOwners(last)).filter(
      (each) => each !== config.member,
    );
    if (last === undefined)
      return {
        waitsFor,
        problem: problem("WaitingForTails", DAMAGED_END),
      };
    const damage = this.#damageAt(last);
    if (damage !== undefined)
      return { ...named, waitsFor, problem: problem("TailDamaged", messageOf(damage)) };
    const tailOf = this.#waited?.slot === last.slot ? this.#waited.tailOf : undefined;
    const moved =
      tailOf && `this volume has the tail of ${tailOf}. Start it with \`member: ${tailOf}\`.`;
    return { ...named, waitsFor, tailOf, problem: problem("WaitingForTails", moved) };
  }

  /** The log names tails, and this member may release them once it could otherwise claim. */
  get mayRelease(): boolean {
    const last = this.#last;
    if (last === undefined || tailOwners(last).length === 0) return false;
    return this.#isLossAccepted || this.#owns(last);
  }

  /** `isAtEnd`: the poll found nothing new. True: poll again. */
  async afterPoll(canTakeOver: boolean, isAtEnd: boolean): Promise<boolean> {
    this.#canTakeOver = canTakeOver;
    const last = this.#last;
    if (await this.#checkClaims()) this.#dial(last);
    else this.#hangUp();
    this.#dialer?.reportZone();
    if (last !== undefined) await this.#checkTailId(last);
    if (isAtEnd && this.status.waitsFor !== undefined) {
      await this.#reportWaiting(last);
      await this.#checkEnd();
    } else if (isAtEnd && last === undefined && needsRelease(this.#context, this.#tracker)) {
      // While the Lease names this pod's earlier run, the role never counts as vacant.
      await this.#checkEnd();
    }
    const primary = this.#dialer?.current;
    if (primary?.silentSinceMs === undefined) return false;
    const { pingedMs = 0, silentSinceMs, closedReason } = primary;
    if ((this.#context.status.polledMs ?? -Infinity) < silentSinceMs) return true;
    const isAllowed = last !== undefined && primary.mayRelease(last.successor);
    if (!isAllowed || (tailOwners(last).length > 0 && !this.#owns(last))) {
      // The naming may be among the entries that are still unread, but a busy log has no end.
      const waitedMs = this.#context.deps.clock.monotonicMs() - silentSinceMs;
      if (isAtEnd || waitedMs > this.#context.config.successor.detectionMs) this.#dialer?.forget();
      return false;
    }
    if (!isAtEnd) return true;
    this.#context.deps.logger.warn(
      { epoch: last.epoch, primary: last.writer.member },
      `Taking over from ${last.writer.member} as its successor: ${closedReason}`,
    );
    const slot = await this.#release(last);
    if (slot !== undefined) this.#released = { slot, pingedMs, detectMs: silentSinceMs - pingedMs };
    return true;
  }

  /** Call it if `mayRelease` holds and the election allows a claim. */
  async releaseTails(): Promise<void> {
    this.#hangUp();
    if (this.#last !== undefined) await this.#release(this.#last);
  }

  /** After its own release the election sees a switchover, although the primary has failed. */
  explain(candidacy: Candidacy): Candidacy {
    const last = this.#last;
    if (last?.by === undefined || candidacy.reason !== "Released") return candidacy;
    if (this.#released?.slot !== last.slot) return { ...candidacy, reason: "LeaseExpired" };
    const { pingedMs, detectMs } = this.#released;
    const leaseMs = this.#context.deps.clock.monotonicMs() - pingedMs - detectMs;
    return { reason: "PrimarySilent", detectMs, leaseMs };
  }

  /** A member that stops waits until the primary has dropped it. Never rejects. */
  async end(): Promise<void> {
    const { deps, config, stop, forceStop } = this.#context;
    const primary = this.#dialer?.current;
    const isNamed = this.#last?.successor !== undefined;
    if (stop.aborted && primary?.pingedMs !== undefined && isNamed) {
      primary.leave();
      const limit = { clock: deps.clock, ms: config.successor.detectionMs, signal: forceStop };
      // Without an answer, the primary is gone or drops this member anyway.
      await withDeadline({ ...limit, what: "leaving" }, () => primary.closed).catch(
        () => undefined,
      );
    }
    this.#hangUp();
  }

  /** The entry that a release or a claim would follow. */
  get #last(): EntryHeader | undefined {
    const { lastHeader } = this.#context.memory;
    return lastHeader?.slot === this.#tracker.end.slot ? lastHeader : undefined;
  }

  get #isLossAccepted(): boolean {
    return this.#context.memory.acceptedLossSlot === this.#tracker.end.slot;
  }

  #owns(last: EntryHeader): boolean {
    return (
      tailOwners(last).includes(this.#context.config.member) && this.#damageAt(last) === undefined
    );
  }

  #damageAt({ successor }: EntryHeader): unknown {
    const { connection, error, untilMs = 0 } = this.#damage ?? {};
    const applies =
      connection === successor?.connection && this.#context.deps.clock.monotonicMs() < untilMs;
    return applies ? error : undefined;
  }

  /** An error of the disk may pass, but the other owner gets its turn first. */
  #tailFailed({ successor }: EntryHeader, error: unknown): void {
    const { deps, config } = this.#context;
    const ms = hasCode(error, "TailDamaged") ? Infinity : UNREADABLE_LEASES * config.leaseMs;
    this.#damage = {
      connection: successor?.connection,
      error,
      untilMs: deps.clock.monotonicMs() + ms,
    };
  }

  /** Before a connection to the new primary replaces the pieces. False: it has failed. */
  async #checkClaims(): Promise<boolean> {
    const { deps, config, stop } = this.#context;
    const { claims } = this.#tracker.image;
    if (claims.length === this.#checkedClaims) return true;
    if (deps.clock.monotonicMs() < this.#checkAgainMs) return false;
    const isChecked = await quarantineLostTail(this.#context, claims, stop);
    if (isChecked) this.#checkedClaims = claims.length;
    else this.#checkAgainMs = deps.clock.monotonicMs() + config.leaseMs;
    return isChecked;
  }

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
   * A log that was trimmed or deleted also has no next entry. Other standbys find that out before
   * their claim, but this one would wait forever.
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

  /** Sets and returns `isTrimmed`. */
  async #checkTrimmed(): Promise<boolean> {
    const found = await findEnd(this.#context, this.#tracker, this.#context.stop);
    this.isTrimmed = found === "trimmed";
    return this.isTrimmed;
  }

  /** Early, so that a member with a new volume doesn't take the Lease from an owner. */
  async #checkTailId(last: EntryHeader): Promise<void> {
    const { deps, config } = this.#context;
    const { connection } = last.successor ?? {};
    if (connection === this.#checkedConnection || !this.#owns(last)) return;
    try {
      await checkTailId(deps.tail, config.member, last);
    } catch (error) {
      this.#tailFailed(last, error);
    }
    this.#checkedConnection = connection;
  }

  /** Undefined: the log has continued, or the tail is damaged. Otherwise the release's slot. */
  async #release(last: EntryHeader): Promise<number | undefined> {
    const { deps, config, replication, status, stop } = this.#context;
    const { end } = this.#tracker;
    const isOwner = this.#owns(last);
    let unlogged: Draft | undefined;
    try {
      unlogged = isOwner ? await unloggedPieces(deps.tail, config.member, last) : undefined;
    } catch (error) {
      // Behind a hole in the log, an intact tail has dropped pieces that this member hasn't read.
      if (await this.#checkTrimmed()) return undefined;
      this.#tailFailed(last, error);
      deps.logger.error({ err: error }, problem("TailDamaged", messageOf(error)).message);
      return undefined;
    }
    const to = this.#canTakeOver ? config.member : "";
    const { connection, tails } = last.successor ?? {};
    const acceptedLoss = isOwner ? undefined : tails && { connection, logged: tails.logged };
    const release = { ...handoverDraft("release", to, config.switchover.reservedMs), acceptedLoss };
    try {
      if (await this.#checkTrimmed()) return undefined;
      const writer = await replication.recoveryWriter(last, end, stop);
      status.writer = writer;
      if (unlogged !== undefined) await writer.append(unlogged, stop);
      const { position } = await writer.append(release, stop);
      const isLoss = acceptedLoss !== undefined;
      deps.logger[isLoss ? "error" : "info"](
        { epoch: last.epoch, slot: position.slot },
        `Released epoch ${last.epoch} of ${last.writer.member}${isLoss ? " without its tails. Its last acknowledged writes may be lost" : ""}`,
      );
      return position.slot;
    } catch (error) {
      if (!isKind(error, "fenced")) throw error;
      return undefined;
    } finally {
      status.writer = undefined;
    }
  }

  #dial(last: EntryHeader | undefined): void {
    const { deps, config, replication } = this.#context;
    if (last === undefined) return;
    if (last.kind === "release" || this.#dialer?.epoch !== last.epoch) this.#hangUp();
    const { peers: network, election } = deps;
    const to = last.settings?.peer;
    const isOver = last.kind === "release" || last.by !== undefined;
    if (network === undefined || to === undefined || config.successor.detectionMs === 0) return;
    if (isOver || last.writer.member === config.member) return;
    const { member, nonce } = config;
    const claim = this.#tracker.image.claims[last.epoch - 1];
    if (claim === undefined) return;
    this.#dialer ??= new PrimaryDialer(config.successor, {
      ...deps,
      network,
      to,
      self: { cluster: last.cluster, epoch: last.epoch, member, nonce },
      prove: (connection, signal) => replication.standbyAnswers.prove(claim, connection, signal),
      isReady: () => this.#isReady(),
      onSilent: () => election.changed.notify(),
    });
  }

  #isReady(): boolean {
    const { deps, config, status } = this.#context;
    if (config.successor.isLeaving === true) return false;
    const unreadMs = deps.clock.monotonicMs() - (status.polledMs ?? -Infinity);
    return this.#canTakeOver && unreadMs < Math.max(UNREAD_MS_MAX, stopAfterMs(config.leaseMs));
  }

  #hangUp(): void {
    this.#dialer?.end();
    this.#dialer = undefined;
  }
}
