import { hasCode, MetaMasterError } from "../../base/errors.ts";
import type { EntryHeader, ReadEntry } from "../../log/format/entry.ts";
import { readUnlessDamaged, type PositionFound } from "../../log/log-positions.ts";
import type { DuplicateIdentityDetector } from "../failures/duplicate-identity.ts";
import type { KnownTerms } from "../known-terms.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import { isOwnEpoch, whyNotCandidate, type CandidateFacts } from "../rules/takeover.ts";
import { tailOwners } from "../successor/named-tails.ts";
import type { SuccessorStatus } from "../successor/successor-status.ts";
import type { DiskCheck } from "../failures/disk-check.ts";
import { HandoverAnswers } from "../switchover/switchover-answers.ts";
import type { Switchovers } from "../switchover/switchover.ts";
import type { UndoRequests } from "../undo/undo-requests.ts";
import { BusyLog } from "./busy-log.ts";
import { compareSettings } from "./compare-settings.ts";
import type { LogTracker } from "./log-tracker.ts";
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
  readonly switchovers: Pick<Switchovers, "refused">;
  readonly undos: Pick<UndoRequests, "waiting" | "download">;
  /** See `MemberMemory`. */
  readonly memory: { readonly steppedDown: boolean; readonly wrongDatabase?: Error | undefined };
  readonly disk: Pick<DiskCheck, "error" | "doubt">;
  readonly stop: AbortSignal;
}

/** A disk that follows the log, from the end of Syncing to a claim, and its part in the election. */
export class Standby {
  readonly tracker: LogTracker;
  readonly roleAware: RoleAwareRunner;
  readonly answers: HandoverAnswers;
  readonly outage: SharedOutage;
  /** When the last successful poll of the log was sent, monotonic. */
  polledMs: number | undefined;
  /** A person accepts the loss of the tails, as long as the log ends at this slot. */
  acceptedLossSlot: number | undefined;
  /** Set in the role Standby. */
  successor: (() => SuccessorStatus) | undefined;
  /** It has wanted to lead since it last left the election. */
  mayHoldLease = false;
  isInElection = false;
  readonly #deps: StandbyDeps;
  /** The newest one of a running epoch that was read before `join` has ended. */
  #handover: ReadEntry | undefined;
  #lastHeader: EntryHeader | undefined;
  /** The last entry is damaged, and the one before it names tails. */
  #followsTails = false;
  #readMs = -Infinity;
  #hasJoined = false;
  /** A standby that leaves the election joins it again at once. Until then its objection stands. */
  #electionError: Error | undefined;

  constructor(deps: StandbyDeps, tracker: LogTracker, hasRebooted = false) {
    this.#deps = deps;
    this.tracker = tracker;
    this.roleAware = new RoleAwareRunner(deps.config, deps.deps, tracker);
    this.answers = new HandoverAnswers(deps, () => this.facts);
    this.outage = new SharedOutage(deps, hasRebooted);
  }

  /** The entry that a release or a claim would follow. Undefined: there is none, or it is damaged. */
  get last(): EntryHeader | undefined {
    return this.#lastHeader?.slot === this.tracker.end.slot ? this.#lastHeader : undefined;
  }

  get isLossAccepted(): boolean {
    return this.acceptedLossSlot === this.tracker.end.slot;
  }

  /** The log's last entry names tails, or may do so and can't be read. No claim may follow it. */
  get needsRelease(): boolean {
    if (this.last !== undefined) return tailOwners(this.last).length > 0;
    const { waitFor } = this.#deps.config.successor;
    const mayNameTails = waitFor === "Standby" || this.#followsTails;
    return this.tracker.end.slot >= 0 && mayNameTails && !this.isLossAccepted;
  }

  get facts(): CandidateFacts {
    const { config, deps, replication, terms, undos, memory, disk } = this.#deps;
    const { reconciled, image, stale } = this.tracker;
    const nowMs = deps.clock.monotonicMs();
    return {
      reconciled,
      mayBeginEmpty: replication.beginning.mayBeEmpty,
      imageFiles: image.files.size,
      steppedDown: memory.steppedDown,
      hasUndo: undos.waiting !== undefined,
      masterError: memory.wrongDatabase ?? deps.master.ineligibleReason,
      loadError: this.roleAware.loadError,
      diskError: disk.error,
      hasJoined: this.#hasJoined && !stale,
      electionError: deps.election.ineligibleReason ?? this.#electionError,
      pause: terms.failed.pause(nowMs) ?? this.#pauseForUndo(),
      unreadMs: nowMs - this.#readMs,
      leaseMs: config.leaseMs,
    };
  }

