import { isKind, messageOf, MetaMasterError, hasCode } from "../../base/errors.ts";
import type { Position } from "../../log/format/entry.ts";
import type { Appended, Draft, LogWriter } from "../../log/log-types.ts";
import type { ShippedCut, Shipper, ShipStatus } from "../../replica/ship/ship-types.ts";
import { Backoff } from "../../base/concurrency/backoff.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import type { RoleBoard } from "../role-board.ts";
import type { StatusRecord } from "../status/status-record.ts";
import { isClusterGone } from "../../log/deletion-check.ts";
import { leads, type BarrierScope, type PrimaryFacts } from "../rules/acknowledgement.ts";
import type { DiskCheck } from "../failures/disk-check.ts";
import type { Holds } from "../rules/stopwatch.ts";
import { isEnding, phaseLimitMs, type Phase } from "../rules/term-phases.ts";
import { watchWriter } from "../status/watch-writer.ts";
import { barrier, type Barrier, type Primary } from "./barrier.ts";
import { BarrierWaits } from "./barrier-waits.ts";
import { Adoption } from "./adoption.ts";
import type { PrimaryTask } from "./primary-task.ts";
import type { FailoverRecord, FailoverTimer } from "../status/failover-record.ts";
import { DiskTraffic } from "./disk-traffic.ts";
import { EpochWriter } from "./epoch-writer.ts";
import { pause, Scope } from "../../base/concurrency/scope.ts";
import type { Failure } from "../../../../api/src/failure-causes.ts";
import { bucketFailure, problemOf } from "../../../../api/src/problems.ts";
import { assert } from "../../base/assert.ts";
import type { Problems } from "../../base/problems.ts";
import type { CachedBarrier } from "../cached-barrier.ts";
import type { LogTracker } from "../standby/log-tracker.ts";
import type { LeadershipEnd } from "../election/election.ts";
import { PieceQueue } from "../successor/piece-queue.ts";
import type { Succession } from "../successor/succession.ts";
import { makeSuccession } from "./make-succession.ts";
import { StandbyDownloads } from "./standby-downloads.ts";
import { SubstituteCheck } from "./substitute-check.ts";

/**
 * After this many time limits without an entry or uploaded bytes, an epoch can't be opened, even
 * without an error.
 */
const silentTimeouts = 10;

const lossReasons: Readonly<Record<Exclude<LeadershipEnd["reason"], "Stopped">, string>> = {
  Fenced: "another member claimed",
  LeaseLost: "the lease could not be renewed in time",
  GrantExpired:
    "its successor did not answer in time and could not be dropped, or this process has stalled; if that repeats, raise failover.detection",
};

/**
 * A term whose master has not proven itself goes back to another member at the first failure. After
 * a switchover that lasts until the master is healthy and its start is in the log. In a rollout the
 * operator ends it.
 */
export interface Probation {
  /** Undefined: any member takes over, and only after the usual restarts. */
  readonly fallback: string | undefined;
  /** Why no client may reach the master, although it passes its health check. */
  readonly check?: () => Failure | undefined;
  readonly isRollout?: boolean;
}

interface TermDeps {
  readonly disk: Pick<DiskCheck, "fault">;
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
  readonly board: RoleBoard;
  readonly status: StatusRecord;
  readonly replication: Replication;
  readonly probation: () => Probation | undefined;
}

export interface TermOrigin {
  readonly claim: Position;
  readonly timer: FailoverTimer;
  /** The previous primary. */
  readonly from: string | undefined;
  /** The primary that has switched over to this member. */
  readonly switchedOverBy: string | undefined;
}

/**
 * This member's term as primary in one epoch, from the claim to the release or the loss of
 * leadership. It renews leadership, ships the master's writes and runs the primary's tasks.
 * `signal` aborts when leadership is lost, with the reason.
 */
