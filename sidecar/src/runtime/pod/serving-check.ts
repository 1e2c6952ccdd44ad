import { canarySettingsIn, type CanarySettings } from "../../../../api/src/canary-settings.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { messageOf } from "../../base/errors.ts";
import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import type { Failure } from "../../../../api/src/failure-causes.ts";
import { findProblemFrom, isCausedByBucket } from "../../../../api/src/problems.ts";
import type { Serving } from "../../../../api/src/status.ts";
import type { Master } from "../../member/master.ts";
import type { Member } from "../../member/member.ts";
import { StartLimit } from "../../member/rules/start-limit.ts";
import type { Stopwatch } from "../../member/rules/stopwatch.ts";
import type { Gate } from "./gate.ts";
import type { MasterView, OwnPod } from "./own-pod.ts";
import type { Sockets } from "./pod-sockets.ts";
import type { PodWatch } from "./pod-watch.ts";

const CHECK_MS = 200;
/** The pause between checks after `SLOW_AFTER_MS`, or once a master that is not a canary serves. */
const SLOW_CHECK_MS = 1000;
const SLOW_AFTER_MS = 20_000;
/**
 * How long to wait for a master that is not a canary to serve. Only its startup time is measured.
 */
const MEASURE_MS_MAX = 3_600_000;
const PROBE_MS_MAX = 2000;
/**
 * How often the accept queues are compared. A port hangs if a connection stays queued this long,
 * not counting the master's waits for barriers.
 */
const SAMPLE_MS = 3000;
/** The kernel lists the closed connections of an earlier run for this long. */
const TIME_WAIT_MS = 60_000;

const NOT_READY = "the kubelet reports that its container is not ready";

/** What a `ServingCheck` uses. Its `clock` must be the member's `masterClock`. */
export interface ServingCheckDeps extends TaskDeps {
  readonly member: Pick<
    Member,
    "roles" | "status" | "isHeld" | "stopwatch" | "problems" | "setProbation" | "failTerm"
  >;
  readonly master: Pick<Master, "usage">;
  readonly startupTimeoutMs: number;
  readonly pod: Pick<OwnPod, "get">;
  readonly watch: Pick<PodWatch, "view">;
  readonly gate: Pick<Gate, "isOpen">;
  readonly sockets: () => Promise<Sockets | undefined>;
  /** See `MasterProbes.findFailure`. */
  readonly probeFailure: (host: string, signal: AbortSignal) => Promise<string | undefined>;
}

/** One run of the master as primary. Times are monotonic, unless their name says otherwise. */
interface Run {
  readonly epoch: number | undefined;
  readonly sinceMs: number;
  readonly sinceWallMs: number;
  /** Since when the master has not served. Undefined if the last check succeeded. */
  failingSinceMs: number | undefined;
  /** When a failed check last found nothing that keeps the master's files from being uploaded. */
  shippedMs: number;
  /** How long the master took until it first served. Undefined until then. */
  startMs: number | undefined;
  readonly limit: StartLimit;
  /** The master has not served yet, but makes progress. Undefined until a check has found out. */
  isStarting?: boolean;
  /** Why the master doesn't serve, or undefined if it does. */
  problem: string | undefined;
  /** The last sample of the accept queues. Each connection is timed from when it was first seen. */
  sample: { readonly waiting: ReadonlyMap<string, Stopwatch>; readonly atMs: number } | undefined;
  ports: Serving["ports"];
  hungPorts: readonly number[];
  usedPorts?: readonly number[];
}

/**
 * Measures how long the primary's master takes until it serves clients, and watches its ports.
 *
 * While the pod is a canary, this class also makes the member step down if the master exits, or
 * neither serves nor makes progress. So a failed canary hands over even without the operator.
 */
export class ServingCheck {
  readonly #deps: ServingCheckDeps;
  #run: Run | undefined;

