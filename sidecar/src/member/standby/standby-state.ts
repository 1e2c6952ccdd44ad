import { hasCode, MetaMasterError } from "../../base/errors.ts";
import type { EntryHeader, ReadEntry } from "../../log/format/entry.ts";
import { readUnlessDamaged, type PositionFound } from "../../log/log-positions.ts";
import type { DuplicateIdentityDetector } from "../failures/duplicate-identity.ts";
import type { KnownTerms } from "../known-terms.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import { isOwnEpoch, whyNotCandidate, type CandidateFacts } from "../rules/takeover.ts";
import { tailOwners } from "../tail/named-tails.ts";
import type { SuccessorStatus } from "../successor/successor-status.ts";
import type { DiskCheck } from "../failures/disk-check.ts";
import { ANY_HOT_STANDBY, HandoverAnswers } from "../switchover/switchover-answers.ts";
import type { Switchovers } from "../switchover/switchover.ts";
import type { UndoRequests } from "../undo/undo-requests.ts";
import { BusyLog } from "./busy-log.ts";
import { compareSettings } from "./compare-settings.ts";
import type { LogTracker } from "../log-tracker.ts";
import { Preflight } from "./log-preflight.ts";
import { RoleAwareRunner } from "./role-aware.ts";
import { SharedOutage } from "./shared-outage.ts";

/** How often the log is polled until the bucket conformance check has passed. */
const CONFORMANCE_POLL_MS = 500;

export interface StandbyDeps {
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
  readonly replication: Replication;
  readonly identity: DuplicateIdentityDetector;
  readonly terms: KnownTerms;
  readonly switchovers: Pick<Switchovers, "failRefused">;
  readonly undos: Pick<UndoRequests, "waiting" | "download">;
  /** See `MemberMemory`. */
  readonly memory: { readonly steppedDown: boolean; readonly wrongDatabase?: Error | undefined };
  readonly disk: Pick<DiskCheck, "error" | "doubt">;
  readonly stop: AbortSignal;
}

/**
 * The state of a standby, from the end of the role Syncing until its claim: how it follows the log,
 * and its part in the election.
 */
export class Standby {
  readonly tracker: LogTracker;
  readonly roleAware: RoleAwareRunner;
  readonly answers: HandoverAnswers;
  readonly outage: SharedOutage;
  readonly preflight: Preflight;
  /** When the last successful poll of the log was sent, monotonic. */
  polledMs: number | undefined;
  /** A person accepts the loss of the tails, as long as the log ends at this slot. */
  acceptedLossSlot: number | undefined;
  /** Returns this standby's view of the successor. It is only set in the role Standby. */
  successor: (() => SuccessorStatus) | undefined;
  /** This standby has wanted to lead since it last left the election, so it may hold the Lease. */
  mayHoldLease = false;
  isInElection = false;
  readonly #deps: StandbyDeps;
  /**
   * The current epoch's newest handover entry that was read during `join`, which answers it last.
   */
  #handover: ReadEntry | undefined;
  #lastHeader: EntryHeader | undefined;
  /** The last entry is damaged, but its epoch's claim shows that the primary had no successor. */
  #hasNoTails = false;
  #readMs = -Infinity;
  #hasJoined = false;
  /**
   * The election's error at the time when this standby left it. It applies until the standby has
   * joined again, which it does at once.
   */
  #electionError: Error | undefined;
  /** Set while this member's `exclude` doesn't match the databases that its master builds. */
  #excludeError: Error | undefined;

  constructor(deps: StandbyDeps, tracker: LogTracker, hasRebooted = false) {
    this.#deps = deps;
    this.tracker = tracker;
    this.roleAware = new RoleAwareRunner(deps.config, deps.deps, tracker);
    this.answers = new HandoverAnswers(deps, () => this.facts);
    this.preflight = new Preflight({ ...deps, clock: deps.deps.clock });
    this.outage = new SharedOutage(deps, hasRebooted);
  }

  /**
   * Returns the header of the last entry that was read, which a release or a claim would follow.
   * Returns undefined if there is no such entry, or it is damaged.
   */
  get last(): EntryHeader | undefined {
    return this.#lastHeader?.slot === this.tracker.end.slot ? this.#lastHeader : undefined;
  }

  /** Returns whether a person has accepted the loss of the writes after the log's current end. */
  get isLossAccepted(): boolean {
    return this.acceptedLossSlot === this.tracker.end.slot;
  }

  /**
   * Returns whether no claim may follow the log's last entry, because it lists tails. An unreadable
   * entry that may list tails counts too, until a person accepts the loss. This member's own
   * `barrier.waitFor` doesn't matter, because the primary's may have differed.
   */
  get needsRelease(): boolean {
    if (this.last !== undefined) return tailOwners(this.last).length > 0;
    return this.tracker.end.slot >= 0 && !this.#hasNoTails && !this.isLossAccepted;
  }

