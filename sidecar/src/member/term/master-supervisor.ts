/**
 * Keeps the primary's master running. A run of the master lasts from one start to its exit or
 * failure. The supervisor waits until each run is healthy, and then checks it regularly. After a
 * failure it restarts the master in place, or makes the primary step down (rule 17 in
 * docs/protocol.md).
 *
 * The supervisor also keeps the term alive: leadership is renewed only for a limited time after
 * each call of `Term.enter` (rule 6). Time in which the master waits for barriers is not held
 * against it, because a restart would not help (see rules/stopwatch.ts). Neither is a pause, so the
 * supervisor judges the master by the term's clock (rules/master-clock.ts).
 */
import type { Failure } from "../../../../api/src/failure-causes.ts";
import { Backoff } from "../../base/concurrency/backoff.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { pause, Scope, untilAborted } from "../../base/concurrency/scope.ts";
import { codeOf, messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Problems } from "../../base/problems.ts";
import type { DiskCheck } from "../failures/disk-check.ts";
import type { MasterExit } from "../master.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import type { RoleBoard } from "../role-board.ts";
import { leads } from "../rules/acknowledgement.ts";
import {
  afterMasterFailure,
  FAILED_GRACE_MS,
  hasRecovered,
  type FailureFacts,
} from "../rules/decisions.ts";
import type { FailedTerms } from "../rules/failed-terms.ts";
import { PROGRESS_WINDOW_MS, StartLimit } from "../rules/start-limit.ts";
import { Stopwatch } from "../rules/stopwatch.ts";
import type { StatusRecord } from "../status/status-record.ts";
import { SilenceAfterFault } from "./silence-after-fault.ts";
import { wrongDatabase } from "./database-check.ts";
import type { Term } from "./term.ts";
import { watchWriteStall } from "./write-stall.ts";

/** A check that can never succeed looks like a slow start, so its result is shown after this time. */
const OPEN_QUIET_MS = 10_000;
/**
 * The time limit for shipping the last writes of a crashed master before its restart. If that takes
 * longer, the checkpoint after the restart includes them.
 */
const LAST_WRITES_MS_MAX = 5000;

/**
 * After this many failed checks in a row, a master counts as hung, and gets only a short grace
 * period when it is stopped. A single failed check is common.
 */
const HUNG_CHECKS = 2;

/** A check that fails after this time may have run into a time limit of its own command. */
const GAVE_UP_MS = 450;
/** The shortest extension of a check's time limit, so that its timer doesn't fire all the time. */
const EXTENSION_MS_MIN = 20;
/** The status warns of a master that has passed no check for so long because of barriers. */
const OVERLOADED_MS = 30_000;

/** The parts of a member that the supervisor uses. */
export interface SupervisorDeps {
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
  readonly board: RoleBoard;
  readonly disk: Pick<DiskCheck, "fault" | "rejectedMs">;
  readonly status: StatusRecord;
  readonly failedTerms: FailedTerms;
  readonly forceStop: AbortSignal;
}

/** The term whose master is supervised, and what the supervisor calls during it. */
interface Supervised {
  readonly term: Term;
  readonly replication: Pick<Replication, "checkBeforeRestart" | "suspectDamage">;
  /** Called each time that the master has become healthy. */
  readonly onServing: () => void;
  /** Returns whether a hot standby could take over now. */
  readonly hasHotStandby: () => boolean;
}

/** How one run of the master has ended. */
interface RunEnd {
  readonly failure: Failure;
  readonly healthyForMs: number;
  /** The master has exited by itself. */
  readonly hasExited: boolean;
  /** RocksDB may be read-only because of a disk fault that is over. */
  readonly isOfDisk?: boolean;
}

/** A failed health check. With `isFinal`, more checks of this run would not change the result. */
type CheckFailure = Failure & { readonly isFinal?: boolean };
type Unhealthy = Pick<RunEnd, "isOfDisk"> & { readonly failure: CheckFailure };