export class Term implements Primary, Holds {
  readonly writer: EpochWriter;
  readonly claim: Position;
  readonly traffic: DiskTraffic;
  readonly succession: Succession | undefined;
  readonly downloads: StandbyDownloads;
  readonly substitutes: SubstituteCheck;
  readonly #context: TermDeps;
  readonly #origin: TermOrigin;
  readonly #scope = new Scope();
  readonly #problems: Problems;
  readonly #failure = Promise.withResolvers<Failure>();
  readonly #tasks = new Set<Promise<unknown>>();
  #shipper: Shipper | undefined;
  #primaryTasks: readonly PrimaryTask[] = [];
  #runningTasks: readonly Promise<void>[] = [];
  /** The problem that a task had when shipping ended, which nothing repairs any more. */
  #lastProblem: Error | undefined;
  #phase: Phase = "Opening";
  #renewUntilMs = -Infinity;
  #leadershipUntilMs = -Infinity;
  #deadMs = -Infinity;
  #record: FailoverRecord | undefined;
  #isShippingOver = false;
  /** When data of this epoch became durable last. */
  #progressMs = -Infinity;
  readonly #waits: BarrierWaits;
  /** When new WAL became durable last, monotonic. */
  wroteMs = -Infinity;
  /** When the master last passed a health check that barriers had delayed, monotonic. */
  lateAnswerMs = -Infinity;
  /** Everything that the last run of the master wrote in this term is in the log. */
  isShipped = true;
  /** The master's last health checks have failed. */
  isMasterFailing = false;
  /** `failed` has resolved. */
  hasFailed = false;
  /** After a switchover, until the master has shown that it serves: the previous primary. */
  switchedOverBy: string | undefined;
  /** Set if this term begins the history with databases whose master waits for barriers. */
  adoption: Adoption | undefined;