  /** Collects the current facts that decide whether this standby could take over. */
  get facts(): CandidateFacts {
    const { config, deps, replication, terms, undos, memory, disk } = this.#deps;
    const { reconciled, fileSet, stale, advancedMs = -Infinity } = this.tracker;
    const nowMs = deps.clock.monotonicMs();
    return {
      reconciled,
      mayBeginEmpty: replication.beginning.mayBeEmpty,
      replicatedFiles: fileSet.files.size,
      steppedDown: memory.steppedDown,
      hasUndo: undos.waiting !== undefined,
      masterError:
        memory.wrongDatabase ?? deps.master.ineligibleReason ?? deps.hooks?.findStartObstacle?.(),
      loadError: this.roleAware.loadError ?? this.#excludeError,
      diskError: disk.error,
      hasJoined: this.#hasJoined && !stale,
      electionError: deps.election.ineligibleReason ?? this.#electionError,
      pause: terms.failed.pauseError(nowMs) ?? this.#pauseForUndo(),
      unreadMs: nowMs - Math.max(this.#readMs, advancedMs),
      leaseMs: config.leaseMs,
    };
  }

  /**
   * Returns an error that keeps this member from claiming if its master has failed and it is
   * downloading the target of an undo. The master would fail again, and that may replace this pod
   * and lose the download.
   */
  #pauseForUndo(): Error | undefined {
    const { config, terms, undos } = this.#deps;
    if (undos.download === undefined || !terms.failed.includes(config.member)) return undefined;
    return new MetaMasterError(
      "MasterKeepsFailing",
      "The master has failed on this member, which now downloads the target of a restore in place.",
    );
  }

  /** Returns whether this standby would take over if the primary failed now. */
  get canTakeOver(): boolean {
    return whyNotCandidate(this.facts) === undefined;
  }

