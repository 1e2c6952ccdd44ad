/**
 * Frees a cluster that waits for the tail of a member that can't follow the log.
 *
 * While the log's last entry lists tails, no member may claim until the owner of one has uploaded
 * it (rule 30 in docs/protocol.md). An owner normally does that as a standby that has applied the
 * whole log. But the upload only reads the disk, and needs nothing from the log except its last
 * entry. So a member whose disk is full, or that has halted, can still do it.
 *
 * The upload runs in the background, while the member tries to recover. It obeys the same rule as a
 * standby: it waits until the election would let this member claim, and the primary is silent.
 */
import { assert, failedAssertionIn } from "../../base/assert.ts";
import { sleepOrNotified } from "../../base/concurrency/notify.ts";
import { CANCELLED, pause, Scope, untilAborted } from "../../base/concurrency/scope.ts";
import { hasCode, messageOf } from "../../base/errors.ts";
import type { ReadEntry } from "../../log/format/entry.ts";
import { untilConformant } from "../conformance.ts";
import type { Election } from "../election/election.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import type { PrimaryLink } from "../successor/primary-link.ts";
import { TailComparison } from "./tail-comparison.ts";
import { readLastPiece, tailOwners } from "../tail/named-tails.ts";
import { appendRelease } from "./append-release.ts";
import { HeadStart } from "./head-start.ts";
import { Preflight } from "./log-preflight.ts";

interface TailUploaderDeps {
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
  readonly link: PrimaryLink;
  readonly memory: { replication?: Replication | undefined };
}

/** Uploads this member's tail while the member can't follow the log. */
export class TailUploader {
  readonly #context: TailUploaderDeps;
  /** Set from `start` until `stop`, even if the work has finished in between. */
  #task: { readonly scope: Scope; readonly ended: Promise<void> } | undefined;

  constructor(context: TailUploaderDeps) {
    this.#context = context;
  }

  /**
   * Starts the upload in the background, unless it was started already. It begins after a lease,
   * and does nothing unless the log then lists this member's tail. The member must not be the
   * primary.
   */
  start(): void {
    if (this.#task !== undefined) return;
    const scope = new Scope();
    this.#task = { scope, ended: this.#run(scope.signal) };
  }

  /**
   * Cancels the upload, and waits until it has left the election. Call it before the member
   * connects to a primary or asks for the Lease itself. Never rejects.
   */
  async stop(): Promise<void> {
    const task = this.#task;
    this.#task = undefined;
    task?.scope.abort(CANCELLED);
    await task?.ended;
  }

  /**
   * Makes one attempt per lease, until there is nothing left to do or `signal` aborts. Never
   * rejects.
   *
   * The first pause matters too. A short fault may pass, and a standby uploads its tail sooner. An
   * entry that was about to name this member as the successor also reaches the log in that time.
   */
  async #run(signal: AbortSignal): Promise<void> {
    const { config, deps } = this.#context;
    let lastFailure: string | undefined;
    while (await pause(deps.clock, config.leaseMs, signal)) {
      let isListed = false;
      try {
        const last = await this.#readEntryWithOwnTail(signal);
        if (last === "NotListed") return;
        if (last === undefined) continue;
        isListed = true;
        if (await this.#upload(last, signal)) return;
      } catch (error) {
        if (signal.aborted) return;
        if (failedAssertionIn(error) !== undefined) {
          deps.problems.set("Sync", error, "This member stops uploading its tail");
          return;
        }
        const message = messageOf(error);
        if (message !== lastFailure) this.#logFailure(error, isListed);
        if (hasCode(error, "TailDamaged")) return;
        lastFailure = message;
      }
    }
  }

  /** Logs a failed attempt. It is a warning only if the log is known to list this member's tail. */
  #logFailure(error: unknown, isListed: boolean): void {
    const { logger } = this.#context.deps;
    const fields = { err: error };
    const cause = messageOf(error);
    if (isListed) logger.warn(fields, `This member can't upload its tail: ${cause}`);
    else logger.info(fields, `This member can't check whether the log lists its tail: ${cause}`);
  }

  /**
   * Returns the log's last entry if it lists this member's tail. Returns undefined if the end of
   * the log was not found.
   */
  async #readEntryWithOwnTail(signal: AbortSignal): Promise<ReadEntry | "NotListed" | undefined> {
    const { config, deps, memory } = this.#context;
    if ((await untilAborted(deps.tail.id(), signal)) === undefined) return "NotListed";

