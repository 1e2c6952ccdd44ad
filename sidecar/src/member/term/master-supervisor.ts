import type { Failure } from "../../../../api/src/failure-causes.ts";
import { Backoff } from "../../base/concurrency/backoff.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { pause, Scope, untilAborted } from "../../base/concurrency/scope.ts";
import { codeOf, messageOf, MetaMasterError } from "../../base/errors.ts";
import type { DiskCheck } from "../failures/disk-check.ts";
import type { MasterExit } from "../master.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import type { RoleBoard } from "../role-board.ts";
import { afterMasterFailure, FAILED_GRACE_MS, hasRecovered } from "../rules/decisions.ts";
import type { FailedTerms } from "../rules/failed-terms.ts";
import { PROGRESS_WINDOW_MS, StartLimit } from "../rules/start-limit.ts";
import { Stopwatch } from "../rules/stopwatch.ts";
import type { StatusRecord } from "../status/status-record.ts";
import { SilenceAfterFault } from "./silence-after-fault.ts";
import { wrongDatabase } from "./substitute-check.ts";
import type { Term } from "./term.ts";
import { watchWriteStall } from "./write-stall.ts";

/** A check that can never succeed looks like a slow start, so its result is shown after this time. */
const OPEN_QUIET_MS = 10_000;
/**
 * For shipping the last writes of a crashed master before the restart. If it takes longer, the
 * checkpoint after the restart includes them.
 */
const LAST_WRITES_MS_MAX = 5000;

/** After so many failed checks in a row, a master gets no long grace. A single one is usual. */
const HUNG_CHECKS = 2;

/** A check that fails after this time may have run into a time limit of its own command. */
const GAVE_UP_MS = 450;
/** The least time by which a check is extended, so that it doesn't wake up all the time. */
const EXTENSION_MS_MIN = 20;
/** The status warns of a master that has passed no check for so long because of barriers. */
const OVERLOADED_MS = 30_000;

export interface SupervisorDeps {
  readonly config: MemberConfig;
  readonly deps: MemberDeps;
  readonly board: RoleBoard;
  readonly disk: Pick<DiskCheck, "fault" | "rejectedMs">;
  readonly status: StatusRecord;
  readonly failedTerms: FailedTerms;
  readonly forceStop: AbortSignal;
}

/** One term of the supervision. */
interface Supervised {
  readonly term: Term;
  readonly replication: Pick<Replication, "checkBeforeRestart" | "suspectDamage">;
  /** Called each time that the master has become healthy. */
  readonly onServing: () => void;
}

interface RunEnd {
  readonly failure: Failure;
  readonly healthyForMs: number;
  /** The master ended by itself. */
  readonly hasExited: boolean;
  /** See `FailureFacts`. */
  readonly isOfDisk?: boolean;
}

/** `isFinal`: this run of the master has failed, and more checks would not change that. */
type CheckFailure = Failure & { readonly isFinal?: boolean };
type Unhealthy = Pick<RunEnd, "isOfDisk"> & { readonly failure: CheckFailure };

/** Starts the primary's master, watches it, and restarts it in place. */
export class MasterSupervisor {
  /** Why the master failed last, until it is healthy again. */
  failure: Failure | undefined;
  readonly #deps: SupervisorDeps;
  /** How the master's container ended, as the kubelet reports it. */
  #containerExit: Failure | undefined;
  #isInBackOff = false;
  /** How long a new process last took to pass a health check. A hot standby is no new process. */
  #coldStartMs: number | undefined;

  constructor(deps: SupervisorDeps) {
    this.#deps = deps;
  }

  /** `how`: the kubelet waits before it restarts the master's container. Undefined: it doesn't. */
  containerBackOff(how: Failure | undefined): void {
    this.#isInBackOff = how !== undefined;
    if (how === undefined) return;
    this.#containerExit = how;
    if (this.failure !== undefined) this.failure = how;
  }