/** The failed runs of the master in one term. */
interface FailedRuns {
  /** When the master first failed since it last recovered, by the term's clock. */
  sinceMs: number | undefined;
  /** How the master last exited by itself, unless a later run has been healthy. */
  lastExit: Failure | undefined;
  /** The number of runs in a row that never became healthy. */
  failedStarts: number;
  /** The pauses before the restarts. */
  readonly backoff: Backoff;
}

/** The facts for `afterMasterFailure` that follow from this term's failed runs. */
type RunFacts = Omit<FailureFacts, "isOnProbation" | "hasFailedElsewhere">;

/** The health checks that a serving master has failed in a row. */
interface FailedChecks {
  count: number;
  /** When the first of them began, by the term's clock. */
  sinceMs: number;
  /** See `watchWriteStall`. */
  isBusy: (() => boolean) | undefined;
}

/** Starts the primary's master, watches it, and restarts it in place. */
export class MasterSupervisor {
  /**
   * Why the master failed last, until it is healthy again. The first failure of a healthy master
   * doesn't set it, because the kubelet may only be stopping the pod.
   */
  failure: Failure | undefined;
  readonly #deps: SupervisorDeps;
  /** How the master's container ended, as the kubelet reports it. */
  #containerExit: Failure | undefined;
  #isInBackOff = false;
  /** How long a new process last took to pass a health check. Promoted hot standbys don't count. */
  #coldStartMs: number | undefined;

  constructor(deps: SupervisorDeps) {
    this.#deps = deps;
  }

  /**
   * Records that the kubelet delays the restart of the master's container, and `how` the container
   * exited, which replaces any current `failure`. Pass undefined when the kubelet is not backing
   * off.
   */
  setContainerBackOff(how: Failure | undefined): void {
    this.#isInBackOff = how !== undefined;
    if (how === undefined) return;
    this.#containerExit = how;
    if (this.failure !== undefined) this.failure = how;
  }

