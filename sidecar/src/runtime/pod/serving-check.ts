import { canarySettingsIn, type CanarySettings } from "../../../../api/src/canary-settings.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { messageOf } from "../../base/errors.ts";
import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import type { Failure } from "../../../../api/src/failure-causes.ts";
import { problemOf } from "../../../../api/src/problems.ts";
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
/** After `SLOW_AFTER_MS`, or once a master that is no canary has served. */
const SLOW_CHECK_MS = 1000;
const SLOW_AFTER_MS = 20_000;
/** On other pods than a canary only the time of the start is measured, for at most this long. */
const MEASURE_MS_MAX = 3_600_000;
const PROBE_MS_MAX = 2000;
/** A master hangs if a connection waits to be accepted for this much of the master's own time. */
const SAMPLE_MS = 3000;
/** The kernel lists the closed connections of an earlier run for this long. */
const TIME_WAIT_MS = 60_000;
/** The operator passes the names on in an annotation. */
const DATABASE_CHARS_MAX = 4000;

const NOT_READY = "the kubelet reports that its container is not ready";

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
  readonly openDatabases: () => readonly string[];
  readonly sockets: () => Promise<Sockets | undefined>;
  /** See `MasterProbes.failure`. */
  readonly probeFailure: (host: string, signal: AbortSignal) => Promise<string | undefined>;
}

/** One run of the master as primary. Times are monotonic, unless their name says otherwise. */
interface Run {
  readonly epoch: number | undefined;
  readonly sinceMs: number;
  readonly sinceWallMs: number;
  /** Undefined: the last check succeeded. */
  failingSinceMs: number | undefined;
  /** When its files could last be shipped. */
  shippedMs: number;
  startMs: number | undefined;
  readonly limit: StartLimit;
  /** It has not served yet, but makes progress. Undefined until a check has found out. */
  isStarting?: boolean;
  problem: string | undefined;
  /** `waiting` has a stopwatch for each connection that is not accepted, from its first sample. */
  sample: { readonly waiting: ReadonlyMap<string, Stopwatch>; readonly atMs: number } | undefined;
  databases: Serving["databases"];
  ports: Serving["ports"];
  hungPorts: readonly number[];
  usedPorts?: readonly number[];
}

/**
 * Measures how long the master takes until it serves clients, and watches its ports. While the pod
 * is a canary, it hands over when the master ends or neither serves nor makes progress. That needs
 * no operator (docs/decisions/0035).
 */
export class ServingCheck {
  readonly #deps: ServingCheckDeps;
  #run: Run | undefined;

