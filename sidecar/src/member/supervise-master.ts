import { messageOf } from "../base/errors.ts";
import { Backoff } from "../base/concurrency/backoff.ts";
import type { MemberContext } from "./member-context.ts";
import { afterMasterFailure } from "./decisions.ts";
import type { Health } from "./health.ts";
import type { MasterExit } from "./master.ts";
import { withDeadline } from "../base/concurrency/deadline.ts";
import { pause, Scope } from "../base/concurrency/scope.ts";
import type { Term } from "./term.ts";

/**
 * How often the health check runs until the master is open, because every moment of it adds to the
 * failover. A shorter configured interval wins.
 */
const openCheckIntervalMs = 50;
/**
 * After this time the health check's result is logged: a check that can never succeed looks like a
 * slow start.
 */
const openLogAfterMs = 10_000;
/**
 * For shipping the last writes of a crashed master before the restart. If it takes longer, the
 * checkpoint after the restart includes them.
 */
const lastWritesMsMax = 5000;
/** After this many failed starts in a row a failure that another member had is not retried here. */
const hopelessRuns = 3;

export interface MasterFailure {
  readonly reason: string;
  /** False if nothing more can be shipped, for example because the database is gone. */
  readonly canShip: boolean;
  /** This member is a canary. */
  readonly isCanary?: boolean;
}

/**
 * Starts the master, waits until it is healthy, watches it and restarts it in place. Resolves with
 * the failure when another member should take over, or with undefined when `signal` aborts; then
 * the master keeps running.
 */
export async function superviseMaster(
  context: MemberContext,
  term: Term,
  signal: AbortSignal,
): Promise<MasterFailure | undefined> {
  const { deps, config, memory, status } = context;
  const { clock, logger, master } = deps;
  const { openTimeoutMs } = config.failover;
  const backoff = new Backoff(config.retry, deps.random);
  let failingSinceMs: number | undefined;
  let lastExit: string | undefined;
  let runs = 0;
  memory.masterFailure = undefined;
  for (;;) {
    const untilMs =
      failingSinceMs === undefined
        ? clock.monotonicMs() + openTimeoutMs
        : failingSinceMs + config.failover.restartGraceMs;
    const run = await runMasterOnce(context, term, untilMs, signal);
    if (signal.aborted) return undefined;
    const nowMs = clock.monotonicMs();
    const { restartGraceMs } = config.failover;
    const isFirst = failingSinceMs === undefined || run.healthyForMs >= restartGraceMs;
    if (failingSinceMs === undefined || isFirst) {
      failingSinceMs = nowMs;
      backoff.reset();
    }
    if (run.healthyForMs >= restartGraceMs) memory.failedTerms.clear();
    runs = run.healthyForMs > 0 ? 0 : runs + 1;
    if (run.healthyForMs > 0 || run.hasExited) lastExit = run.hasExited ? run.failure : undefined;
    // The exit of an earlier run says more than the health check of one that is starting.
    const reason = lastExit ?? run.failure;
    // When a pod is deleted, the kubelet stops the master before the sidecar. That is no failure.
    memory.masterFailure = isFirst && run.healthyForMs > 0 ? undefined : reason;
    status.lastError = `The master failed: ${reason}`;
    logger.error({ epoch: term.epoch, running: master.running }, status.lastError);
    if (memory.canaryFallback() !== undefined) return { reason, canShip: true, isCanary: true };
    if (term.fallback !== undefined) return { reason, canShip: true };
    const isHopeless = runs >= hopelessRuns && memory.failedTerms.hasFailedElsewhere(reason);
    if (isHopeless || afterMasterFailure({ nowMs, failingSinceMs, restartGraceMs }) === "StepDown")
      return { reason, canShip: true };
    const restOfGraceMs = failingSinceMs + restartGraceMs - nowMs;
    const { graceMs } = config.stop;
    term.renewFor(restOfGraceMs + graceMs);
    await stopBeforeRestart(context, term, Math.min(graceMs, restOfGraceMs), signal);
    if (!(await pause(clock, backoff.nextMs(), signal))) return undefined;
    try {
      await context.replication.checkBeforeRestart(term.shipper.image, term.isShipped, signal);
      if (deps.damage.error !== undefined) throw deps.damage.error;
    } catch (error) {
      if (signal.aborted) return undefined;
      return { reason: messageOf(error), canShip: false };
    }
    status.restarts += 1;
    logger.warn({ epoch: term.epoch, restarts: status.restarts }, "Restarting the master in place");
  }
}