  /**
   * Sets up the member so that, while this pod is a canary, a failure of its master hands over to
   * the canary's fallback member. The periodic checks begin with `run`.
   */
  constructor(deps: ServingCheckDeps) {
    this.#deps = deps;
    deps.member.setProbation(() => {
      const { fallback } = this.#canary ?? {};
      if (fallback === undefined) return undefined;
      return { fallback, isRollout: true };
    });
  }

  /**
   * Returns the latest findings for the status: the master's ports, its startup time, and why it
   * doesn't serve. Undefined unless the master runs as primary.
   */
  get serving(): Serving | undefined {
    if (this.#run === undefined) return undefined;
    const { ports, hungPorts, usedPorts, startMs, problem } = this.#run;
    return { ports, hungPorts, usedPorts, startMs, problem };
  }

  /**
   * Returns for how long the master has been starting, or undefined if it is not starting. A master
   * that passes its health check but not yet the container's probes is still starting.
   */
  get startingMs(): number | undefined {
    const run = this.#run;
    if (run?.isStarting !== true) return undefined;
    return Math.round(this.#deps.clock.monotonicMs() - run.sinceMs);
  }

  /**
   * Checks the master periodically until `signal` aborts, and makes a failed canary step down.
   * Never rejects.
   */
  run(signal: AbortSignal): Promise<void> {
    const task: Task = {
      source: "Pod",
      name: "check whether the master serves",
      work: () => this.#check(signal),
      pause: () => pause(this.#deps.clock, this.#intervalMs, signal),
    };
    return runTask(task, this.#deps, signal);
  }

  /**
   * Returns the pause before the next check. It is longer once the master has run for 20 s, or
   * serves and is not a canary.
   */
  get #intervalMs(): number {
    const run = this.#run;
    if (run === undefined) return CHECK_MS;
    const isSlow = this.#deps.clock.monotonicMs() - run.sinceMs > SLOW_AFTER_MS;
    const isServing = run.failingSinceMs === undefined && this.#canary === undefined;
    return isSlow || isServing ? SLOW_CHECK_MS : CHECK_MS;
  }

  /** Returns this pod's canary settings, or undefined if it is not a canary or is being deleted. */
  get #canary(): CanarySettings | undefined {
    const { view } = this.#deps.watch;
    // The kubelet stops the master of a deleted pod, which says nothing about its template.
    return view?.isTerminating === true ? undefined : canarySettingsIn(view?.annotations);
  }

  /**
   * Checks once whether the master serves, and records the result. Makes a canary step down if its
   * master has exited, or has not served within its timeout.
   */
  async #check(signal: AbortSignal): Promise<void> {
    const { watch, clock } = this.#deps;
    const run = this.#updateRun();
    const master = watch.view?.master;
    if (run === undefined) return;

    const canary = this.#canary;
    const isSettled = this.#isSettled(run, canary);
    await this.#sample(run, isSettled);
    if (master === undefined) return;
    if (isSettled) {
      run.problem = undefined;
      run.failingSinceMs = undefined;
      run.isStarting = false;
      return;
    }

    // Use the kubelet's report, because the sidecar itself notices an exit only if the master has
    // opened a database.
    const { exit } = master;
    if (canary !== undefined && exit !== undefined && exit.wallMs >= run.sinceWallMs) {
      this.#fail(exit.failure);
      return;
    }

    const beforeMs = clock.monotonicMs();
    run.problem = await this.#whyNotServing(master, run, canary, signal);
    const nowMs = clock.monotonicMs();
    const failingMs = this.#recordResult(run, canary, beforeMs, nowMs);
    if (failingMs === undefined || canary === undefined) return;
    if (!hasCanaryTimedOut(run, canary, failingMs, nowMs)) return;

    // Read the pod again, because the watch may be dead. If the API server is unavailable, this
    // throws and the canary stays, but then no other member could take over anyway.
    const fresh = await this.#deps.pod.get(signal);
    if (run.problem === NOT_READY && fresh?.master?.isReady === true) {
      run.failingSinceMs = nowMs;
    } else if (this.#updateRun() === run) {
      const reason = `it did not serve for ${Math.floor(failingMs / 1000)} s: ${run.problem}`;
      this.#fail({ cause: "NotServing", reason });
    }
  }

  /**
   * Returns whether only the master's ports still need watching: the pod is not a canary, and its
   * master has served once or has run for an hour.
   */
  #isSettled(run: Run, canary: CanarySettings | undefined): boolean {
    const isMeasured =
      run.startMs !== undefined || this.#deps.clock.monotonicMs() - run.sinceMs > MEASURE_MS_MAX;
    return canary === undefined && isMeasured;
  }