  /**
   * Follows the log until the bucket conformance check has passed, then joins the election and
   * answers a pending handover. Returns without joining if the disk must be compared with the log
   * again.
   *
   * The election only gets the last entry, because earlier ones say nothing about which members are
   * alive now.
   */
  async join(): Promise<void> {
    const { config, deps, replication, identity, stop } = this.#deps;
    const { tracker } = this;
    await deps.election.locate(stop);
    let last = (await this.#readToEnd()).at(-1);
    identity.arm(tracker.end.slot);
    while (!tracker.stale && !(await replication.conformance.within(CONFORMANCE_POLL_MS, stop))) {
      last = (await this.#readToEnd()).at(-1) ?? last;
    }
    if (tracker.stale) return;

    const { slot } = tracker.end;
    last ??= await this.#readIntact(slot);
    const claim = last ? undefined : await this.#readIntact(tracker.fileSet.claims.at(-1) ?? -1);
    // Standbys can connect only to a primary whose claim has a peer address.
    this.#hasNoTails = claim !== undefined && claim.header.settings?.peer === undefined;
    if (last !== undefined) {
      this.#recordEntry(last);
      compareSettings(config, deps.logger, last);
    }

    this.#excludeError = await replication.findExcludeError(tracker.fileSet);
    const atMs = deps.clock.monotonicMs();
    const ownEpoch = isOwnEpoch(this.facts);
    deps.election.startStandby({
      slot,
      last: last && this.#forElection(last),
      claim,
      ownEpoch,
      mayBeClone: tracker.mayBeClone,
      atMs,
    });
    this.outage.headStart.recordJoin(atMs, deps.election.isVacant(atMs));
    this.isInElection = true;
    this.#hasJoined = true;
    this.#electionError = undefined;
    this.#readMs = atMs;

    // Only now does the election know whether this member may take over from that primary. The last
    // entry may be a handover that came while this member was syncing.
    const entries = [this.#handover, last].filter((entry) => entry !== undefined);
    this.#handover = undefined;
    await this.answers.answer(entries);
  }

  /**
   * Leaves the election, and gives back a Lease that this standby has won. If the log lists tails,
   * it lets the Lease expire instead, because a free Lease tells the operator that there are no
   * tails and that volumes may be deleted.
   */
  leave(): Promise<void> {
    this.mayHoldLease = false;
    this.isInElection = false;
    this.#electionError = this.#deps.deps.election.ineligibleReason;
    const hasTails = this.#lastHeader?.successor?.tails !== undefined;
    return this.#deps.deps.election.endStandby(hasTails ? "Expire" : "GiveBack");
  }

  /** Tells the election that this standby would claim, which allows it to take the Lease. */
  wantToLead(): void {
    const { clock, election } = this.#deps.deps;
    this.mayHoldLease = true;
    election.wantToLead(clock.monotonicMs());
  }

  /**
   * Reads the new entries of the log, applies them unless the disk is ahead of it, reports them to
   * the election, and answers handovers. Returns false if there were no new entries. In that case
   * it also checks whether the target of a release has withdrawn, and may send a test PUT request
   * (`SharedOutage.checkPuts`). Throws the errors of the tracker and the bucket, and
   * `DuplicateIdentity`.
   */
  async poll(): Promise<boolean> {
    const { config, deps, replication, identity, stop } = this.#deps;
    const { clock, election } = deps;
    const sentMs = clock.monotonicMs();
    const entries = await this.tracker.poll(stop);
    this.#readMs = clock.monotonicMs();

    for (const entry of entries) {
      this.#observeIdentity(entry);
      election.recordEntry(this.#forElection(entry), this.#readMs);
      this.#recordEntry(entry);
      if (entry.header.kind === "claim") compareSettings(config, deps.logger, entry);
    }
    this.#excludeError = await replication.findExcludeError(this.tracker.fileSet);
    await this.answers.answer(entries);

    if (entries.length === 0) {
      identity.arm(this.tracker.end.slot);
      election.recordEmptyPoll(sentMs);
      await this.#endRefusedReservation();
      await this.outage.checkPuts(this.tracker.fileSet.claims.at(-1) ?? 0, this.canTakeOver);
    }
    this.polledMs = sentMs;
    return entries.length > 0;
  }

  /**
   * Checks this standby's position against the log in the bucket, for example to find out that the
   * log was trimmed past it.
   *
   * Throws `HistoryMismatch` if the bucket has lost entries that this disk has. It saves the
   * applied state first, because the next comparison would otherwise take those entries for
   * damage.
   */
  findEnd(signal: AbortSignal): Promise<PositionFound> {
    return this.#savingOnMismatch(this.#deps.replication.findEnd(this.tracker.end, signal));
  }

  /** Like `findEnd`, but with all checks that a write to the next slot needs. See `Preflight`. */
  checkBeforeWrite(signal: AbortSignal, testPut?: () => Promise<void>): Promise<PositionFound> {
    return this.#savingOnMismatch(this.preflight.check(this.tracker.end, signal, testPut));
  }

  async #savingOnMismatch(check: Promise<PositionFound>): Promise<PositionFound> {
    try {
      return await check;
    } catch (error) {
      if (hasCode(error, "HistoryMismatch")) await this.tracker.save();
      throw error;
    }
  }

  /**
   * Checks whether the target of a switchover has refused to take over. If so, it records and logs
   * the failed switchover, and tells the election that any member may claim.
   */
  async #endRefusedReservation(): Promise<void> {
    const { deps, switchovers } = this.#deps;
    const refused = await this.answers.takeRefusedRelease();
    if (refused === undefined) return;
    deps.logger.warn({}, `The switchover failed, any member may take over. ${refused.why}`);
    switchovers.failRefused(refused.release.header.epoch, refused.why);
    deps.election.recordEntry({ ...refused.release, operations: [] }, deps.clock.monotonicMs());
  }

  /**
   * Follows the log until it has caught up or the tracker is stale, and records the entries without
   * telling the election. Returns only the last batch of entries, because a long log would not fit
   * into memory.
   */
  async #readToEnd(): Promise<readonly ReadEntry[]> {
    const { deps, replication, stop } = this.#deps;
    const busy = new BusyLog(replication.reader, deps.clock);
    let read: readonly ReadEntry[] = [];
    for (;;) {
      const entries = await this.tracker.poll(stop);
      for (const entry of entries) {
        this.#observeIdentity(entry);
        this.#recordEntry(entry);
        const { kind } = entry.header;
        if (kind === "handover") this.#handover = entry;
        else if (kind === "release" || kind === "claim") this.#handover = undefined;
      }
      if (entries.length === 0 || this.tracker.stale) return read;
      if (await busy.checkCaughtUp(this.tracker.end.slot, stop)) return entries;
      read = entries;
    }
  }

  /** Returns the entry as the election must see it: a release to hot standbys is open to this one. */
  #forElection(entry: ReadEntry): ReadEntry {
    if (entry.header.kind !== "release" || this.#deps.config.gate !== "RoleAware") return entry;
    const operations = entry.operations.map((each) =>
      each.type === "handover" && each.to === ANY_HOT_STANDBY ? { ...each, to: "" } : each,
    );
    return { ...entry, operations };
  }

  /**
   * Reads the entry in `slot`. Returns undefined if it is missing or damaged, or `slot` is
   * negative.
   */
  async #readIntact(slot: number): Promise<ReadEntry | undefined> {
    const { replication, stop } = this.#deps;
    const entry = slot < 0 ? undefined : await readUnlessDamaged(replication.reader, slot, stop);
    return entry === "damaged" ? undefined : entry;
  }

  /**
   * Remembers the entry as the last one, and passes it to the trackers of outages, primaries and
   * handovers.
   */
  #recordEntry(entry: ReadEntry): void {
    const { connection = "", tails } = entry.header.successor ?? {};
    if (tails !== undefined) this.#deps.deps.tail.trim(connection, tails.logged);
    this.#lastHeader = entry.header;
    this.outage.observe(entry.header);
    this.#deps.terms.observe(entry);
    this.answers.observe(entry);
  }

  /**
   * Passes the entry to the detector that throws if another process uses this member's name. Skips
   * writers that were elected elsewhere, because the members of a copy in another namespace have
   * the same names.
   */
  #observeIdentity(entry: ReadEntry): void {
    const { deps, identity } = this.#deps;
    if (deps.election.isElectedHere(entry.header)) identity.observe(entry);
  }
}