  constructor(deps: ServingCheckDeps) {
    this.#deps = deps;
    deps.member.setProbation(() => {
      const { fallback } = this.#canary ?? {};
      if (fallback === undefined) return undefined;
      return { fallback, check: () => this.#wrongDatabase(), isRollout: true };
    });
  }

  /** Undefined unless the master runs as primary. */
  get serving(): Serving | undefined {
    if (this.#run === undefined) return undefined;
    const { ports, hungPorts, usedPorts, databases, startMs, problem } = this.#run;
    return { ports, hungPorts, usedPorts, databases, startMs, problem };
  }

  /** How long a start has run, also if only the container's probes show it. */
  get startingMs(): number | undefined {
    const run = this.#run;
    if (run?.isStarting !== true) return undefined;
    return Math.round(this.#deps.clock.monotonicMs() - run.sinceMs);
  }

  /** Runs until `signal` aborts, never rejects. */
  run(signal: AbortSignal): Promise<void> {
    const task: Task = {
      source: "Pod",
      name: "check whether the master serves",
      work: () => this.#check(signal),
      pause: () => pause(this.#deps.clock, this.#intervalMs, signal),
    };
    return runTask(task, this.#deps, signal);
  }

  get #intervalMs(): number {
    const run = this.#run;
    if (run === undefined) return CHECK_MS;
    const isSlow = this.#deps.clock.monotonicMs() - run.sinceMs > SLOW_AFTER_MS;
    const isServing = run.failingSinceMs === undefined && this.#canary === undefined;
    return isSlow || isServing ? SLOW_CHECK_MS : CHECK_MS;
  }

  get #canary(): CanarySettings | undefined {
    const { view } = this.#deps.watch;
    // The kubelet stops the master of a deleted pod, which says nothing about its template.
    return view?.isTerminating === true ? undefined : canarySettingsIn(view?.annotations);
  }

  async #check(signal: AbortSignal): Promise<void> {
    const { watch, clock, member, startupTimeoutMs } = this.#deps;
    const run = this.#currentRun();
    const master = watch.view?.master;
    if (run === undefined) return;
    const canary = this.#canary;
    const isMeasured =
      run.startMs !== undefined || clock.monotonicMs() - run.sinceMs > MEASURE_MS_MAX;
    const isSettled = canary === undefined && isMeasured;
    await this.#sample(run, isSettled);
    if (master === undefined) return;
    if (isSettled) {
      run.problem = undefined;
      run.failingSinceMs = undefined;
      run.isStarting = false;
      return;
    }
    // The sidecar itself notices only the end of a master that has opened a database.
    const { exit } = master;
    if (canary !== undefined && exit !== undefined && exit.wallMs >= run.sinceWallMs) {
      this.#fail(exit.failure);
      return;
    }
    const wrong = this.#wrongDatabase();
    // Clients that know the pod's address could write to it.
    if (wrong !== undefined && canary?.ports.some((port) => run.ports?.includes(port)) === true) {
      this.#fail(wrong);
      return;
    }
    const beforeMs = clock.monotonicMs();
    run.problem = wrong?.reason ?? (await this.#problem(master, run, canary, signal));
    const nowMs = clock.monotonicMs();
    const limitMs = canary === undefined ? startupTimeoutMs : canary.timeoutSeconds * 1000;
    // Until the first successful health check, the member itself applies the rule of progress.
    if (member.status.masterStart?.elapsedMs !== undefined) run.limit.excuse(nowMs);
    run.isStarting =
      run.isStarting !== false &&
      run.problem !== undefined &&
      run.limit.exceeded(nowMs, limitMs) === undefined;
    if (run.problem === undefined) {
      run.startMs ??= Math.round(nowMs - run.sinceMs);
      run.failingSinceMs = undefined;
      return;
    }
    const failingMs = nowMs - (run.failingSinceMs ??= beforeMs);
    if (this.#unshipped === undefined) run.shippedMs = nowMs;
    if (canary === undefined || failingMs < limitMs) return;
    // Clients can keep a master busy whose writes don't become durable.
    if (run.isStarting && canary.isFixed !== true && nowMs - run.shippedMs < limitMs) return;
    // The watch may be dead. Without the API server this throws, and no member could take over.
    const fresh = await this.#deps.pod.get(signal);
    if (run.problem === NOT_READY && fresh?.master?.isReady === true) run.failingSinceMs = nowMs;
    else if (this.#currentRun() === run) {
      const reason = `it did not serve for ${Math.floor(failingMs / 1000)} s: ${run.problem}`;
      this.#fail({ cause: "NotServing", reason });
    }
  }

  /** No template is to blame for a bucket that is away. */
  get #unshipped(): string | undefined {
    const { problems } = this.#deps.member;
    return problemOf(problems, "Log") ? undefined : problemOf(problems, "Shipping")?.message;
  }

  #fail(failure: Failure): void {
    this.#deps.member.failTerm({ ...failure, isRollout: true });
  }

  /** With a mistyped path, a master creates an empty database next to the right one, and serves. */
  #wrongDatabase(): Failure | undefined {
    const before = this.#canary?.databases;
    if (before === undefined) return undefined;
    const open = this.#deps.openDatabases();
    const added = open.find((path) => !before.includes(path));
    const missing = before.find((path) => !open.includes(path));
    if (added === undefined || missing === undefined) return undefined;
    const reason = `it has opened the database ${added}, but not ${missing} like the master before it. Check its paths. If that is intended, use update.policy OnDelete`;
    return { cause: "WrongDatabase", reason };
  }

  #currentRun(): Run | undefined {
    const { member, master, gate, clock } = this.#deps;
    const { epoch } = member.roles.state;
    if (!gate.isOpen) this.#run = undefined;
    else if (this.#run === undefined || this.#run.epoch !== epoch) {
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
        databases: undefined,
        ports: undefined,
        hungPorts: [],
      };
    }
    return this.#run;
  }

  async #problem(
    master: MasterView,
    { ports: listening, hungPorts }: Run,
    canary: CanarySettings | undefined,
    signal: AbortSignal,
  ): Promise<string | undefined> {
    const { member, clock, probeFailure } = this.#deps;
    // With `gate: RoleAware`, the role comes before the first health check.
    if (member.roles.state.role !== "Primary" || member.status.masterStart?.elapsedMs !== undefined)
      return "it has opened no database in the data directory, or fails spec.health";
    const unshipped = this.#unshipped;
    if (unshipped !== undefined) return `its files can't be shipped: ${unshipped}`;
    const isClosed = (port: number): boolean => listening?.includes(port) === false;
    // A container may list a port that its master never opens.
    const closed =
      canary?.ports.find(isClosed) ?? (master.ports.every(isClosed) ? master.ports[0] : undefined);
    if (closed !== undefined) return `nothing listens on port ${closed} of the pod's address`;
    const hung = canary?.ports.find((port) => hungPorts.includes(port));
    if (hung !== undefined) return `it accepts no connection on port ${hung}`;
    // The kubelet has found the waiting container ready, and needs several periods to change that.
    const stopwatch = member.stopwatch();
    const extension = (): number => (stopwatch.ownMs < PROBE_MS_MAX - 1 ? CHECK_MS : 0);
    const failure = await withDeadline(
      { clock, ms: PROBE_MS_MAX, signal, extension, what: "a probe of its container" },
      (inner) => probeFailure(master.host, inner),
    ).catch(messageOf);
    if (failure !== undefined) return failure;
    return master.isReady ? undefined : NOT_READY;
  }

  async #sample(run: Run, isSettled: boolean): Promise<void> {
    const stopwatch = this.#deps.member.stopwatch();
    const atMs = this.#deps.clock.monotonicMs();
    const isDue = atMs - (run.sample?.atMs ?? -Infinity) >= SAMPLE_MS;
    if (isSettled && !isDue) return;
    const open = this.#deps.openDatabases();
    run.databases = open.join("").length <= DATABASE_CHARS_MAX ? open : undefined;
    const sockets = await this.#deps.sockets();
    const { ports, unaccepted = new Map<string, number>(), used = [] } = sockets ?? {};
    run.ports = ports;
    if (atMs - run.sinceMs > TIME_WAIT_MS)
      run.usedPorts = [...new Set([...(run.usedPorts ?? []), ...used])];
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