  /**
   * Starts the master, watches its health, and restarts it in place after failures. If another
   * member should take over instead, it calls `Term.fail` and resolves. It also resolves when
   * `signal` aborts, and then leaves the master running.
   */
  async run(supervised: Supervised, signal: AbortSignal): Promise<void> {
    const { config, deps, status } = this.#deps;
    const { clock, logger } = deps;
    const { term, replication } = supervised;
    const backoff = new Backoff(config.retry, deps.random);
    const failedRuns: FailedRuns = {
      sinceMs: undefined,
      lastExit: undefined,
      failedStarts: 0,
      backoff,
    };
    let hasServed = false;
    this.failure = undefined;

    for (;;) {
      const run = await this.#runOnce(supervised, hasServed, signal);
      if (run === undefined || signal.aborted) return;
      replication.suspectDamage(run.failure.reason);
      hasServed ||= run.healthyForMs > 0;

      const { failure, facts } = this.#recordFailedRun(term, failedRuns, run);
      const stepDownFailure = this.#failureToStepDownWith(term, failure, facts);
      if (stepDownFailure !== undefined) return term.fail(stepDownFailure);

      term.enter("Restarting");
      await this.#stopBeforeRestart(term, signal);
      if (signal.aborted) return;
      if (!facts.isOfDisk && this.#mayGiveWay(supervised)) return term.fail(failure);

      const pauseMs = Math.min(backoff.nextMs(), facts.restartGraceMs / 4);
      if (!(await pause(clock, pauseMs, signal))) return;

      try {
        const { fileSetBeforeRestart } = term.shipper;
        await replication.checkBeforeRestart(fileSetBeforeRestart, term.isShipped, signal);
        if (deps.damage.error !== undefined) throw deps.damage.error;
      } catch (error) {
        if (signal.aborted) return;
        return term.fail({
          cause: "RestartRefused",
          code: codeOf(error),
          reason: messageOf(error),
        });
      }
      if (signal.aborted) return;

      status.restarts += 1;
      logger.warn(
        { epoch: term.epoch, restarts: status.restarts },
        "Restarting the master in place",
      );
    }
  }

  /**
   * Runs up to two health checks before a planned stop, and sets `term.isMasterFailing` if both
   * hang. That shortens the grace period. Otherwise a master that has just frozen would get all of
   * `stop.grace`, because after SIGTERM it looks like one that waits for its clients. Never
   * rejects.
   *
   * Does nothing if there is no health check, the master is still starting, the disk rejects writes
   * or hangs, or `stop.grace` is short anyway. A check that barriers or a pause have delayed
   * doesn't count.
   */
  async checkBeforeStop(term: Term): Promise<void> {
    const { deps, config, status, disk, forceStop } = this.#deps;
    const { timeoutMs, hasNoCheck = false } = config.health;
    const isStarting = status.startingSinceMs !== undefined;
    const isShort = config.stop.graceMs <= FAILED_GRACE_MS + HUNG_CHECKS * timeoutMs;
    // A master on a failing disk gets no long grace anyway.
    if (hasNoCheck || isStarting || isShort || (disk.fault?.kind ?? "Low") !== "Low") return;

    const scope = new Scope(term.signal, term.pauseSignal, forceStop);
    try {
      for (let checks = 0; checks < HUNG_CHECKS && !term.isMasterFailing; checks++) {
        const beforeMs = term.clock.monotonicMs();
        const stopwatch = new Stopwatch(term.clock, term);
        if (!deps.master.running || (await this.#check(term, scope.signal)) === undefined) return;
        // A master that refuses at once may already be shutting down.
        if (stopwatch.elapsedMs < timeoutMs / 2) return;
        if (term.isHeld(beforeMs) || stopwatch.wasMostlyHeld) return;
      }
      term.isMasterFailing = true;
    } finally {
      scope.close();
    }
  }

  /**
   * Adds a run to `failedRuns`, updates `failure`, and reports the problem. If the master had
   * recovered in this run, earlier failures no longer count, and the list of failed members is
   * cleared too. Returns the most telling failure, and the facts for deciding on a restart.
   */
  #recordFailedRun(
    term: Term,
    failedRuns: FailedRuns,
    run: RunEnd,
  ): { readonly failure: Failure; readonly facts: RunFacts } {
    const { config, deps, status, failedTerms } = this.#deps;
    const nowMs = term.clock.monotonicMs();
    const { restartGraceMs } = config.failover;
    const hadRecovered = hasRecovered(run.healthyForMs, status.lastStartMs ?? 0, config);
    if (hadRecovered) failedRuns.sinceMs = undefined;
    const isFirst = failedRuns.sinceMs === undefined;
    failedRuns.sinceMs ??= nowMs;
    if (isFirst) failedRuns.backoff.reset();
    if (hadRecovered) failedTerms.clear();

    const wasHealthy = run.healthyForMs > 0;
    failedRuns.failedStarts = wasHealthy ? 0 : failedRuns.failedStarts + 1;
    if (run.hasExited) failedRuns.lastExit = run.failure;
    else if (wasHealthy) failedRuns.lastExit = undefined;

    // The exit of an earlier run says more than the health check of one that is starting.
    const failure = failedRuns.lastExit ?? run.failure;
    // When a pod is deleted, the kubelet stops the master before the sidecar. That is no failure.
    this.failure = isFirst && wasHealthy ? undefined : failure;
    deps.problems.set("Master", masterFailed(failure.reason));

    const { sinceMs: failingSinceMs, failedStarts } = failedRuns;
    const { isOfDisk = false } = run;
    return { failure, facts: { nowMs, failingSinceMs, restartGraceMs, failedStarts, isOfDisk } };
  }

  /**
   * Returns whether a hot standby should take over from a master that was stopped for its restart.
   * That must cost no write that the restart would keep (rule 32 in docs/protocol.md).
   */
  #mayGiveWay({ term, hasHotStandby }: Supervised): boolean {
    // The master of a deleted pod has not failed, and the stop that follows hands over as quickly.
    const isEvicted = this.#deps.deps.hooks?.isMasterEvicted?.() === true;
    // A takeover needs the bucket, and a restart doesn't.
    const { pieces } = term.writer;
    if (pieces?.mayBeCutOff === true || pieces?.isBehind === true) return false;
    return term.isShipped && !isEvicted && hasHotStandby();
  }

  /** Returns the failure with which the primary must step down, or undefined to restart in place. */
  #failureToStepDownWith(term: Term, failure: Failure, facts: RunFacts): Failure | undefined {
    const { fallback, isRollout } = term.probation ?? {};
    const isOnProbation = fallback !== undefined;
    const hasFailedElsewhere = this.#deps.failedTerms.hasFailedElsewhere(failure);
    const next = afterMasterFailure({ ...facts, isOnProbation, hasFailedElsewhere });
    if (next === "StepDown") return { ...failure, isRollout };

    // A master that has served without its data for the whole timeout would do so again.
    if (failure.cause === "StartTimeout" && term.databaseCheck.wasHealthyWithoutDatabase) {
      return { ...failure, isRollout };
    }

    const { violation } = term.shipper.inherited;
    if (violation !== undefined) {
      // Only the end of the term discards a refused database, or brings back a deleted one.
      const { cause, reason } = wrongDatabase(violation.error);
      return { cause, reason: `${reason}. Then ${failure.reason}`, isRollout };
    }
    return undefined;
  }

