import { messageOf, MetaMasterError } from "../base/errors.ts";
import type { CachedBarrier } from "./cached-barrier.ts";
import type { CheckpointReason } from "../replica/ship/ship-types.ts";
import type { Position } from "../log/format/entry.ts";
import { leads, notPrimary, type BarrierScope } from "./rules/acknowledgement.ts";
import type { AdoptionPhase } from "./term/adoption.ts";
import { Backoff } from "../base/concurrency/backoff.ts";
import { KnownTerms } from "./known-terms.ts";
import type { MemberContext, MemberMemory } from "./member-context.ts";
import type { MemberEnd } from "./member-end.ts";
import { stopped, type Next } from "./roles/next-role.ts";
import { assertRoleChange } from "./rules/role-changes.ts";
import { Stopwatch } from "./rules/stopwatch.ts";
import type { Barrier } from "./term/barrier.ts";
import { masterFailed, MasterSupervisor } from "./term/master-supervisor.ts";
import type { MemberDeps } from "./member-deps.ts";
import { switchoverRefusal } from "./rules/decisions.ts";
import { killMaster, runFencing } from "./roles/fencing.ts";
import { Resumption, resumeRefusal, runHalted } from "./roles/halted.ts";
import { isClearedByRestart, haltFor, type Halt } from "./failures/halt-reasons.ts";
import { diskFailure } from "./switchover/failing-disk.ts";
import { type DiskFault, DiskCheck } from "./failures/disk-check.ts";
import { DuplicateIdentityDetector } from "./failures/duplicate-identity.ts";
import { runPromoting } from "./roles/promoting.ts";
import { runPrimary } from "./roles/primary.ts";
import { RepeatedFailures } from "./failures/repeated-failures.ts";
import { RoleBoard, roleText } from "./role-board.ts";
import { CANCELLED, pause, Scope, untilAborted } from "../base/concurrency/scope.ts";
import type { Failure } from "../../../api/src/failure-causes.ts";
import type { Problem } from "../../../api/src/problems.ts";
import { assert } from "../base/assert.ts";
import type { MemberConfig } from "./member-config.ts";
import { runStandby } from "./roles/standby.ts";
import {
  Switchovers,
  type SwitchoverRequest,
  type SwitchoverResult,
} from "./switchover/switchover.ts";
import { runSyncing } from "./roles/syncing.ts";
import { statusOf, type MemberStatus } from "./status/member-status.ts";
import { StatusRecord } from "./status/status-record.ts";
import { acceptLoss, planLoss, type LossAccepted, type LossPlan } from "./standby/accept-loss.ts";
import type { Probation, Term } from "./term/term.ts";
import type { UndoRequest } from "../replica/undo/undo-watch.ts";
import { requestUndo } from "./undo/request-undo.ts";
import { UndoRequests, type UndoResult } from "./undo/undo-requests.ts";

/**
 * One member of a cluster. `run` moves it from role to role; each role has its own file:
 * syncing.ts, standby.ts, promoting.ts, primary.ts, fencing.ts, halted.ts.
 */
export class Member {
  readonly #config: MemberConfig;
  readonly #deps: MemberDeps;
  readonly #board: RoleBoard;
  readonly #switchovers: Switchovers;
  readonly #resumption = new Resumption();
  readonly #forceStop = new AbortController();
  readonly #memory: MemberMemory = { steppedDown: false };
  readonly #status = new StatusRecord();
  readonly #undos: UndoRequests;
  readonly #disk: DiskCheck;
  readonly #terms: KnownTerms;
  readonly #failures: RepeatedFailures;
  readonly #supervisor: MasterSupervisor;
  #probation: () => Probation | undefined = () => undefined;
  #hasStarted = false;