interface RunEnd {
  readonly failure: string;
  readonly healthyForMs: number;
  /** The master ended by itself. */
  readonly hasExited: boolean;
}

/** Runs the master once. It must be healthy by `untilMs`. */
async function runMasterOnce(
  context: MemberContext,
  term: Term,
  untilMs: number,
  signal: AbortSignal,
): Promise<RunEnd> {
  const { board, deps, config } = context;
  const { clock, master } = deps;
  const adopted = config.gate === "RoleAware" && master.running;
  try {
    term.renewFor(untilMs - clock.monotonicMs());
    if (adopted) term.masterStarting();
    else await term.startMaster();
  } catch (error) {
    const failure = `it could not be started: ${messageOf(error)}`;
    return { failure, healthyForMs: 0, hasExited: false };
  }
  const { role } = board.state;
  const roleNow = config.gate === "RoleAware" ? "Primary" : role;
  if (role !== roleNow || !board.state.writable) {
    // A role-aware master keeps this reason while it serves.
    const what = config.gate === "RoleAware" ? "the master may write" : "opening the databases";
    board.enter(roleNow, `${what} in epoch ${term.epoch}`, {
      epoch: term.epoch,
      writable: true,
    });
  }
  // Aborts when this run of the master ends: one listener per run, however often the loops check
  // it.
  const life = new Scope(signal);
  const endOfLife = async (): Promise<void> => {
    const exit = await master.exited();
    if (!life.signal.aborted) context.status.masterExit = exit;
    life.abort(new Error("the master has ended"));
  };
  void endOfLife();
  try {
    const late = await waitUntilHealthy(context, untilMs, life.signal);
    const hasExited = (): boolean => !master.running;
    if (late !== undefined) return { failure: late, healthyForMs: 0, hasExited: hasExited() };
    const sinceMs = clock.monotonicMs();
    markServing(context, term);
    const failure = await waitUntilUnhealthy(context, term, life.signal);
    // A master that has used the wrong directory was never healthy.
    const healthyForMs = failure.isFinal === true ? 0 : clock.monotonicMs() - sinceMs;
    return { failure: failure.reason, healthyForMs, hasExited: hasExited() };
  } finally {
    life.close();
  }
}

function markServing(context: MemberContext, term: Term): void {
  const { board, memory, status } = context;
  if (board.state.role !== "Primary") {
    board.enter("Primary", `serving in epoch ${term.epoch}`, { epoch: term.epoch, writable: true });
  }
  status.lastError = undefined;
  memory.masterFailure = undefined;
  memory.containerExit = undefined;
  memory.steppedDown = false;
  term.opened();
}

/** Undefined once the master is healthy, or when `life` aborts; else why it is not. */
async function waitUntilHealthy(
  context: MemberContext,
  untilMs: number,
  life: AbortSignal,
): Promise<string | undefined> {
  const { deps, config, status } = context;
  const { clock, logger } = deps;
  const sinceMs = clock.monotonicMs();
  let isLogged = false;
  for (;;) {
    const failure = await checkHealth(context, life);
    if (failure === undefined || failure.isFinal === true || life.aborted) return failure?.reason;
    const nowMs = clock.monotonicMs();
    if (nowMs >= untilMs) return `it did not become healthy in time: ${failure.reason}`;
    if (nowMs - sinceMs >= openLogAfterMs) {
      status.lastError = `The master is not healthy yet: ${failure.reason}`;
      if (!isLogged) logger.warn({}, status.lastError);
      isLogged = true;
    }
    await pause(deps.clock, Math.min(openCheckIntervalMs, config.health.intervalMs), life);
  }
}