  /**
   * Starts the master, lets it write, and watches it until it fails or `signal` aborts. Returns how
   * the run ended. After an abort, the result may be undefined or a failure that the caller must
   * ignore. It never stops the master. `hasServed` says whether an earlier run in this term was
   * healthy.
   */
  async #runOnce(
    supervised: Supervised,
    hasServed: boolean,
    signal: AbortSignal,
  ): Promise<RunEnd | undefined> {
    const { board, deps, config, status } = this.#deps;
    const { master } = deps;
    const { term } = supervised;
    const { clock } = term;
    const isRoleAware = config.gate === "RoleAware";

    term.enter("Starting");
    let isHot: boolean;
    try {
      await untilAborted(term.shipper.inherited.record(), signal);
      const confirm = deps.hooks?.confirmMasterMayServe;
      if (confirm !== undefined && !hasServed) await confirm(signal);
      isHot = isRoleAware && master.running;
      if (isHot) term.notifyMasterStarting();
      else await term.startMaster(signal);
    } catch (error) {
      const reason = `it could not be started: ${messageOf(error)}`;
      return { failure: { cause: "StartFailed", reason }, healthyForMs: 0, hasExited: false };
    }

    const role = isRoleAware ? "Primary" : board.state.role;
    if (role !== board.state.role || !board.state.writable) {
      try {
        while (!leads(term.facts)) await term.untilLeads(signal);
      } catch {
        return undefined;
      }
      // A role-aware master keeps this reason while it serves.
      const what = isRoleAware ? "the master may write" : "opening the databases";
      board.enter(role, `${what} in epoch ${term.epoch}`, { epoch: term.epoch, writable: true });
    }

    // `life` aborts when this run of the master ends. So a run needs only one listener for the
    // exit, however often the loops check for it.
    const life = new Scope(signal);
    const endOfLife = async (): Promise<void> => {
      const exit = await master.exited();
      if (!life.signal.aborted) status.masterExit = exit;
      life.abort(new Error("the master has ended"));
    };
    void endOfLife();
    void term.databaseCheck.run(life.signal);

    try {
      const startMs = clock.monotonicMs();
      const realStartMs = deps.clock.monotonicMs();
      status.startingSinceMs = realStartMs;
      const late = await this.#untilHealthy(term, hasServed, life.signal);
      status.startingSinceMs = undefined;
      if (late !== undefined) return { failure: late, healthyForMs: 0, hasExited: !master.running };
      if (term.signal.aborted) return undefined;

      const sinceMs = clock.monotonicMs();
      if (config.health.hasNoCheck !== true) status.lastStartMs = Math.round(sinceMs - startMs);
      if (!isHot) this.#coldStartMs = status.lastStartMs;
      this.#markServing(supervised);
      const end = await this.#untilUnhealthy(term, realStartMs, life.signal);
      // A master that has used the wrong directory was never healthy.
      const healthyForMs = end.failure.isFinal === true ? 0 : clock.monotonicMs() - sinceMs;
      return { ...end, healthyForMs, hasExited: !master.running };
    } finally {
      life.close();
    }
  }

  /**
   * Records that the master is healthy: enters the role Primary, clears the master's failure and
   * problem, calls `onServing`, and completes the record of the failover.
   */
  #markServing({ term, onServing }: Supervised): void {
    const { board, deps } = this.#deps;
    const { epoch } = term;
    if (board.state.role !== "Primary") {
      board.enter("Primary", `serving in epoch ${epoch}`, { epoch, writable: true });
    }
    deps.problems.clear("Master");
    this.failure = undefined;
    this.#containerExit = undefined;
    onServing();
    term.takeover.complete();
  }

  /**
   * Repeats the health check of a starting master, and keeps leadership renewed in the meantime.
   * Returns undefined once the master is healthy. Returns the failure if it exits, fails for good,
   * or makes no progress for too long.
   */
  async #untilHealthy(
    term: Term,
    hasServed: boolean,
    life: AbortSignal,
  ): Promise<Failure | undefined> {
    const { deps, config } = this.#deps;
    const { problems, master } = deps;
    const { clock } = term;
    const limit = new StartLimit(
      () => master.usage(),
      clock.monotonicMs(),
      new Stopwatch(clock, term),
    );
    let showsMs = clock.monotonicMs() + OPEN_QUIET_MS;

    for (let checkedMs = clock.monotonicMs(); ;) {
      const stopwatch = new Stopwatch(clock, term);
      const patience = { ownMs: () => stopwatch.ownMs, phase: "Starting" } as const;
      const failure: CheckFailure | undefined =
        (await this.#check(term, life, patience)) ?? (await this.#checkDatabases(term, life));
      if (failure === undefined || failure.isFinal === true || life.aborted) return failure;

      const nowMs = clock.monotonicMs();
      if (term.isHeld(checkedMs)) limit.excuse(nowMs);
      checkedMs = nowMs;

      const { openTimeoutMs, restartGraceMs } = config.failover;
      // The kubelet may wait for five minutes, and no start has begun until then.
      const backOff = this.#isInBackOff ? this.#containerExit : undefined;
      const shortMs = Math.max(restartGraceMs, PROGRESS_WINDOW_MS);
      // A restart that has shown no progress yet gets less time, because the last start shows how
      // long this master may have to wait for something else. That says nothing about the pauses in
      // a recovery that has begun.
      const idleMs =
        hasServed && !limit.hasProgressed ? shortMs + (this.#coldStartMs ?? Infinity) : Infinity;
      const why = limit.checkTimeout(nowMs, backOff ? shortMs : Math.min(idleMs, openTimeoutMs));
      if (why !== undefined) {
        const reason = `it ${why}, and did not become healthy: ${failure.reason}`;
        return backOff ?? { cause: "StartTimeout", reason };
      }

      term.enter("Starting");
      if (nowMs >= showsMs) {
        const message = `The master is not healthy yet: ${failure.reason}`;
        problems.set("Master", new MetaMasterError("MasterStarting", message));
        // A check's output may differ each time, and each change is logged.
        showsMs = nowMs + OPEN_QUIET_MS;
      }
      await pause(clock, limit.pauseMs(nowMs, config.health.intervalMs), life);
    }
  }

  /**
   * Repeats the health check of a serving master, and returns the failure once it exits, fails too
   * many checks in a row, or has a read-only database. Leadership stays renewed only while checks
   * pass, or while barriers or a write stall explain their failure. A passed check also completes a
   * switchover to this member.
   */
  async #untilUnhealthy(term: Term, startMs: number, life: AbortSignal): Promise<Unhealthy> {
    const { deps, config } = this.#deps;
    const { intervalMs, failureThreshold, hasNoCheck = false } = config.health;
    const problems = deps.problems.childUntil(life);
    const silence = new SilenceAfterFault(this.#deps, term, startMs);
    void silence.run(life);

    const failedChecks: FailedChecks = { count: 0, sinceMs: 0, isBusy: undefined };
    let unanswered: Stopwatch | undefined;
    problems.watch("Verification", () => this.#overloadWarning(term, unanswered));

    for (let checks = 1; ; checks++) {
      const beforeMs = term.clock.monotonicMs();
      unanswered ??= new Stopwatch(term.clock, term);
      const { failure, isExcused, hadItsTime } = await this.#checkServing(term, unanswered, life);
      if (life.aborted || failure?.isFinal === true) {
        return { failure: failure ?? { cause: "Exited", reason: "the member is stopping" } };
      }

      // A slow barrier or an unavailable bucket gives the master a fresh start, like a passed check.
      if (failure === undefined || (!hadItsTime && term.isHeld(beforeMs))) unanswered = undefined;
      const countsAsFailed = unanswered !== undefined && !isExcused;
      const { isStalled } = this.#recordCheck(term, failedChecks, countsAsFailed, beforeMs);

      if (failure === undefined) {
        const readOnly = reportReadOnly(silence, problems);
        if (readOnly !== undefined) return readOnly;
        reportPassedCheck(term, checks, hasNoCheck);
      } else if (countsAsFailed) {
        const reason = `it failed ${failedChecks.count} health checks in a row: ${failure.reason}`;
        if (failedChecks.count >= failureThreshold && !isStalled) {
          return { failure: { cause: "Unhealthy", reason } };
        }
        if (term.isMasterFailing) problems.set("Master", masterFailed(reason));
      }

      await pause(term.clock, intervalMs, life);
    }
  }

  /**
   * Counts a failed health check in `failedChecks`, or resets the count after any other check, and
   * updates `term.isMasterFailing`. Keeps leadership renewed unless the check has failed outside a
   * write stall. Returns whether the master is in such a stall.
   */
  #recordCheck(
    term: Term,
    failedChecks: FailedChecks,
    hasFailed: boolean,
    checkStartMs: number,
  ): { readonly isStalled: boolean } {
    const { deps, config } = this.#deps;
    failedChecks.count = hasFailed ? failedChecks.count + 1 : 0;
    if (failedChecks.count === 1) {
      failedChecks.sinceMs = checkStartMs;
      failedChecks.isBusy = watchWriteStall(deps, term);
    }
    term.isMasterFailing = failedChecks.count >= HUNG_CHECKS;

    // In a write stall, the threads that would answer may wait for a compaction.
    const mayStall =
      term.clock.monotonicMs() - failedChecks.sinceMs < config.failover.openTimeoutMs;
    const isStalled = hasFailed && mayStall && failedChecks.isBusy?.() === true;
    if (!hasFailed || isStalled) term.enter("Serving");
    return { isStalled };
  }

  /**
   * Runs one health check of a serving master, and sets `term.lateAnswerMs` if it passes after
   * barriers have delayed it. `unanswered` has been running since the first check after the last
   * success. Returns:
   *
   * - `failure`: undefined if the check has passed.
   * - `isExcused`: the check's own command gave up while the master was paused or was waiting for
   *   barriers.
   * - `hadItsTime`: the master waited for barriers but still had enough time, so they are no excuse.
   */
  async #checkServing(
    term: Term,
    unanswered: Stopwatch,
    life: AbortSignal,
  ): Promise<{
    readonly failure: CheckFailure | undefined;
    readonly isExcused: boolean;
    readonly hadItsTime: boolean;
  }> {
    const { config } = this.#deps;
    const stopwatch = new Stopwatch(term.clock, term);
    const ownMs = (): number => (unanswered.isOverdue ? stopwatch.elapsedMs : stopwatch.ownMs);
    const sinceMs = term.clock.monotonicMs();
    const failure = await this.#check(term, life, { ownMs, phase: "Serving" });
    if (term.clock.wasPausedSince(sinceMs)) return { failure, isExcused: true, hadItsTime: false };

    const wasDelayed = stopwatch.elapsedMs >= GAVE_UP_MS && stopwatch.wasMostlyHeld;
    if (wasDelayed && failure === undefined) term.lateAnswerMs = term.clock.monotonicMs();
    const hadLittleTime = ownMs() < config.health.timeoutMs / 2 && !unanswered.isOverdue;
    const hadItsTime = stopwatch.heldMs > 0 && !hadLittleTime;
    return { failure, isExcused: wasDelayed && hadLittleTime, hadItsTime };
  }

  /** Returns a warning while short barriers keep the master from passing its health check. */
  #overloadWarning(term: Term, unanswered: Stopwatch | undefined): Error | undefined {
    if (unanswered?.wasMostlyHeld !== true || unanswered.elapsedMs < OVERLOADED_MS) {
      return undefined;
    }
    // The status reports a barrier that doesn't return by its cause.
    if (term.isBarrierSlow) return undefined;
    return new MetaMasterError(
      "MasterOverloaded",
      `The master has passed no health check for more than ${OVERLOADED_MS / 1000} s, and waits for one barrier after another.`,
    );
  }

  /**
   * Runs one health check, and returns the failure, or undefined if the master is healthy. Clients
   * must also be able to use it. With `patience`, the time limit counts only `ownMs`, which leaves
   * out waits for barriers. Each extension of the limit enters `phase` again, so that leadership
   * stays renewed.
   */
  async #check(
    term: Term,
    life: AbortSignal,
    patience?: { readonly ownMs: () => number; readonly phase: "Starting" | "Serving" },
  ): Promise<CheckFailure | undefined> {
    const { master } = this.#deps.deps;
    const { clock } = term;
    if (!master.running) return this.#failureOfExit(await master.exited());
    try {
      const { timeoutMs } = this.#deps.config.health;
      const extension = (): number => {
        const leftMs = timeoutMs - (patience?.ownMs() ?? timeoutMs);
        if (patience === undefined || leftMs < 1 || life.aborted) return 0;
        term.enter(patience.phase);
        return Math.max(leftMs, EXTENSION_MS_MIN);
      };

      const {
        ok,
        reason,
        isFinal = false,
      } = await withDeadline(
        { clock, ms: timeoutMs, signal: life, extension, what: "the health check" },
        (inner) => master.healthy(inner, patience?.ownMs),
      );
      if (!master.running) return this.#failureOfExit(await master.exited());
      if (ok) return await this.#checkUsable(term);
      return { cause: isFinal ? "WrongDatabase" : "Unhealthy", reason, isFinal };
    } catch (error) {
      if (!master.running) return this.#failureOfExit(await master.exited());
      return { cause: "Unhealthy", reason: messageOf(error) };
    }
  }

  /**
   * Returns why clients can't use a master that has passed its health check, or undefined. A fault
   * that would recur on the next member counts only on probation, when a working master is known.
   */
  async #checkUsable({ probation }: Term): Promise<CheckFailure | undefined> {
    const fault = await this.#deps.deps.hooks?.findServingFault?.();
    if (fault === undefined || (fault.wouldRecur && probation === undefined)) return undefined;
    return { cause: "Unhealthy", reason: fault.reason, isFinal: fault.isFinal };
  }

  /**
   * Checks that a master that has passed its first health check has opened a database, and keeps
   * the rule for new and deleted databases. Returns why it must not serve, or undefined if it may.
   */
  async #checkDatabases(term: Term, life: AbortSignal): Promise<Failure | undefined> {
    try {
      return await untilAborted(term.databaseCheck.findFailure(), life);
    } catch (error) {
      const { master } = this.#deps.deps;
      if (!master.running) return this.#failureOfExit(await master.exited());
      return { cause: "Unhealthy", reason: `its databases can't be listed: ${messageOf(error)}` };
    }
  }

  /**
   * Stops what is left of the failed master, and tries for a few seconds to make its last writes
   * durable. Sets `term.isShipped` to whether that succeeded and the bucket lacks nothing that a
   * restore needs. Does nothing if `signal` has already aborted.
   */
  async #stopBeforeRestart(term: Term, signal: AbortSignal): Promise<void> {
    const { deps, config, status, forceStop } = this.#deps;
    const { clock, logger, master } = deps;
    if (signal.aborted) return;
    const stopNow = new Scope(forceStop, term.pauseSignal);
    try {
      status.masterExit = await master.stop({
        graceMs: Math.min(config.stop.graceMs, FAILED_GRACE_MS),
        killWithinMs: config.killWithinMs,
        forceStop: stopNow.signal,
      });
    } finally {
      stopNow.close();
    }

    try {
      await withDeadline(
        {
          clock,
          ms: LAST_WRITES_MS_MAX,
          signal,
          what: "shipping the last writes before the restart",
        },
        (inner) => term.track(term.shipper.shipBeforeRestart(inner)),
      );
      term.isShipped = term.facts.bucketProblem === undefined;
    } catch (error) {
      term.isShipped = false;
      if (signal.aborted) return;
      logger.warn(
        { err: error },
        `Can't ship the last writes before the restart, doing it afterwards: ${messageOf(error)}`,
      );
    }
  }

  /** Describes the master's exit as a failure, with its exit code or signal and its last output. */
  #failureOfExit({ code, signal, output = "" }: MasterExit): Failure {
    // In a pod, only the kubelet knows how the container has ended.
    if (code === undefined && signal === undefined) {
      return this.#containerExit ?? { cause: "Ended", reason: "its process has ended" };
    }
    const how = signal === undefined ? `it exited with code ${code}` : `it was ended by ${signal}`;
    const reason = output === "" ? how : `${how}: ${output}`;
    return { cause: "Exited", code: signal ?? code?.toString(), reason };
  }
}

/**
 * Returns the failure if a database has seemed read-only for long enough to end the master's run.
 * Otherwise it reports a younger suspicion as the master's problem, or clears that problem.
 */
function reportReadOnly(
  { readOnly }: SilenceAfterFault,
  problems: Problems,
): Unhealthy | undefined {
  if (readOnly?.isDue === true) return readOnly;
  if (readOnly === undefined) problems.clear("Master");
  else problems.set("Master", masterFailed(readOnly.failure.reason));
  return undefined;
}

/**
 * Tells the term that its master serves, which completes a switchover. If no health check is
 * configured, the first of the `checks` doesn't count, because only time shows that the master has
 * survived its start.
 */
function reportPassedCheck(term: Term, checks: number, hasNoCheck: boolean): void {
  term.service.recordPassedCheck();
  if (!hasNoCheck || checks > 1) term.reportServing(hasNoCheck ? "running" : "healthy");
}

/** Builds the `MasterFailed` error that the status reports as a problem. */
export function masterFailed(reason: string): MetaMasterError {
  return new MetaMasterError("MasterFailed", `The master failed: ${reason}`);
}
