import { withDeadline } from "../../base/concurrency/deadline.ts";
import { hasCode, isKind, messageOf } from "../../base/errors.ts";
import { assert } from "../../base/assert.ts";
import type { Problems } from "../../base/problems.ts";
import type { Candidacy } from "../election/election.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import type { Draft } from "../../log/log-types.ts";
import { PrimaryDialer } from "../successor/primary-dialer.ts";
import { checkTailId, ownerOf, unloggedPieces, tailOwners } from "../successor/named-tails.ts";
import { problem, type SuccessorStatus } from "../successor/successor-status.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import type { Silence, StandbyFacts } from "../rules/takeover.ts";
import { whileWriting } from "../status/watch-writer.ts";
import { handoverDraft } from "../term/epoch-writer.ts";
import { withoutSuccessor } from "../term/make-succession.ts";
import { quarantineLostTail } from "./accept-loss.ts";
import type { LogTracker } from "./log-tracker.ts";
import type { Standby } from "./standby-state.ts";

/** How long a tail counts as damaged after an error of the disk. */
const UNREADABLE_LEASES = 3;
/** Between two checks of the end of the log, while a member waits for tails. */
const END_CHECK_LEASES = 4;
const DAMAGED_END =
  "the last entry of the log is damaged, so no member knows which two. Restore it from the bucket's versions, and restart the members.";

interface DutiesDeps {
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
  readonly replication: Replication;
  readonly stop: AbortSignal;
  readonly forceStop: AbortSignal;
}

/**
 * What a standby does for the fast failover and for the tails (docs/decisions/0047): it offers
 * itself as the successor, and it releases an epoch whose primary can't. `standbyStep` says when.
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

  constructor(context: DutiesDeps, standby: Standby, problems: Problems) {
    this.#problems = problems;
    this.#context = context;
    this.#standby = standby;
    this.#tracker = standby.tracker;
  }

  get status(): SuccessorStatus {
    const { deps, config } = this.#context;
    const { last } = this.#standby;
    const named = {
      member: last?.successor?.member,
      hasTails: last?.successor?.tails !== undefined,
    };
    const unnamed = named.member === undefined ? withoutSuccessor(this.#context) : undefined;
    const isVacant = deps.election.isVacant(deps.clock.monotonicMs());
    if (!isVacant || this.tails !== "Others")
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

  get tails(): StandbyFacts["tails"] {
    const { last, needsRelease, isLossAccepted } = this.#standby;
    if (!needsRelease) return "None";
    if (last === undefined) return "Others";
    if (this.#owns(last)) return "Own";
    return isLossAccepted ? "GivenUp" : "Others";
  }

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

  /** Keeps the connection and checks the tail. `isAtEnd`: the poll found nothing new. */
  async afterPoll(isAtEnd: boolean): Promise<void> {
    const { last } = this.#standby;
    if (await this.#checkClaims()) this.#dial(last);
    else this.#endDialer();
    this.#dialer?.reportZone();
    if (last !== undefined) await this.#checkTailId(last);
    if (isAtEnd && this.status.waitsFor !== undefined) {
      await this.#reportWaiting(last);
      await this.#checkEnd();
    } else if (isAtEnd && last === undefined && this.#standby.needsRelease) {
      // While the Lease names this pod's earlier run, the role never counts as vacant.
      await this.#checkEnd();
    }
  }

  /** The step `HangUp`. */
  hangUp(): void {
    this.#dialer?.forget();
  }

  /** The step `Release`. */
  async release(as: "Successor" | "Candidate"): Promise<void> {
    const { last } = this.#standby;
    assert(last !== undefined, "a release follows an entry that was not read");
    if (as === "Candidate") {
      this.#endDialer();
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

  /** After its own release the election sees a switchover, although the primary has failed. */
  explain(candidacy: Candidacy): Candidacy {
    const { last } = this.#standby;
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
    const isNamed = this.#standby.last?.successor !== undefined;
    if (stop.aborted && primary?.pingedMs !== undefined && isNamed) {
      primary.leave();
      const limit = { clock: deps.clock, ms: config.successor.detectionMs, signal: forceStop };
      // Without an answer, the primary is gone or drops this member anyway.
      await withDeadline({ ...limit, what: "leaving" }, () => primary.closed).catch(
        () => undefined,
      );
    }
    this.#endDialer();
    this.#standby.outage.end();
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
    const found = await this.#standby.findEnd(this.#context.stop);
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
    const { deps, config, replication, stop } = this.#context;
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
    const to = this.#standby.canTakeOver ? config.member : "";
    const { connection, tails } = last.successor ?? {};
    const acceptedLoss = isOwner ? undefined : tails && { connection, logged: tails.logged };
    const release = { ...handoverDraft("release", to, config.switchover.reservedMs), acceptedLoss };
    try {
      if (await this.#checkTrimmed()) return undefined;
      const writer = await replication.recoveryWriter(last, end, stop);
      const { position } = await whileWriting(deps.problems, writer, async () => {
        if (unlogged !== undefined) await writer.append(unlogged, stop);
        return await writer.append(release, stop);
      });
      const isLoss = acceptedLoss !== undefined;
      deps.logger[isLoss ? "error" : "info"](
        { epoch: last.epoch, slot: position.slot },
        `Released epoch ${last.epoch} of ${last.writer.member}${isLoss ? " without its tails. Its last acknowledged writes may be lost" : ""}`,
      );
      return position.slot;
    } catch (error) {
      if (!isKind(error, "fenced")) throw error;
      return undefined;
    }
  }

  #dial(last: EntryHeader | undefined): void {
    const { deps, config, replication } = this.#context;
    if (last === undefined) return;
    if (last.kind === "release" || this.#dialer?.epoch !== last.epoch) this.#endDialer();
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
      isReady: () => config.successor.isLeaving !== true && this.#standby.canTakeOver,
      downloads: () =>
        this.#tracker.downloads ?? { slot: this.#tracker.end.slot, receivedBytes: 0 },
      onSilent: () => election.changed.notify(),
      onPing: (detectionMs) => this.#standby.outage.pinged(detectionMs),
    });
  }

  #endDialer(): void {
    this.#dialer?.end();
    this.#dialer = undefined;
  }
}