  /**
   * Updates the run's timers and `isStarting` after a check that lasted from `beforeMs` to `nowMs`
   * and has set `run.problem`. Returns for how long the master has not served, or undefined if it
   * serves.
   */
  #recordResult(
    run: Run,
    canary: CanarySettings | undefined,
    beforeMs: number,
    nowMs: number,
  ): number | undefined {
    const { member, startupTimeoutMs } = this.#deps;
    const limitMs = canary === undefined ? startupTimeoutMs : canary.timeoutSeconds * 1000;
    // Until the first successful health check, the member itself checks the master's progress.
    if (member.status.masterStart?.elapsedMs !== undefined) run.limit.excuse(nowMs);
    run.isStarting =
      run.isStarting !== false &&
      run.problem !== undefined &&
      run.limit.checkTimeout(nowMs, limitMs) === undefined;

    if (run.problem === undefined) {
      run.startMs ??= Math.round(nowMs - run.sinceMs);
      run.failingSinceMs = undefined;
      return undefined;
    }

    run.failingSinceMs ??= beforeMs;
    if (this.#shippingProblem === undefined) run.shippedMs = nowMs;
    return nowMs - run.failingSinceMs;
  }

  /**
   * Returns why the master's files can't be uploaded, or undefined if they can. While the log
   * itself has a problem, errors of the bucket don't count, because an unavailable bucket is not
   * the pod template's fault.
   */
  get #shippingProblem(): string | undefined {
    const { problems } = this.#deps.member;
    const isOutage = findProblemFrom(problems, "Log") !== undefined;
    const own = isOutage ? problems.filter((each) => !isCausedByBucket(each)) : problems;
    return findProblemFrom(own, "Shipping")?.message;
  }

  /** Makes this primary step down, and marks the failure as one of the rollout. */
  #fail(failure: Failure): void {
    this.#deps.member.failTerm({ ...failure, isRollout: true });
  }

  /**
   * Updates and returns the record of the master's current run. Starts a new record when the gate
   * has opened or the epoch has changed. Drops it and returns undefined while the gate is closed.
   */
  #updateRun(): Run | undefined {
    const { member, master, gate, clock } = this.#deps;
    const { epoch } = member.roles.state;
    if (!gate.isOpen) {
      this.#run = undefined;
    } else if (this.#run === undefined || this.#run.epoch !== epoch) {
      const sinceMs = clock.monotonicMs();
      this.#run = {
        epoch,
        sinceMs,
        sinceWallMs: Math.floor((clock.wallMs() - CHECK_MS) / 1000) * 1000,
        failingSinceMs: sinceMs,
        shippedMs: sinceMs,
        startMs: undefined,
        limit: new StartLimit(() => master.usage(), sinceMs, member.stopwatch()),
        problem: "it is starting",
        sample: undefined,
        ports: undefined,
        hungPorts: [],
      };
    }
    return this.#run;
  }

  /**
   * Returns the first reason why the master doesn't serve clients, or undefined if it does. Checks
   * its health, the upload of its files and its ports, then runs the container's probes, and last
   * looks at the readiness that the kubelet reports.
   */
  async #whyNotServing(
    master: MasterView,
    { ports: listening, hungPorts }: Run,
    canary: CanarySettings | undefined,
    signal: AbortSignal,
  ): Promise<string | undefined> {
    const { member, clock, probeFailure } = this.#deps;
    // With `gate: RoleAware`, the role becomes Primary before the first health check has passed.
    if (
      member.roles.state.role !== "Primary" ||
      member.status.masterStart?.elapsedMs !== undefined
    ) {
      return "it has opened no database in the data directory, or fails spec.health";
    }
    const unshipped = this.#shippingProblem;
    if (unshipped !== undefined) return `its files can't be shipped: ${unshipped}`;

    const isClosed = (port: number): boolean => listening?.includes(port) === false;
    // A container may list a port that its master never opens.
    const closed =
      canary?.ports.find(isClosed) ?? (master.ports.every(isClosed) ? master.ports[0] : undefined);
    if (closed !== undefined) return `nothing listens on port ${closed} of the pod's address`;
    const hung = canary?.ports.find((port) => hungPorts.includes(port));
    if (hung !== undefined) return `it accepts no connection on port ${hung}`;

    // Run the probes here, because the kubelet found the container ready while it was waiting, and
    // needs several periods to change that.
    const stopwatch = member.stopwatch();
    const extension = (): number => (stopwatch.ownMs < PROBE_MS_MAX - 1 ? CHECK_MS : 0);
    const failure = await withDeadline(
      { clock, ms: PROBE_MS_MAX, signal, extension, what: "a probe of its container" },
      (inner) => probeFailure(master.host, inner),
    ).catch(messageOf);
    if (failure !== undefined) return failure;
    return master.isReady ? undefined : NOT_READY;
  }

  /**
   * Records the listening ports in `run`. Every three seconds, also records the ports that hang,
   * which means that a connection is not being accepted. With `isSettled`, does all of this only
   * every three seconds.
   */
  async #sample(run: Run, isSettled: boolean): Promise<void> {
    const stopwatch = this.#deps.member.stopwatch();
    const atMs = this.#deps.clock.monotonicMs();
    const isDue = atMs - (run.sample?.atMs ?? -Infinity) >= SAMPLE_MS;
    if (isSettled && !isDue) return;

    const sockets = await this.#deps.sockets();
    const { ports, unaccepted = new Map<string, number>(), used = [] } = sockets ?? {};
    run.ports = ports;
    if (atMs - run.sinceMs > TIME_WAIT_MS) {
      run.usedPorts = [...new Set([...(run.usedPorts ?? []), ...used])];
    }
    if (!isDue) return;

    // A master whose sync waits for the bucket may accept nothing, through no fault of its own.
    const isHeld = this.#deps.member.isHeld(run.sample?.atMs ?? atMs);
    const before = isHeld ? undefined : run.sample?.waiting;
    const hung = [...unaccepted].filter(([key]) => (before?.get(key)?.ownMs ?? 0) >= SAMPLE_MS);
    run.hungPorts = [...new Set(hung.map(([, port]) => port))];
    const waiting = new Map(
      [...unaccepted.keys()].map((key) => [key, before?.get(key) ?? stopwatch]),
    );
    run.sample = { waiting, atMs };
  }
}

/**
 * Returns whether a canary whose master has not served for `failingMs` has used up its time. A
 * start that makes progress gets more time, unless the user has set a fixed timeout, or the
 * master's files could not be uploaded for the whole timeout.
 */
function hasCanaryTimedOut(
  run: Run,
  canary: CanarySettings,
  failingMs: number,
  nowMs: number,
): boolean {
  const limitMs = canary.timeoutSeconds * 1000;
  if (failingMs < limitMs) return false;

  // Progress alone is not enough: clients can keep a master busy whose writes don't become durable.
  const hasShippedRecently = nowMs - run.shippedMs < limitMs;
  const getsMoreTime = run.isStarting === true && canary.isFixed !== true && hasShippedRecently;
  return !getsMoreTime;
}