  /** Another term would fail too, and its end may replace this pod, with the download. */
  #pauseForUndo(): Error | undefined {
    const { config, terms, undos } = this.#deps;
    if (undos.download === undefined || !terms.failed.includes(config.member)) return undefined;
    return new MetaMasterError(
      "MasterKeepsFailing",
      "The master has failed on this member, which now downloads the target of a restore in place.",
    );
  }

  get canTakeOver(): boolean {
    return whyNotCandidate(this.facts) === undefined;
  }

  /**
   * Follows the log until the bucket conformance check has passed, then joins the election. Entries
   * from before tell nothing about which members are alive now, except the last one.
   */
  async join(): Promise<void> {
    const { config, deps, replication, identity, stop } = this.#deps;
    const { tracker } = this;
    await deps.election.locate(stop);
    let last = (await this.#readToEnd()).at(-1);
    identity.arm(tracker.end.slot);
    while (!tracker.stale && !(await replication.conformance.within(CONFORMANCE_POLL_MS, stop)))
      last = (await this.#readToEnd()).at(-1) ?? last;
    if (tracker.stale) return;
    const { slot } = tracker.end;
    last ??= await this.#readIntact(slot);
    const claim = last ? undefined : await this.#readIntact(tracker.image.claims.at(-1) ?? -1);
    // The primary may have another `barrier.waitFor` than this member, as during a rollout.
    const before = last ? undefined : await this.#readIntact(slot - 1);
    this.#followsTails = before !== undefined && tailOwners(before.header).length > 0;
    if (last !== undefined) this.#note(last);
    if (last !== undefined) compareSettings(config, deps.logger, last);
    const atMs = deps.clock.monotonicMs();
    const ownEpoch = isOwnEpoch(this.facts);
    deps.election.startStandby({
      slot,
      last,
      claim,
      ownEpoch,
      mayBeClone: tracker.mayBeClone,
      atMs,
    });
    this.#hasJoined = this.isInElection = true;
    this.#electionError = undefined;
    this.#readMs = atMs;
    // Only now the election knows whether this member may take over from that primary. The last
    // entry may be a handover that came while it was syncing.
    const entries = [this.#handover, last].filter((entry) => entry !== undefined);
    this.#handover = undefined;
    await this.answers.answer(entries);
  }

  /** A free Lease tells the operator that the log names no tails, so that volumes may be deleted. */
  leave(): Promise<void> {
    this.isInElection = this.mayHoldLease = false;
    this.#electionError = this.#deps.deps.election.ineligibleReason;
    const hasTails = this.#lastHeader?.successor?.tails !== undefined;
    return this.#deps.deps.election.endStandby(hasTails ? "Expire" : "GiveBack");
  }

  wantToLead(): void {
    const { clock, election } = this.#deps.deps;
    this.mayHoldLease = true;
    election.wantToLead(clock.monotonicMs());
  }

  /**
   * Applies the new entries of the log and reports them to the election. False: there were none.
   * Throws the tracker's errors and `DuplicateIdentity`.
   */
  async poll(): Promise<boolean> {
    const { config, deps, identity, stop } = this.#deps;
    const { clock, election } = deps;
    const sentMs = clock.monotonicMs();
    const entries = await this.tracker.poll(stop);
    this.#readMs = clock.monotonicMs();
    for (const entry of entries) {
      this.#observeIdentity(entry);
      election.observed(entry, this.#readMs);
      this.#note(entry);
      if (entry.header.kind === "claim") compareSettings(config, deps.logger, entry);
    }
    await this.answers.answer(entries);
    if (entries.length === 0) {
      identity.arm(this.tracker.end.slot);
      election.observedEnd(sentMs);
      await this.#endRefusedReservation();
      await this.outage.checkPuts(this.tracker.image.claims.at(-1) ?? 0, this.canTakeOver);
    }
    this.polledMs = sentMs;
    return entries.length > 0;
  }

  /**
   * If the bucket has lost entries that this disk has, the state is saved first. Without it the
   * next comparison would take them for damage.
   */
  async findEnd(signal: AbortSignal): Promise<PositionFound> {
    try {
      return await this.#deps.replication.findEnd(this.tracker.end, signal);
    } catch (error) {
      if (hasCode(error, "HistoryMismatch")) await this.tracker.save();
      throw error;
    }
  }

  /** If the target of a switchover can't take over, its release counts as one for any member. */
  async #endRefusedReservation(): Promise<void> {
    const { deps, switchovers } = this.#deps;
    const refused = await this.answers.refusedRelease();
    if (refused === undefined) return;
    deps.logger.warn({}, `The switchover failed, any member may take over. ${refused.why}`);
    switchovers.refused(refused.release.header.epoch, refused.why);
    deps.election.observed({ ...refused.release, operations: [] }, deps.clock.monotonicMs());
  }

  /** Returns only the last batch: a long log would not fit into memory. */
  async #readToEnd(): Promise<readonly ReadEntry[]> {
    const { deps, replication, stop } = this.#deps;
    const busy = new BusyLog(replication.reader, deps.clock);
    let read: readonly ReadEntry[] = [];
    for (;;) {
      const entries = await this.tracker.poll(stop);
      for (const entry of entries) {
        this.#observeIdentity(entry);
        this.#note(entry);
        const { kind } = entry.header;
        if (kind === "handover") this.#handover = entry;
        else if (kind === "release" || kind === "claim") this.#handover = undefined;
      }
      if (entries.length === 0 || this.tracker.stale) return read;
      if (await busy.isNew(this.tracker.end.slot, stop)) return entries;
      read = entries;
    }
  }

  async #readIntact(slot: number): Promise<ReadEntry | undefined> {
    const { replication, stop } = this.#deps;
    const entry = slot < 0 ? undefined : await readUnlessDamaged(replication.reader, slot, stop);
    return entry === "damaged" ? undefined : entry;
  }

  #note(entry: ReadEntry): void {
    this.#lastHeader = entry.header;
    this.outage.observe(entry.header);
    this.#deps.terms.observe(entry);
    this.answers.observe(entry);
  }

  /** The members of a copy in another namespace have the same names. */
  #observeIdentity(entry: ReadEntry): void {
    const { deps, identity } = this.#deps;
    if (deps.election.isElectedHere(entry.header)) identity.observe(entry);
  }
}