/**
 * Resolves with the reason when the master has ended or fails too many health checks. Only a
 * successful check renews leadership.
 */
async function waitUntilUnhealthy(
  context: MemberContext,
  term: Term,
  life: AbortSignal,
): Promise<CheckFailure> {
  const { deps, config } = context;
  const { intervalMs, timeoutMs, failureThreshold, hasNoCheck = false } = config.health;
  let failures = 0;
  for (let checks = 1; ; checks++) {
    const failure = await checkHealth(context, life);
    if (life.aborted || failure?.isFinal === true)
      return failure ?? { reason: "the member is stopping" };
    failures = failure === undefined ? 0 : failures + 1;
    if (failure === undefined) term.renewFor((failureThreshold + 1) * (intervalMs + timeoutMs));
    else if (failures >= failureThreshold)
      return { reason: `it failed ${failures} health checks in a row: ${failure.reason}` };
    // Without a health check, only time shows that the master has survived its start.
    if (failure === undefined && (!hasNoCheck || checks > 1))
      term.reportServing(hasNoCheck ? "running" : "healthy");
    await pause(deps.clock, intervalMs, life);
  }
}

type CheckFailure = Omit<Health, "ok">;

/** Undefined: healthy. */
async function checkHealth(
  context: MemberContext,
  life: AbortSignal,
): Promise<CheckFailure | undefined> {
  const { master, clock } = context.deps;
  if (!master.running) return { reason: describeExit(context, await master.exited()) };
  try {
    const { timeoutMs } = context.config.health;
    const answer = await withDeadline(
      { clock, ms: timeoutMs, signal: life, what: "the health check" },
      (inner) => master.healthy(inner),
    );
    if (!master.running) return { reason: describeExit(context, await master.exited()) };
    if (!answer.ok) return answer;
    const reason = context.memory.canaryProblem();
    return reason === undefined ? undefined : { reason };
  } catch (error) {
    return {
      reason: master.running ? messageOf(error) : describeExit(context, await master.exited()),
    };
  }
}

/**
 * Stops what is left of the last run and tries to make its last writes durable.
 */
async function stopBeforeRestart(
  context: MemberContext,
  term: Term,
  graceMs: number,
  signal: AbortSignal,
): Promise<void> {
  const { deps, config, forceStop } = context;
  const { clock, logger, master } = deps;
  if (signal.aborted) return;
  context.status.masterExit = await master.stop({
    graceMs,
    killWithinMs: config.killWithinMs,
    forceStop,
  });
  try {
    await withDeadline(
      { clock, ms: lastWritesMsMax, signal, what: "shipping the last writes before the restart" },
      (inner) => term.track(term.shipper.beforeRestart(inner)),
    );
    term.isShipped = term.facts.bucketProblem === undefined;
  } catch (error) {
    term.isShipped = false;
    if (!signal.aborted) {
      logger.warn(
        { err: error },
        `Can't ship the last writes before the restart, doing it afterwards: ${messageOf(error)}`,
      );
    }
  }
}

function describeExit({ memory }: MemberContext, exit: MasterExit): string {
  const { code, signal, output = "" } = exit;
  if (code === undefined && signal === undefined && memory.containerExit !== undefined)
    return memory.containerExit;
  // In a pod, only the kubelet knows how the container has ended.
  let how = "its process has ended";
  if (signal !== undefined) how = `it was ended by ${signal}`;
  else if (code !== undefined) how = `it exited with code ${code}`;
  return output === "" ? how : `${how}: ${output}`;
}