  constructor(config: MemberConfig, deps: MemberDeps) {
    const { clock, logger, master } = deps;
    this.#config = config;
    this.#deps = deps;
    const board = new RoleBoard(clock, (from, to) =>
      assertRoleChange(from, to, this.#memory.term?.facts),
    );
    this.#board = board;
    this.#disk = new DiskCheck(clock, config.diskCheckMs);
    this.#switchovers = new Switchovers(clock);
    this.#undos = new UndoRequests(clock);
    this.#terms = new KnownTerms(config, {
      clock,
      switchovers: this.#switchovers,
      undos: this.#undos,
    });
    const { failed: failedTerms } = this.#terms;
    this.#failures = new RepeatedFailures(config, clock, failedTerms);
    const forceStop = this.#forceStop.signal;
    this.#supervisor = new MasterSupervisor({
      ...this.#shared,
      disk: this.#disk,
      failedTerms,
      forceStop,
    });
    board.onRole((state, previous) => {
      this.#failures.entered(state.role);
      logger.info(
        { role: state.role, from: previous.role, epoch: state.epoch, version: state.version },
        roleText(state, previous),
      );
    });
    const derived = deps.problems.until();
    const diskFault = (): DiskFault | undefined => {
      const [disk, { term }] = [this.#disk, this.#memory];
      return disk.fault && (term ? diskFailure({ ...this.#shared, disk }, term) : disk.fault);
    };
    derived.watch("Disk", () => deps.damage.error ?? diskFault()?.error);
    // The primary's master works in spite of it.
    derived.watch("Verification", () => (diskFault() ? undefined : this.#disk.fault?.error));
    // A primary that serves has overcome it, for now.
    derived.watch("Resync", () =>
      board.state.role === "Primary" ? undefined : this.#failures.problem,
    );
    // A restarted master that opens its databases on request is healthy, but its barriers still fail.
    derived.watch("Master", () => {
      const reason = board.state.role === "Primary" ? master.outsideReason : undefined;
      return reason === undefined ? undefined : masterFailed(reason);
    });
  }

  get roles(): RoleBoard {
    return this.#board;
  }

  /**
   * Set while the databases have only durable rows, so that a RocksDB secondary instance may read
   * them. The master opens that instance again whenever the value changes. A resync and a restart
   * replace files, so the value also names the role's version and this run.
   */
  get generation(): string | undefined {
    const { role, version } = this.#board.state;
    const count = role === "Standby" ? this.#memory.standby?.tracker.generation : undefined;
    return count === undefined ? undefined : `${this.#config.nonce}-${version}-${count}`;
  }

  get status(): MemberStatus {
    return statusOf(this.#shared);
  }

  /** The problems of all parts that share this member's registry. */
  get problems(): readonly Problem[] {
    return this.#deps.problems.list();
  }

  /**
   * Runs once, until the master has ended. `signal` stops it gracefully in any role; `forceStop`
   * shortens that. Rejects if no retry can connect it to the bucket.
   */
  async run(signal: AbortSignal): Promise<MemberEnd> {
    if (this.#hasStarted)
      throw new MetaMasterError("AlreadyRunning", "A member can run only once.");
    this.#hasStarted = true;
    const context = await this.#readRecords(signal);
    const life = new Scope();
    void this.#disk.run(this.#deps.probeDisk, life.signal);
    return await this.#runRoles(context).finally(() => life.abort(CANCELLED));
  }

  async #runRoles(context: MemberContext): Promise<MemberEnd> {
    let next = this.#firstState(context);
    while (next.to !== "End") {
      if (next.to === "Failed") throw next.error;
      try {
        next = await this.#runState(context, next);
      } catch (error) {
        next = await this.#unexpected(context, error);
      }
      next = this.#withoutLoop(next);
      if (electionStates.has(next.to)) continue;
      if (next.to === "Fencing" || next.to === "Syncing") this.#undos.refuse(roleChanged(next.to));
      else this.#undos.abort(roleChanged(next.to));
      await this.#memory.standby?.leave();
    }
    this.#switchovers.fail(new MetaMasterError("MemberStopped", "This member is stopping."));
    return next.end;
  }

  /** A second request to stop: the master gets no more grace, and shipping little. */
  forceStop(): void {
    this.#forceStop.abort(
      new MetaMasterError("MemberStopped", "This member was told to stop at once."),
    );
  }

  /**
   * Resolves when everything that the master wrote before the call is durable. Rejects with
   * `NotPrimary` if this member is not the primary.
   */
  async barrier(signal: AbortSignal, scope: BarrierScope = "Configured"): Promise<Barrier> {
    return await this.#writingTerm().barrier(signal, scope);
  }

  /**
   * Resolves unless the master writes to a new database instead of the adopted one. It waits for no
   * upload, and makes nothing durable. Rejects with `DatabaseIgnored` and `NotPrimary`.
   */
  async checkDatabases(signal: AbortSignal): Promise<void> {
    await this.#writingTerm().checkDatabases(signal);
  }

  /** Counts all of `wait` as time that we took, such as the pauses between failed barriers. */
  whileMasterWaits(wait: Promise<void>): Promise<void> {
    return this.#memory.term?.whileMasterWaits(wait) ?? wait;
  }

  /** Throws `NotPrimary` if another member may have claimed. The role shows that only later. */
  checkLeads(): void {
    const { term } = this.#memory;
    if (term === undefined || term.writer.released || !leads(term.facts))
      throw new MetaMasterError("NotPrimary", "Another member may have taken over.");
  }

  /** Whether the master has waited for the bucket since `sinceMs`, monotonic: `Term.isHeld`. */
  isHeld(sinceMs: number): boolean {
    return this.#memory.term?.isHeld(sinceMs) === true;
  }

  /** When the master last passed a health check that barriers had delayed, monotonic. */
  get lateAnswerMs(): number {
    return this.#memory.term?.lateAnswerMs ?? -Infinity;
  }

  /** Starts a stopwatch that leaves out the time in which the master waits for barriers. */
  stopwatch(): Stopwatch {
    return new Stopwatch(this.#deps.clock, this.#memory.term);
  }

  /** Undefined unless databases from before the cluster are being uploaded for the first time. */
  get adoption(): AdoptionPhase | undefined {
    return this.#memory.term?.adoption?.phase;
  }

  /** Call it before the barrier of a sync. See `Shipper.fileSynced`. */
  fileSynced(inode: bigint | "All", isMapping: boolean): void {
    this.#memory.term?.fileSynced(inode, isMapping);
  }

  /** Call it after a successful barrier. Throws `NotPrimary`. */
  cachedBarrier(): CachedBarrier {
    return this.#writingTerm().cachedBarrier;
  }

  async checkpoint(reason: CheckpointReason, signal: AbortSignal): Promise<Position> {
    const term = this.#writingTerm();
    // The next role waits for tracked work, so the wait must end with the term.
    const both = AbortSignal.any([signal, term.signal]);
    return await untilAborted(term.track(term.shipper.checkpoint(reason, both)), term.signal);
  }

  /**
   * Resolves when the new master serves. Aborting ends only the wait, not the switchover.
   */
  async switchover(request: SwitchoverRequest, signal: AbortSignal): Promise<SwitchoverResult> {
    const refusal = switchoverRefusal({
      role: this.#board.state.role,
      member: this.#config.member,
      to: request.to,
      pending: this.#switchovers.pending !== undefined || this.#undos.isRunning,
    });
    if (refusal !== undefined) throw refusal;
    return await untilAborted(this.#switchovers.begin(request).result, signal);
  }

  /**
   * Restores the cluster in place, and resolves when that is in the log. Only after
   * `UndoUnconfirmed` and after an abort may it have taken effect although this rejects.
   */
  async undo(request: UndoRequest, signal: AbortSignal): Promise<UndoResult> {
    return await requestUndo({ ...this.#shared, switchovers: this.#switchovers }, request, signal);
  }

  /**
   * What `acceptLoss` would give up. Throws `AcceptLossRefused` unless this standby waits for
   * tails.
   */
  planLoss(): LossPlan {
    return planLoss(this.#shared);
  }

  /**
   * Continues without the tails, if the log still ends at `slot`. Resolves when that is in the log.
   * Aborting withdraws the request, but a put may be on its way.
   */
  acceptLoss(slot: number, signal: AbortSignal): Promise<LossAccepted> {
    return acceptLoss(this.#shared, slot, signal);
  }

  /** The master asks for its role. Call the result when the request has ended. */
  roleAsked(isLoading: boolean): () => void {
    this.#status.roleAsked(isLoading && this.#board.state.writable, this.#deps.clock.monotonicMs());
    return this.#memory.standby?.roleAware.asked(isLoading) ?? (() => {});
  }

  /** The kubelet backs off from the master's container, which has ended so. Undefined: it doesn't. */
  containerBackOff(how: Failure | undefined): void {
    this.#supervisor.containerBackOff(how);
  }

  /** Each term asks `probation` again and again, so it may begin and end at any time. */
  setProbation(probation: () => Probation | undefined): void {
    this.#probation = probation;
  }

  /** The primary steps down, so that another member takes over. Does nothing without a term. */
  failTerm(failure: Failure): void {
    this.#memory.term?.fail(failure);
  }

  /** Ends a halt. `reason` must be the halt's reason, to confirm that its cause is fixed. */
  resume(reason: string): void {
    const refusal = resumeRefusal(this.#memory.halt, reason, this.#deps.master.running);
    if (refusal !== undefined) throw refusal;
    this.#resumption.resume();
  }

  get #shared(): Pick<
    MemberContext,
    "config" | "deps" | "board" | "terms" | "memory" | "status" | "undos"
  > {
    return {
      config: this.#config,
      deps: this.#deps,
      board: this.#board,
      terms: this.#terms,
      memory: this.#memory,
      status: this.#status,
      undos: this.#undos,
    };
  }

  /** Every cycle of roles that a failure causes passes through Syncing. */
  #withoutLoop(next: Next): Next {
    if (next.to !== "Syncing" || next.isPlanned === true) return next;
    const { clock, problems } = this.#deps;
    const decided = this.#failures.add(next);
    if (decided.action === "Halt")
      return { to: "Halted", halt: haltFor(next.cause, decided.reason, clock.wallMs()) };
    if (decided.pauseMs === 0) return next;
    // The problem of `RepeatedFailures` says more than the error alone.
    problems.clear("Sync", "Follow", "Master");
    problems.update();
    return { ...next, pauseMs: decided.pauseMs };
  }

  #writingTerm(): Term {
    const { term } = this.#memory;
    const { state } = this.#board;
    if (term === undefined || !state.writable || term.signal.aborted)
      throw notPrimary(this.#config.member, state);
    return term;
  }

  /**
   * Reads the records of earlier runs. Retries until they are readable, because a halt must not be
   * missed.
   */
  async #readRecords(stop: AbortSignal): Promise<MemberContext> {
    const backoff = new Backoff(this.#config.retry, this.#deps.random);
    const { records, clock, problems } = this.#deps;
    const { member, nonce } = this.#config;
    const memory = this.#memory;
    let earlier: readonly string[] = [];
    while (!stop.aborted) {
      try {
        this.#memory.halt = await this.#lastingHalt();
        this.#status.failovers = [...(await records.readFailovers())];
        earlier = await records.beginRun(nonce);
        problems.clear("Sync");
        break;
      } catch (error) {
        problems.set("Sync", error, "Can't read or write the records of earlier runs, retrying");
        await pause(clock, backoff.nextMs(), stop);
      }
    }
    return {
      ...this.#shared,
      identity: new DuplicateIdentityDetector({ member, nonce }, earlier, clock.wallMs()),
      disk: this.#disk,
      failures: this.#failures,
      supervisor: this.#supervisor,
      switchovers: this.#switchovers,
      probation: () => this.#probation(),
      stop,
      forceStop: this.#forceStop.signal,
      get replication() {
        assert(
          memory.replication !== undefined,
          "a role needs the bucket before the member has connected",
        );
        return memory.replication;
      },
    };
  }

  /** The halt of an earlier run, unless this start checks its cause again anyway. */
  async #lastingHalt(): Promise<Halt | undefined> {
    const { records, logger } = this.#deps;
    const halt = await records.readHalt();
    if (halt === undefined || !isClearedByRestart(halt)) return halt;
    logger.warn(
      { halt },
      `An earlier run was halted because of ${halt.reason}, checking the cause again: ${halt.message}`,
    );
    await records.clearHalt();
    return undefined;
  }

  #firstState(context: MemberContext): Next {
    if (context.stop.aborted) return stopped(this.#status);
    const { halt } = this.#memory;
    return halt === undefined ? { to: "Syncing", reason: "starting" } : { to: "Halted", halt };
  }

  async #runState(
    context: MemberContext,
    next: Exclude<Next, { to: "End" | "Failed" }>,
  ): Promise<Next> {
    switch (next.to) {
      case "Syncing":
        return await runSyncing(context, next.reason, next.pauseMs ?? 0);
      case "Standby":
        return await runStandby(context, next.standby, next.reason);
      case "Promoting":
        return await runPromoting(context, next.standby, next.candidacy);
      case "Primary":
        return await runPrimary(context, next.term);
      case "Fencing":
        return await runFencing(context, next.reason, next.after);
      case "Halted":
        break;
    }
    return await runHalted(context, next.halt, this.#resumption);
  }

  /**
   * A bug in this member or in a component: stop the master and start again, which is always safe.
   */
  async #unexpected(context: MemberContext, error: unknown): Promise<Next> {
    const reason = `unexpected error: ${messageOf(error)}`;
    const what = `Unexpected error as ${this.#board.state.role}, stopping the master and starting again`;
    this.#deps.logger.error({ err: error }, `${what}: ${messageOf(error)}`);
    this.#deps.problems.set("Sync", error, what);
    if (this.#memory.halt !== undefined) {
      await pause(this.#deps.clock, this.#config.retry.maxMs, context.forceStop);
      if (context.forceStop.aborted && (await killMaster(context, 1)) !== undefined) {
        return {
          to: "End",
          end: { reason: "MasterWillNotDie", masterExit: undefined, unshipped: true },
        };
      }
      return { to: "Halted", halt: this.#memory.halt };
    }
    const pauseMs = this.#config.retry.minMs;
    return { to: "Fencing", reason, after: { to: "Syncing", reason, cause: error, pauseMs } };
  }
}

/** The election lasts from Standby to Primary. All other states end it. */
const electionStates: ReadonlySet<Next["to"]> = new Set(["Standby", "Promoting", "Primary"]);

function roleChanged(to: Next["to"]): MetaMasterError {
  const role = to === "End" ? "stopping" : to;
  return new MetaMasterError("NotPrimary", `This member is ${role} now. Nothing was changed.`);
}