  /**
   * Ends when `signal` aborts, and then the master keeps running. Or it fails the term, if another
   * member should take over.
   */
  async run(supervised: Supervised, signal: AbortSignal): Promise<void> {
    const { config, deps, status, failedTerms } = this.#deps;
    const { clock, logger, problems } = deps;
    const { term, replication } = supervised;
    const backoff = new Backoff(config.retry, deps.random);
    let failingSinceMs: number | undefined;
    let lastExit: Failure | undefined;
    let failedStarts = 0;
    this.failure = undefined;
    for (let hasServed = false; ;) {
      const run = await this.#runOnce(supervised, hasServed, signal);
      if (run === undefined || signal.aborted) return;
      replication.suspectDamage(run.failure.reason);
      hasServed ||= run.healthyForMs > 0;
      const nowMs = clock.monotonicMs();
      const { restartGraceMs } = config.failover;
      const isNew = hasRecovered(run.healthyForMs, status.lastStartMs ?? 0, config);
      const isFirst = failingSinceMs === undefined || isNew;
      if (failingSinceMs === undefined || isFirst) {
        failingSinceMs = nowMs;
        backoff.reset();
      }
      if (isNew) failedTerms.clear();
      failedStarts = run.healthyForMs > 0 ? 0 : failedStarts + 1;
      if (run.healthyForMs > 0 || run.hasExited) lastExit = run.hasExited ? run.failure : undefined;
      // The exit of an earlier run says more than the health check of one that is starting.
      const failure = lastExit ?? run.failure;
      // When a pod is deleted, the kubelet stops the master before the sidecar. That is no failure.
      this.failure = isFirst && run.healthyForMs > 0 ? undefined : failure;
      problems.set("Master", masterFailed(failure.reason));
      const { fallback, isRollout } = term.probation ?? {};
      const isOnProbation = fallback !== undefined;
      const hasFailedElsewhere = failedTerms.hasFailedElsewhere(failure);
      const { isOfDisk = false } = run;
      const facts = { nowMs, failingSinceMs, restartGraceMs, failedStarts, isOfDisk };
      const next = afterMasterFailure({ ...facts, isOnProbation, hasFailedElsewhere });
      if (next === "StepDown") return term.fail({ ...failure, isRollout });
      const { substitute, mustDiscard } = term.shipper.databaseUse;
      if (substitute !== undefined && mustDiscard) {
        // Only the end of the term discards the substitute.
        const { cause, reason } = wrongDatabase(substitute.error);
        return term.fail({ cause, reason: `${reason}. Then ${failure.reason}`, isRollout });
      }
      term.enter("Restarting");
      await this.#stopBeforeRestart(term, signal);
      if (!(await pause(clock, Math.min(backoff.nextMs(), restartGraceMs / 4), signal))) return;
      try {
        await replication.checkBeforeRestart(term.shipper.image, term.isShipped, signal);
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
   * Call it before a planned stop. A master that has just frozen would get all of `stop.grace`, and
   * after SIGTERM it can't be told from one that waits for its clients. Never rejects.
   */
  async checkBeforeStop(term: Term): Promise<void> {
    const { deps, config, status, disk, forceStop } = this.#deps;
    const { timeoutMs, hasNoCheck = false } = config.health;
    const isStarting = status.startingSinceMs !== undefined;
    const isShort = config.stop.graceMs <= FAILED_GRACE_MS + HUNG_CHECKS * timeoutMs;
    // A master on a failing disk gets no long grace anyway.
    if (hasNoCheck || isStarting || isShort || (disk.fault?.kind ?? "Low") !== "Low") return;
    const scope = new Scope(term.signal, forceStop);
    try {
      for (let checks = 0; checks < HUNG_CHECKS && !term.isMasterFailing; checks++) {
        const beforeMs = deps.clock.monotonicMs();
        const stopwatch = new Stopwatch(deps.clock, term);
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

  /** Runs the master once. `hasServed`: in this term. Undefined: the term has ended. */
  async #runOnce(
    supervised: Supervised,
    hasServed: boolean,
    signal: AbortSignal,
  ): Promise<RunEnd | undefined> {
    const { board, deps, config, status } = this.#deps;
    const { clock, master } = deps;
    const { term } = supervised;
    const isRoleAware = config.gate === "RoleAware";
    term.enter("Starting");
    let isHot: boolean;
    try {
      await untilAborted(term.shipper.databaseUse.recordInherited(), signal);
      isHot = isRoleAware && master.running;
      if (isHot) term.masterStarting();
      else await term.startMaster();
    } catch (error) {
      const reason = `it could not be started: ${messageOf(error)}`;
      return { failure: { cause: "StartFailed", reason }, healthyForMs: 0, hasExited: false };
    }
    const role = isRoleAware ? "Primary" : board.state.role;
    if (role !== board.state.role || !board.state.writable) {
      if (!term.confirmLeads()) return undefined;
      // A role-aware master keeps this reason while it serves.
      const what = isRoleAware ? "the master may write" : "opening the databases";
      board.enter(role, `${what} in epoch ${term.epoch}`, { epoch: term.epoch, writable: true });
    }
    // Aborts when this run of the master ends: one listener per run, however often the loops check
    // it.
    const life = new Scope(signal);
    const endOfLife = async (): Promise<void> => {
      const exit = await master.exited();
      if (!life.signal.aborted) status.masterExit = exit;
      life.abort(new Error("the master has ended"));
    };
    void endOfLife();
    void term.substitutes.run(life.signal);
    try {
      const startMs = clock.monotonicMs();
      status.startingSinceMs = startMs;
      const late = await this.#untilHealthy(term, hasServed, life.signal);
      status.startingSinceMs = undefined;
      if (late !== undefined) return { failure: late, healthyForMs: 0, hasExited: !master.running };
      if (term.signal.aborted) return undefined;
      const sinceMs = clock.monotonicMs();
      if (config.health.hasNoCheck !== true) status.lastStartMs = Math.round(sinceMs - startMs);
      if (!isHot) this.#coldStartMs = status.lastStartMs;
      this.#markServing(supervised);
      const end = await this.#untilUnhealthy(term, startMs, life.signal);
      // A master that has used the wrong directory was never healthy.
      const healthyForMs = end.failure.isFinal === true ? 0 : clock.monotonicMs() - sinceMs;
      return { ...end, healthyForMs, hasExited: !master.running };
    } finally {
      life.close();
    }
  }

  #markServing({ term, onServing }: Supervised): void {
    const { board, deps } = this.#deps;
    const { epoch } = term;
    if (board.state.role !== "Primary")
      board.enter("Primary", `serving in epoch ${epoch}`, { epoch, writable: true });
    deps.problems.clear("Master");
    this.failure = undefined;
    this.#containerExit = undefined;
    onServing();
    term.opened();
  }

  /** Undefined once the master is healthy; else why it is not. */
  async #untilHealthy(
    term: Term,
    hasServed: boolean,
    life: AbortSignal,
  ): Promise<Failure | undefined> {
    const { deps, config } = this.#deps;
    const { clock, problems, master } = deps;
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
      // The last start shows how long this master may have to wait for something else. It says
      // nothing about the pauses in a recovery that has begun.
      const idleMs =
        hasServed && !limit.hasProgressed ? shortMs + (this.#coldStartMs ?? Infinity) : Infinity;
      const why = limit.exceeded(nowMs, backOff ? shortMs : Math.min(idleMs, openTimeoutMs));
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

  /** Ends when the master has ended or fails too many checks. Only a success renews leadership. */
  async #untilUnhealthy(term: Term, startMs: number, life: AbortSignal): Promise<Unhealthy> {
    const { deps, config } = this.#deps;
    const { intervalMs, failureThreshold, hasNoCheck = false } = config.health;
    const problems = deps.problems.until(life);
    const silence = new SilenceAfterFault(this.#deps, term, startMs);
    void silence.run(life);
    let failures = 0;
    let failingSinceMs = 0;
    let isBusy: (() => boolean) | undefined;
    let unanswered: Stopwatch | undefined;
    problems.watch("Verification", () => this.#overloadWarning(term, unanswered));
    for (let checks = 1; ; checks++) {
      const beforeMs = deps.clock.monotonicMs();
      unanswered ??= new Stopwatch(deps.clock, term);
      const { failure, isExcused, hadItsTime } = await this.#checkServing(term, unanswered, life);
      if (life.aborted || failure?.isFinal === true)
        return { failure: failure ?? { cause: "Exited", reason: "the member is stopping" } };
      if (failure === undefined || (!hadItsTime && term.isHeld(beforeMs))) unanswered = undefined;
      failures = unanswered === undefined || isExcused ? 0 : failures + 1;
      if (failures === 1) [failingSinceMs, isBusy] = [beforeMs, watchWriteStall(deps, term)];
      term.isMasterFailing = failures >= HUNG_CHECKS;
      // In a write stall, the threads that would answer may wait for a compaction.
      const mayStall = deps.clock.monotonicMs() - failingSinceMs < config.failover.openTimeoutMs;
      const isStalled = failures > 0 && mayStall && isBusy?.() === true;
      if (failures === 0 || isStalled) term.enter("Serving");
      if (failure === undefined) {
        const { readOnly } = silence;
        if (readOnly?.isDue === true) return readOnly;
        if (readOnly === undefined) problems.clear("Master");
        else problems.set("Master", masterFailed(readOnly.failure.reason));
      } else if (failures > 0) {
        const reason = `it failed ${failures} health checks in a row: ${failure.reason}`;
        if (failures >= failureThreshold && !isStalled)
          return { failure: { cause: "Unhealthy", reason } };
        if (term.isMasterFailing) problems.set("Master", masterFailed(reason));
      }
      // Without a health check, only time shows that the master has survived its start.
      if (failure === undefined && (!hasNoCheck || checks > 1))
        term.reportServing(hasNoCheck ? "running" : "healthy");
      await pause(deps.clock, intervalMs, life);
    }
  }

  /**
   * Checks a master that has served. `unanswered` runs since the first check after the last
   * success. `isExcused`: the check's own command has given up while the master was waiting for
   * barriers. `hadItsTime`: the master has had its time in spite of waits, so they excuse nothing
   * more.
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
    const { deps, config } = this.#deps;
    const stopwatch = new Stopwatch(deps.clock, term);
    const ownMs = (): number => (unanswered.isOverdue ? stopwatch.elapsedMs : stopwatch.ownMs);
    const failure = await this.#check(term, life, { ownMs, phase: "Serving" });

    const wasDelayed = stopwatch.elapsedMs >= GAVE_UP_MS && stopwatch.wasMostlyHeld;
    if (wasDelayed && failure === undefined) term.lateAnswerMs = deps.clock.monotonicMs();
    const hadLittleTime = ownMs() < config.health.timeoutMs / 2 && !unanswered.isOverdue;
    const hadItsTime = stopwatch.heldMs > 0 && !hadLittleTime;
    return { failure, isExcused: wasDelayed && hadLittleTime, hadItsTime };
  }

  /** Returns a warning while short barriers keep the master from passing its health check. */
  #overloadWarning(term: Term, unanswered: Stopwatch | undefined): Error | undefined {
    if (unanswered?.wasMostlyHeld !== true || unanswered.elapsedMs < OVERLOADED_MS)
      return undefined;
    // The status reports a barrier that doesn't return by its cause.
    if (term.isBarrierSlow) return undefined;
    return new MetaMasterError(
      "MasterOverloaded",
      `The master has passed no health check for more than ${OVERLOADED_MS / 1000} s, and waits for one barrier after another.`,
    );
  }

  /**
   * Runs one health check, and returns undefined if the master is healthy. With `patience`, the
   * time limit counts only the master's own time, and the term stays in that phase in the
   * meantime.
   */
  async #check(
    term: Term,
    life: AbortSignal,
    patience?: { readonly ownMs: () => number; readonly phase: "Starting" | "Serving" },
  ): Promise<CheckFailure | undefined> {
    const { master, clock } = this.#deps.deps;
    if (!master.running) return this.#exitOf(await master.exited());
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
      if (!master.running) return this.#exitOf(await master.exited());
      if (ok) return term.probation?.check?.();
      return { cause: isFinal ? "WrongDatabase" : "Unhealthy", reason, isFinal };
    } catch (error) {
      if (!master.running) return this.#exitOf(await master.exited());
      return { cause: "Unhealthy", reason: messageOf(error) };
    }
  }

  /** Returns why a master that has passed its first health check must not serve all the same. */
  async #checkDatabases(term: Term, life: AbortSignal): Promise<Failure | undefined> {
    try {
      return await untilAborted(term.substitutes.recordHealthy(), life);
    } catch (error) {
      const { master } = this.#deps.deps;
      if (!master.running) return this.#exitOf(await master.exited());
      return { cause: "Unhealthy", reason: `its databases can't be listed: ${messageOf(error)}` };
    }
  }

  /** Stops what is left of the last run and tries to make its last writes durable. */
  async #stopBeforeRestart(term: Term, signal: AbortSignal): Promise<void> {
    const { deps, config, status, forceStop } = this.#deps;
    const { clock, logger, master } = deps;
    if (signal.aborted) return;
    status.masterExit = await master.stop({
      graceMs: Math.min(config.stop.graceMs, FAILED_GRACE_MS),
      killWithinMs: config.killWithinMs,
      forceStop,
    });
    try {
      await withDeadline(
        {
          clock,
          ms: LAST_WRITES_MS_MAX,
          signal,
          what: "shipping the last writes before the restart",
        },
        (inner) => term.track(term.shipper.beforeRestart(inner)),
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

  #exitOf({ code, signal, output = "" }: MasterExit): Failure {
    // In a pod, only the kubelet knows how the container has ended.
    if (code === undefined && signal === undefined)
      return this.#containerExit ?? { cause: "Ended", reason: "its process has ended" };
    const how = signal === undefined ? `it exited with code ${code}` : `it was ended by ${signal}`;
    const reason = output === "" ? how : `${how}: ${output}`;
    return { cause: "Exited", code: signal ?? code?.toString(), reason };
  }
}

export function masterFailed(reason: string): MetaMasterError {
  return new MetaMasterError("MasterFailed", `The master failed: ${reason}`);
}