  constructor(context: TermDeps, writer: LogWriter, origin: TermOrigin) {
    this.#context = context;
    this.#origin = origin;
    this.claim = origin.claim;
    const { config, deps, board } = context;
    this.traffic = new DiskTraffic(deps.clock, () => deps.master.usage().diskBytes);
    this.#waits = new BarrierWaits(deps.clock, config.health.timeoutMs / 2);
    this.writer = new EpochWriter(writer, (draft, appended) => this.#durable(draft, appended), {
      make: (append) =>
        new PieceQueue(config.successor.pieces, { clock: deps.clock, append, writer }),
      signal: this.signal,
    });
    const isServing = (): boolean => board.state.role === "Primary" && deps.master.running;
    this.succession = makeSuccession(context, this, isServing);
    const { succession } = this;
    const standbys = succession && ((): Succession["standbys"] => succession.standbys);
    this.downloads = new StandbyDownloads(config.stop.shipTimeoutMs / 2, { ...deps, standbys });
    this.substitutes = new SubstituteCheck({
      config,
      deps,
      use: () => this.shipper.databaseUse,
      isBarrierWaiting: () => this.#waits.isAnyWaiting,
      fail: (failure) => this.fail({ ...failure, isRollout: this.probation?.isRollout }),
    });
    this.switchedOverBy = origin.switchedOverBy;
    this.#problems = deps.problems.until(this.signal);
    watchWriter(this.#problems, this.writer);
    this.#problems.watch("Master", () => this.substitutes.problem);
    this.#problems.watch("Successor", () => this.succession?.duplicateError);
    this.#problems.until().watch("Shipping", () => this.#problem);
    this.enter("Opening");
    void this.track(this.#lead());
  }

  get epoch(): number {
    return this.writer.epoch;
  }

  get signal(): AbortSignal {
    return this.#scope.signal;
  }

  get shipper(): Shipper {
    if (this.#shipper === undefined)
      throw new MetaMasterError("NotPrimary", "This member has not opened its epoch yet.");
    return this.#shipper;
  }

  fileSynced(inode: bigint | "All", isMapping: boolean): void {
    this.#shipper?.fileSynced(inode, isMapping);
  }

  get shipStatus(): ShipStatus | undefined {
    return this.#shipper?.status;
  }

  get probation(): Probation | undefined {
    const fallback = this.switchedOverBy;
    const given = this.#context.probation();
    if (given === undefined) return fallback === undefined ? undefined : { fallback };
    // Without the API server, that member could not take the Lease.
    return this.#context.deps.election.isCutOff ? { ...given, fallback, isRollout: false } : given;
  }

  /** Resolves with the first failure that `fail` has reported. */
  get failed(): Promise<Failure> {
    return this.#failure.promise;
  }

  /** The primary steps down, so that another member takes over. */
  fail(failure: Failure): void {
    this.hasFailed = true;
    this.#failure.resolve(failure);
  }

  get facts(): PrimaryFacts {
    return {
      member: this.#context.config.member,
      role: this.#context.board.state,
      epoch: this.epoch,
      isFenced: this.signal.aborted || this.writer.fenced !== undefined,
      leadershipMs: Math.max(0, this.#leadershipUntilMs - this.#nowMs()),
      placement: this.#context.deps.master.placement?.(),
      bucketProblem: this.#problem,
    };
  }

  get #problem(): Error | undefined {
    return this.#lastProblem ?? this.#primaryTasks.find(({ problem }) => problem)?.problem;
  }

  /**
   * Prepares the disk for a master, and ships what it holds beyond the log. Throws
   * `PromotionStalled` (transient) if that fails for `openTimeoutMs`.
   */
  async open(tracker: LogTracker): Promise<void> {
    // Only now, because a tail with writes that were given up must be in quarantine first.
    if (this.succession !== undefined) void this.track(this.succession.run(this.signal));
    const scope = new Scope(this.signal);
    try {
      await Promise.race([this.#open(tracker), this.#stalled(scope.signal)]);
      this.enter("Opening");
    } finally {
      scope.abort(new Error("opening has ended"));
    }
  }

  async #open(tracker: LogTracker): Promise<void> {
    const { deps, config } = this.#context;
    const image = await this.track(tracker.prepareForOpen(this.claim, this.epoch, this.signal));
    this.#checkShipping();
    const ahead = tracker.reconciled === "Ahead";
    const hasMoreThanLog = ahead || tracker.reconciled === "Adoptable";
    const { writer, signal } = this;
    const input = { writer, image, ahead: hasMoreThanLog, signal, problems: this.#problems };
    const { shipper, tasks } = await this.#context.replication.makeShipper({
      ...input,
      untilDownloaded: this.downloads.until,
      untilWritesCount: (inner) => this.substitutes.untilWritesCount(inner),
      mayHaveClient: (inner) => this.substitutes.mayHaveClient(inner),
    });
    this.#shipper = shipper;
    this.#checkShipping();
    if (hasMoreThanLog && image.files.size === 0 && config.settings.durability !== "Async")
      this.adoption = new Adoption(deps.clock, (inner) => this.#catchUp(inner));
    this.#primaryTasks = this.adoption === undefined ? tasks : [...tasks, this.adoption];
    void this.track(this.#shipWithTasks(shipper));
    // A first upload can take hours, and the master serves in the meantime.
    if (ahead && !(this.#context.replication.beginning.mayAdopt && image.files.size === 0)) {
      deps.logger.info(
        { epoch: this.epoch },
        "Shipping writes that the log lacks before the master starts",
      );
      await this.track(shipper.catchUp(this.signal));
    }
  }

  #checkShipping(): void {
    this.signal.throwIfAborted();
    if (this.#isShippingOver)
      throw new MetaMasterError("TermEnded", `Epoch ${this.epoch} is ending.`);
  }

  /**
   * Keeps leadership while the epoch is opened, and rejects once that makes no progress. Uploading
   * a large table takes long, so only an error that lasts counts as soon.
   */
  async #stalled(signal: AbortSignal): Promise<never> {
    const {
      deps: { clock },
      config,
      disk,
    } = this.#context;
    const { openTimeoutMs } = config.failover;
    this.#progressMs = this.#nowMs();
    let withoutErrorMs = this.#progressMs;
    let uploadedBytes = 0;
    for (;;) {
      if (!(await pause(clock, Math.min(openTimeoutMs / 20, config.diskCheckMs), signal)))
        throw signal.reason;
      const nowMs = this.#nowMs();
      const status = this.shipStatus;
      if (status === undefined && disk.fault?.kind === "Hangs") throw disk.fault.error;
      if (status !== undefined && this.#shipError === undefined) withoutErrorMs = nowMs;
      if (status !== undefined && status.uploadedBytes > uploadedBytes) {
        ({ uploadedBytes } = status);
        this.#progressMs = nowMs;
      }
      if (nowMs - Math.max(this.#progressMs, withoutErrorMs) >= openTimeoutMs) break;
      if (nowMs - this.#progressMs >= silentTimeouts * openTimeoutMs) break;
      this.enter("Opening");
    }
    const why = this.#shipError ?? "the disk does not answer";
    throw new MetaMasterError(
      "PromotionStalled",
      `Epoch ${this.epoch} could not be opened within ${openTimeoutMs / 1000} s: ${why}`,
    );
  }

  get #shipError(): string | undefined {
    return problemOf(this.#problems.list(), "Shipping", "Checkpoint")?.message;
  }

  /**
   * Gives up what is not shipped yet: it stays on this disk. Afterwards only the release may
   * follow.
   */
  async endShipping(): Promise<void> {
    this.#isShippingOver = true;
    const reason = new MetaMasterError("TermEnded", `Epoch ${this.epoch} is ending.`);
    await this.#shipper?.finish(AbortSignal.abort(reason)).catch(() => undefined);
  }

  /** The tasks end with the shipping. Then the shipper's image has every trim of this epoch. */
  async tasksEnded(): Promise<void> {
    await Promise.all(this.#runningTasks);
  }

  /** The master is being stopped, or has been. */
  get isStopping(): boolean {
    return this.#phase === "Stopping" || this.#phase === "Releasing";
  }

  /** Leadership is renewed for the phase's time limit from now. */
  enter(phase: Phase): void {
    assert(isEnding(phase) || !isEnding(this.#phase), `a term is ${phase} after ${this.#phase}`);
    this.#phase = phase;
    this.#renewUntilMs = this.#nowMs() + phaseLimitMs(phase, this.#context.config);
  }

  /** False: the term has ended, also if only its deadline has passed while this process stalled. */
  confirmLeads(): boolean {
    const { facts } = this;
    if (leads(facts)) return true;
    this.lose(lossReasons[facts.isFenced ? "Fenced" : "LeaseLost"], this.writer.fenced);
    return false;
  }

  /** The master is about to open its databases. With `gate: RoleAware` it may run already. */
  masterStarting(): void {
    this.shipper.masterStarting();
    this.#context.deps.hooks?.masterStarting?.(this.isShipped);
  }

  /** The watchdog kills the master at the end of the lease unless it is renewed. */
  async startMaster(): Promise<void> {
    const { deps } = this.#context;
    this.signal.throwIfAborted();
    this.masterStarting();
    await deps.master.start(this.epoch, Math.max(0, this.#deadMs - this.#nowMs()));
    deps.master.extend(this.#nowMs(), Math.max(0, this.#deadMs - this.#nowMs()));
  }

  /** See acknowledgement.ts. */
  async barrier(signal: AbortSignal, scope: BarrierScope): Promise<Barrier> {
    const answer = await this.#waits.during(barrier(this, scope, signal));
    this.#context.deps.hooks?.acknowledged?.(answer.waitedMs);
    this.#wrote();
    return answer;
  }

  /** See `Member.checkDatabases`. */
  async checkDatabases(signal: AbortSignal): Promise<void> {
    const { databaseUse } = this.shipper;
    // A search walks the whole data directory, which is too slow for each write of a long upload.
    if (databaseUse.usesAll || databaseUse.servesOlderData) return;
    const wait = new Scope(signal, this.signal);
    try {
      await this.#waits.during(databaseUse.search());
      await this.#waits.during(this.substitutes.untilWritesCount(wait.signal));
    } finally {
      wait.close();
    }
  }

  /** See `Member.whileMasterWaits`. */
  whileMasterWaits(wait: Promise<void>): Promise<void> {
    return this.#waits.during(wait);
  }

  /** The total time in which the master has waited for barriers. With `OnReply` only clients wait. */
  get heldMs(): number {
    return this.#context.config.settings.durability === "OnReply" ? 0 : this.#waits.totalMs;
  }

  /**
   * Whether the bucket is unavailable, or a single barrier has taken long since `sinceMs`,
   * monotonic. The master may answer nothing then, and a restart would not help.
   */
  isHeld(sinceMs: number): boolean {
    const mustWait = this.#context.config.settings.durability !== "Async";
    const isAway = mustWait && bucketFailure(this.#context.deps.problems.list()) !== undefined;
    return isAway || this.#waits.wasSlowSince(sinceMs);
  }

  /** Whether the master's writes depend on barriers at present, so that none succeeds without one. */
  get needsBarriers(): boolean {
    // With `Async`, a single call may come from a script.
    const isAsync = this.#context.config.settings.durability === "Async";
    return isAsync ? this.#waits.areRegular : this.#waits.isRecent;
  }

  /** Whether a barrier that is waiting now has taken long. */
  get isBarrierSlow(): boolean {
    return this.#waits.wasSlowSince(this.#nowMs());
  }

  ship(signal: AbortSignal): Promise<ShippedCut> {
    return this.track(this.shipper.barrier(signal));
  }

  get cachedBarrier(): CachedBarrier {
    const { placement, leadershipMs } = this.facts;
    // Unchanged files prove nothing while the master may be writing elsewhere.
    if ((placement?.place ?? "Inside") !== "Inside") return { files: [], leadershipMs: 0 };
    // A successor may be named at any moment, and `hold-replies` would not know its deadline.
    const maxMs = this.succession ? this.#context.config.successor.detectionMs / 3 : Infinity;
    return { files: this.shipper.changingFiles(), leadershipMs: Math.min(leadershipMs, maxMs) };
  }

  /** The master is healthy: the failover is complete. */
  opened(): void {
    const { status, config, deps } = this.#context;
    this.#origin.timer.opened();
    if (this.#record !== undefined) return;
    this.#record = this.#origin.timer.record({
      from: this.#origin.from,
      to: config.member,
      epoch: this.epoch,
      slot: this.claim.slot,
    });
    status.failovers = [...status.failovers.slice(-19), this.#record];
    deps.logger.info({ ...this.#record }, `Primary of epoch ${this.epoch}`);
    this.#publish(this.#record);
  }

  /** Completes the switchover that began this term, if one did, once writes can become durable. */
  reportServing(kind: "healthy" | "running"): void {
    if (this.switchedOverBy === undefined) return;
    if (this.shipper.databaseUse.substitute !== undefined) return;
    const report = async (): Promise<void> => {
      await this.#catchUp(this.signal);
      if (this.switchedOverBy === undefined || this.isStopping) return;
      this.switchedOverBy = undefined;
      await this.writer.append({ kind, operations: [], sequences: [], more: false }, this.signal);
    };
    // The shipper reports its errors, and the next health check tries again. The writer retries.
    this.track(report()).catch(() => undefined);
  }

  /** Lets `settled` wait for this work, even if its caller no longer does. */
  track<T>(work: Promise<T>): Promise<T> {
    const forget = (): void => void this.#tasks.delete(task);
    const task = work.then(forget, forget);
    this.#tasks.add(task);
    return work;
  }

  /** Ends the term: nothing is shipped or acknowledged any more. */
  abort(reason: string): void {
    this.#scope.abort(new MetaMasterError("TermEnded", `Epoch ${this.epoch} has ended: ${reason}`));
  }

  /** Resolves when no work of an aborted term uses the disk or the bucket any more. */
  async settled(): Promise<void> {
    while (this.#tasks.size > 0) await Promise.all(this.#tasks);
  }

  async #lead(): Promise<void> {
    const { deps } = this.#context;
    const end = await deps.election.lead(
      {
        writer: this.writer,
        mayRenew: () => this.#nowMs() < this.#renewUntilMs,
        grant: () => this.succession?.grant,
        extended: (fromMs, untilMs, deadMs) => {
          this.#leadershipUntilMs = untilMs;
          this.#deadMs = deadMs;
          deps.master.extend(fromMs, deadMs - fromMs);
        },
      },
      this.signal,
    );
    if (end.reason !== "Stopped") this.lose(lossReasons[end.reason], end.cause);
  }

  /** A barrier that acknowledges nothing, so it can succeed before the master may write. */
  async #catchUp(signal: AbortSignal): Promise<void> {
    await this.ship(signal);
    if (this.#problem !== undefined) throw this.#problem;
  }

  async #shipWithTasks(shipper: Shipper): Promise<void> {
    const scope = new Scope(this.signal);
    this.#runningTasks = this.#primaryTasks.map((task) =>
      this.track(this.#runTask(task, scope.signal)),
    );
    await this.#ship(shipper);
    this.#lastProblem = this.#problem;
    scope.abort(new Error("shipping has ended"));
  }

  async #runTask(task: PrimaryTask, signal: AbortSignal): Promise<void> {
    try {
      await task.run(signal);
    } catch (error) {
      // The prefix is empty or has another owner, so this primary must delete and repair nothing.
      if (isClusterGone(error)) this.lose("its cluster is gone from the bucket", error);
      // The shipper notices a claim too.
      else if (!signal.aborted && !isKind(error, "fenced"))
        this.lose("a task of the primary failed", error);
    }
  }

  async #ship(shipper: Shipper): Promise<void> {
    const { deps, config } = this.#context;
    const backoff = new Backoff(config.retry, deps.random);
    let last: unknown;
    while (!this.signal.aborted) {
      try {
        await shipper.run(this.signal);
        // `finish` ended it.
        return;
      } catch (error) {
        // After damage the primary steps down.
        if (this.signal.aborted || this.#isShippingOver || hasCode(error, "LocalDamaged")) return;
        if (isKind(error, "fenced") || this.writer.fenced !== undefined) {
          this.lose("another member claimed", error);
          return;
        }
        // The same error object again: the shipper did not even start, and can't start again in
        // this epoch.
        if (error === last) {
          this.lose("shipping can't continue in this epoch", error);
          return;
        }
        last = error;
        // The master keeps running, and its barriers fail with this error.
        this.#problems.set("Shipping", error, "Can't ship writes to the bucket, retrying");
      }
      await pause(deps.clock, backoff.nextMs(), this.signal);
    }
  }

  /** Ends the term because leadership is lost. */
  lose(reason: string, cause: unknown): void {
    if (this.signal.aborted) return;
    const { status, deps, board } = this.#context;
    const expiredWhileServing =
      this.#nowMs() >= this.#leadershipUntilMs && board.state.role === "Primary";
    status.fencedTotal += 1;
    const why = cause === undefined ? reason : `${reason} (${messageOf(cause)})`;
    deps.logger.error(
      { err: cause, epoch: this.epoch },
      `Lost leadership of epoch ${this.epoch}: ${why}`,
    );
    this.#scope.abort(
      new MetaMasterError(
        "LeadershipLost",
        `This member lost leadership of epoch ${this.epoch}: ${why}`,
        { cause, details: { expiredWhileServing } },
      ),
    );
  }

  #durable(draft: Draft, appended: Appended): void {
    this.#context.deps.election.durable();
    if (draft.kind === "wal" || draft.kind === "checkpoint") {
      const { config, deps } = this.#context;
      this.#progressMs = this.#nowMs();
      // No master runs while many writes are shipped, so progress replaces the health check.
      const untilMs = this.#progressMs + phaseLimitMs("Opening", config);
      if (this.#record === undefined && !deps.master.running)
        this.#renewUntilMs = Math.max(this.#renewUntilMs, untilMs);
    }
    this.#shipper?.othersStored(draft, appended);
    if (draft.kind !== "wal") return;
    this.wroteMs = this.#nowMs();
    this.#wrote();
  }

  #wrote(): void {
    if (this.#record === undefined || !this.#origin.timer.wrote()) return;
    const { status } = this.#context;
    const { from, to, epoch, slot } = this.#record;
    const record = {
      ...this.#origin.timer.record({ from, to, epoch, slot }),
      atWallMs: this.#record.atWallMs,
    };
    status.failovers = status.failovers.map((each) => (each === this.#record ? record : each));
    this.#record = record;
    this.#publish(record);
  }

  #publish(record: FailoverRecord): void {
    const { deps, status } = this.#context;
    deps.hooks?.failover?.(record);
    void this.track(
      deps.records.writeFailovers(status.failovers).catch((error: unknown) => {
        deps.logger.warn({ err: error }, `Can't record the failover: ${messageOf(error)}`);
      }),
    );
  }

  #nowMs(): number {
    return this.#context.deps.clock.monotonicMs();
  }
}