    // A member that was halted by an earlier run has not connected yet.
    memory.replication ??= await deps.connect(signal);
    const last = await memory.replication.readLastEntry(signal);
    if (last === undefined) return undefined;
    return tailOwners(last.header).includes(config.member) ? last : "NotListed";
  }

  /**
   * Uploads the tail and releases the epoch, unless the primary is alive. Returns false if the
   * attempt must be repeated.
   */
  async #upload(last: ReadEntry, signal: AbortSignal): Promise<boolean> {
    const { config, deps, memory } = this.#context;
    const { replication } = memory;
    assert(replication !== undefined, "an entry was read without a connection to the bucket");

    // A member whose tail is unusable must not keep the Lease from the other tail's owner.
    await untilAborted(readLastPiece(deps.tail, config.member, last.header), signal);
    await untilConformant(replication.conformance, signal);
    deps.logger.warn(
      { epoch: last.header.epoch, primary: last.header.writer.member },
      "This member can't take over, but the log lists its tail. It will upload the tail if the cluster stays without a primary",
    );
    return await this.#releaseWhenElected(replication, last, signal);
  }

  /**
   * Polls the log from `first` on, and releases the epoch once this member would be allowed to
   * claim. Returns true when the log lists no tails any more, or the primary turns out to be alive.
   * Returns false if the log was trimmed.
   */
  async #releaseWhenElected(
    replication: Replication,
    first: ReadEntry,
    signal: AbortSignal,
  ): Promise<boolean> {
    const { config, deps, link } = this.#context;
    const { clock } = deps;
    // The member's own election stays with its role, which may still be Standby.
    const election = deps.makeElection();
    await election.locate(signal);
    const atMs = clock.monotonicMs();
    election.startStandby({ slot: first.position.slot, last: first, ownEpoch: false, atMs });
    // This member may have missed an outage that it shared with the primary, so the primary always
    // gets its head start (rule 31). That also lets a healthy owner of the other tail go first.
    const headStart = new HeadStart(config, deps.peers !== undefined, atMs);

    const preflight = new Preflight({ clock, replication, stop: signal });

    const answers = replication.standbyAnswers;
    const comparison = new TailComparison({
      ...deps,
      ...config,
      answers,
      hasGranted: (header) => link.hasGranted(header),
    });
    const turn = { headStart, comparison };

    let last = first;
    let hasTails = true;
    let entriesOfPrimary = 0;
    try {
      // One entry of the primary may be a late PUT. A second one that lists this tail shows that the
      // tail is in use elsewhere: this disk is a clone, and lacks the original's later pieces.
      while (hasTails && entriesOfPrimary < 2) {
        const next = await this.#awaitEntry(replication, last, election, turn, signal);
        if (next !== undefined) {
          last = next;
          election.recordEntry(next, clock.monotonicMs());
          hasTails = tailOwners(next.header).length > 0;
          if (next.header.by === undefined) entriesOfPrimary++;
          continue;
        }

        if ((await preflight.check(last.position, signal)) === "trimmed") return false;
        const release = { last: last.header, end: last.position, to: "" };
        const result = await appendRelease({ config, deps, link, replication }, release, signal);
        if (result.outcome === "TailUnusable") throw result.error;
        hasTails = result.outcome !== "Released";
      }
      return true;
    } finally {
      // While the log lists tails, the Lease is left to expire, because a free Lease tells the
      // operator that it may delete volumes.
      await election.endStandby(hasTails ? "Expire" : "GiveBack");
    }
  }

  /**
   * Polls the log, and returns the entry after `last`. Returns undefined as soon as there is no
   * such entry and this member would be allowed to claim.
   */
  async #awaitEntry(
    { reader, standbyAnswers }: Replication,
    last: ReadEntry,
    election: Election,
    { headStart, comparison }: { headStart: HeadStart; comparison: TailComparison },
    signal: AbortSignal,
  ): Promise<ReadEntry | undefined> {
    const { config, link, deps } = this.#context;
    const { clock } = deps;
    const { header } = last;
    const own = {
      last: header,
      readLastPiece: () => untilAborted(readLastPiece(deps.tail, config.member, header), signal),
    };
    const tryPut = (): Promise<void> => standbyAnswers.tryPut(header.slot, config.nonce, signal);
    for (;;) {
      const since = election.changed.count;
      const sentMs = clock.monotonicMs();
      headStart.markDueSince(sentMs);
      const next = await reader.next(last.position, signal);
      if (next !== undefined) return next;
      election.recordEmptyPoll(sentMs);
      if (tailOwners(header).includes(config.member)) {
        await link.watchCutOff(header, { canTakeOver: false, tryPut });
        await comparison.update(own, signal);
      }

      const nowMs = clock.monotonicMs();
      headStart.recordAnswer(nowMs, hasCode(election.ineligibleReason, "LeaseUnreachable"));
      const yields = headStart.leftMs(nowMs, undefined) > 0 || comparison.yields(header);
      if (!yields && !link.mayBeLeading(header)) {
        election.wantToLead(nowMs);
        if (election.candidacy(nowMs) !== undefined) return undefined;
      }

      const delayMs = Math.max(1, election.pollDelayMs(nowMs));
      headStart.markIdleUntil(nowMs + delayMs, election.isVacant(nowMs));
      await sleepOrNotified(clock, delayMs, { notify: election.changed, since }, signal);
      signal.throwIfAborted();
    }
  }
}
