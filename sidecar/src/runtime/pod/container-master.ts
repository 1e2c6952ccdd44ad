import type { Clock } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { WatchdogClient } from "./watchdog-client.ts";
import { errorOf, killAll, lockOutAndKill, masterProcesses } from "./container-signals.ts";
import {
  containerProcesses,
  inOtherContainers,
  rootProcesses,
  stillRunning,
} from "./container-processes.ts";
import { anyListens } from "../proc/server-state.ts";
import { rocksDbThreadsOf, usageOf } from "../proc/processes.ts";
import type { ProcessInfo, ProcessTable } from "./process-table.ts";
import type { Gate } from "./gate.ts";
import type { Health, HealthProbe } from "../../member/health.ts";
import type { DatabaseLockout } from "./database-lockout.ts";
import type { LockHolder } from "../proc/lock-holders.ts";
import { heldElsewhere } from "../master/lock-probe.ts";
import type {
  Master,
  MasterDeadlines,
  MasterExit,
  MasterUsage,
  Placement,
  RocksDbThreads,
  StopOptions,
} from "../../member/master.ts";
import type { ProcessHold } from "./process-hold.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { runTask, type Task } from "../../base/concurrency/run-task.ts";
import type { Problems } from "../../base/problems.ts";

/** What a `ContainerMaster` uses. */
export interface ContainerMasterDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly probe: HealthProbe;
  readonly gate: Gate;
  /** Only with `gate: HoldProcess`. */
  readonly hold?: ProcessHold | undefined;
  readonly lockout: DatabaseLockout;
  readonly table: ProcessTable;
  readonly watchdog: Pick<
    WatchdogClient,
    | "checkAnswers"
    | "extend"
    | "reportMasterStopped"
    | "untilAcknowledged"
    | "untilMs"
    | "unavailableReason"
  >;
}

/** How often the processes of a running master are checked. */
const checkIntervalMs = 100;
/** How often they are checked while the master is being stopped. */
const stopCheckIntervalMs = 20;
/** How often they are checked until the master opens a database. This wait adds to a failover. */
const openCheckIntervalMs = 50;
const guardIntervalMs = 500;
/**
 * How often the holders of the `LOCK` files are looked up while a known process of the master runs.
 * The lookup is expensive: reading /proc/locks blocks for an RCU grace period of the kernel, and
 * each directory that has changed is listed again.
 */
const holdersIntervalMs = 1000;

/** The kernel reports exit codes only to the parent process, which is not this one. */
const unknownExit: MasterExit = { code: undefined, signal: undefined };

/** One run of the master, from the opening of the gate until its processes have exited. */
interface Run {
  /** All processes of the containers that hold a `LOCK`; empty until one does. */
  processes: readonly ProcessInfo[];
  /** When the holders of the `LOCK` files are checked again. */
  holdersDueMs: number;
  readonly exit: PromiseWithResolvers<MasterExit>;
}

/**
 * Controls a master that runs in another container of this pod, through the shared process
 * namespace (docs/protocol.md#keeping-a-master-from-running).
 *
 * The kubelet starts and restarts that container, so this class decides only whether the master can
 * open its databases. `start` releases the `DatabaseLockout` and opens the `Gate`. `stop` and
 * `kill` engage the lockout, and terminate every process that holds a `LOCK` together with its
 * whole container.
 */
export class ContainerMaster implements Master {
  readonly #deps: ContainerMasterDeps;
  #run: Run | undefined;
  /** The processes that were last known to be the master's. They are kept until `kill` succeeds. */
  #lastProcesses: readonly ProcessInfo[] = [];
  /** Counts the stops, so that `start` notices a stop that came while it awaited the watchdog. */
  #stopCount = 0;
  /** A start awaits the watchdog. */
  #isStarting = false;
  /** No process of the master is left, and none may open a database. */
  #isIdle = false;
  /** How long the watchdog may take to answer once the master's deadline has passed. */
  #answerMs = 0;

  constructor(deps: ContainerMasterDeps) {
    this.#deps = deps;
  }

  /**
   * Returns true from `start` until the master is stopped, or the processes that held a `LOCK` have
   * exited.
   */
  get running(): boolean {
    return this.#run !== undefined;
  }

  /**
   * Returns why the master could not start now: the watchdog is unavailable, or no process waits at
   * the gate with `gate: HoldProcess`. Otherwise returns undefined.
   */
  get ineligibleReason(): Error | undefined {
    const { watchdog, hold } = this.#deps;
    return watchdog.unavailableReason ?? (this.running ? undefined : hold?.unavailableReason);
  }

  /**
   * Lets the master run. Waits until the watchdog has acknowledged a deadline in `leaseMs`, then
   * unlocks the databases, opens the gate and begins to track the master's processes. Does nothing
   * if `leaseMs` is Infinity, which is the case for a hot standby.
   *
   * Rejects with `MasterStillRunning`, with `WatchdogUnavailable`, or with `MasterStartFailed` if a
   * stop came in the meantime.
   */
  async start(_epoch: number, leaseMs: number): Promise<void> {
    // On a hot standby (`gate: RoleAware`), the kubelet has started the master already, and the
    // master must not open a database for writing.
    if (leaseMs === Infinity) return;
    if (this.#run !== undefined) {
      throw new MetaMasterError("MasterStillRunning", "The master has not exited yet.");
    }

    const { lockout, gate, watchdog, clock } = this.#deps;
    const stopCount = this.#stopCount;
    const deadlineMs = clock.monotonicMs() + leaseMs;
    watchdog.extend(deadlineMs);
    this.#isStarting = true;
    try {
      await watchdog.untilAcknowledged(deadlineMs);
    } catch (error) {
      if (this.#stopCount === stopCount) watchdog.reportMasterStopped();
      throw error;
    } finally {
      if (this.#stopCount === stopCount) this.#isStarting = false;
    }
    if (this.#stopCount !== stopCount) {
      throw new MetaMasterError(
        "MasterStartFailed",
        "The master was stopped before it had started.",
        { hint: "Nothing to do: this member is stopping, or is no longer primary." },
      );
    }

    this.#isIdle = false;
    lockout.release();
    const run: Run = { processes: [], holdersDueMs: 0, exit: Promise.withResolvers() };
    this.#run = run;
    gate.open();
    void this.#watchProcesses(run);
  }

  /**
   * Asks the watchdog to move the time at which it pauses the master. Does nothing unless the
   * master is starting or running.
   */
  extend({ stopMs, deadMs }: MasterDeadlines): void {
    if (this.#run === undefined && !this.#isStarting) return;
    this.#answerMs = deadMs - stopMs;
    this.#deps.watchdog.extend(stopMs);
  }

  /**
   * Runs the health check once. The master is unhealthy until it opens a database. Never rejects.
   */
  async healthy(signal: AbortSignal, ownMs?: () => number): Promise<Health> {
    const run = this.#run;
    if (run === undefined) return { ok: false, reason: "it is not running" };
    if (run.processes.length === 0) {
      return {
        ok: false,
        reason:
          "no process holds the LOCK of a database yet; check whether the master's container starts",
      };
    }

    try {
      return await this.#deps.probe(signal, ownMs);
    } catch (error) {
      return { ok: false, reason: messageOf(error) };
    }
  }

  /** Returns `Inside` once this run of the master was seen with a database open. */
  placement(): Placement {
    return { place: (this.#run?.processes.length ?? 0) > 0 ? "Inside" : "Unknown" };
  }

  /**
   * Returns the PIDs of the master's processes. Without `gate: HoldProcess`, they are unknown from
   * `start` until the master has opened a database, and this returns undefined. On a hot standby,
   * it returns the PIDs in all of the user's containers.
   */
  pids(): number[] | undefined {
    const isUnknown = this.#deps.hold === undefined && this.#run?.processes.length === 0;
    return isUnknown ? undefined : this.#pids();
  }

  /** Returns the CPU time and disk I/O of the master's processes. */
  usage(): MasterUsage {
    return usageOf(() => this.#pids());
  }

  /** Returns the activity of RocksDB's background threads in the master's processes. */
  rocksDbThreads(): RocksDbThreads {
    return rocksDbThreadsOf(() => this.#pids());
  }

  /** Returns whether the master listens on a port or a Unix socket, or undefined if unknown. */
  isListening(): boolean | undefined {
    return anyListens(this.#pids());
  }

  /**
   * Returns the PIDs of the master's processes, for measurements only. Without `gate: HoldProcess`,
   * the master's container is unknown until it has opened a database, and until then this returns
   * the PIDs in all of the user's containers.
   */
  #pids(): number[] {
    const { hold, table } = this.#deps;
    const known = [...(this.#run?.processes ?? []), ...(hold?.released ?? [])];
    // Without a hold, the master's container is unknown until it has opened a database.
    const isUnknown = hold === undefined && known.length === 0;
    const all = isUnknown ? inOtherContainers(table) : containerProcesses(known, () => [], table);
    return all.map(({ pid }) => pid);
  }

  /**
   * Resolves when the master has exited, or at once if it is not running. The exit code and the
   * signal are always unknown.
   */
  exited(): Promise<MasterExit> {
    return this.#run?.exit.promise ?? Promise.resolve(unknownExit);
  }

  /**
   * Closes the gate, locks the databases and sends SIGTERM to the master. Calls `kill` once the
   * master has exited, `graceMs` has passed or `forceStop` aborts. If `graceMs` is 0, the known
   * processes get SIGKILL before anything else.
   *
   * With `isDiskHanging` and `gate: HoldProcess`, it only closes the gate and sends SIGKILL, and
   * the caller must call `kill` later. If a SIGKILL can't be sent, it continues with the full
   * stop.
   */
  async stop(how: StopOptions): Promise<MasterExit> {
    const { clock, table, hold } = this.#deps;
    // Kill first, because the lockout writes to the disk, and blocks this thread if the disk hangs.
    if (how.graceMs === 0) killAll(this.#lastProcesses, table);
    if (how.isDiskHanging === true && hold !== undefined) {
      // The gate alone holds a restarted container, until `kill` or the watchdog locks it out.
      this.#closeGate();
      if (killAll(this.#findProcesses(), table) === undefined) {
        this.#markStopped(false);
        return unknownExit;
      }
    }

    this.#lockOut();
    const untilMs = clock.monotonicMs() + how.graceMs;
    const forceStop = how.forceStop ?? new AbortController().signal;
    if (this.#signal("SIGTERM") > 0) {
      while (this.#findProcesses().length > 0 && clock.monotonicMs() < untilMs) {
        if (!(await pause(clock, stopCheckIntervalMs, forceStop))) break;
      }
    }

    await this.kill(how.killWithinMs);
    return unknownExit;
  }

  /**
   * Closes the gate, locks the databases, and sends SIGKILL until the master's processes are gone
   * and no process on this machine holds a `LOCK`. Then tells the watchdog that no master runs.
   * Rejects with `MasterWillNotDie` if a process is left or the lockout still fails after
   * `withinMs`.
   */
  async kill(withinMs: number): Promise<void> {
    const { clock, lockout, watchdog, table } = this.#deps;
    this.#lockOut();

    const untilMs = clock.monotonicMs() + withinMs;
    const never = new AbortController().signal;
    for (;;) {
      const { killError, lockoutError } = lockOutAndKill(this.#lastProcesses, lockout, table);

      const living = this.#findProcesses();
      let { holders } = lockout.lockHoldersAndFiles();
      const holdersError = errorOf(() => {
        holders = lockout.holders();
      });
      const isClear = living.length === 0 && holders.length === 0 && holdersError === undefined;
      const elsewhere = isClear && lockoutError === undefined ? lockout.heldOnThisMachine() : [];
      const isGone = isClear && elsewhere.length === 0;
      if (isGone && lockoutError === undefined) break;

      if (clock.monotonicMs() >= untilMs) {
        if (isGone) throw lockoutFailed(lockoutError);
        throw elsewhere.length > 0
          ? heldElsewhere(elsewhere)
          : willNotDie(living, holders, withinMs, killError ?? holdersError);
      }
      await pause(clock, stopCheckIntervalMs, never);
    }

    this.#lastProcesses = [];
    watchdog.reportMasterStopped();
    this.#markStopped();
  }

  /**
   * Checks twice per second for new databases while the master is stopped, such as those that a
   * standby receives. Locks them, and kills any process that has opened one, even if the lockout
   * fails. Runs until `signal` aborts.
   */
  guard(problems: Problems, signal: AbortSignal): Promise<void> {
    const { logger, lockout, table } = this.#deps;
    const work = async (): Promise<void> => {
      if (!this.#isIdle || lockout.isComplete()) return;
      const lockoutError = errorOf(() => lockout.engage());
      if (lockout.lockHoldersAndFiles().holders.length > 0) {
        const { killed } = lockOutAndKill([], lockout, table);
        const message = "Killed a process that opened a database while this member is not primary";
        logger.error({ processes: killed.map(({ pid }) => pid) }, message);
      }
      if (lockoutError !== undefined) throw lockoutError;
    };

    const task: Task = {
      source: "Master",
      name: "lock the databases",
      work,
      pause: guardIntervalMs,
      beginsWithPause: true,
    };
    return runTask(task, { ...this.#deps, problems }, signal);
  }

  /**
   * Closes the gate, and keeps all processes from opening a database. Returns false if that fails.
   */
  #lockOut(): boolean {
    this.#closeGate();
    return errorOf(() => this.#deps.lockout.engage()) === undefined;
  }

  /**
   * Closes the gate, and makes a pending `start` fail. Remembers the processes that have passed the
   * gate as the master's, so that they are stopped too.
   */
  #closeGate(): void {
    const { gate, hold } = this.#deps;
    this.#stopCount += 1;
    this.#isStarting = false;
    gate.close();
    // Released processes may not have opened a database yet.
    if (hold !== undefined) this.#lastProcesses = [...this.#lastProcesses, ...hold.released];
  }

  /**
   * Records that the master no longer runs, and resolves `exited`. `isIdle` says whether `guard`
   * may lock databases from now on.
   */
  #markStopped(isIdle = true): void {
    const run = this.#run;
    this.#run = undefined;
    this.#isIdle = isIdle;
    run?.exit.resolve(unknownExit);
  }

  /**
   * Polls the master's processes until this run is over. Records their exit, and kills them if
   * their deadline has passed and the watchdog doesn't answer. Logs errors, and never rejects.
   */
  async #watchProcesses(run: Run): Promise<void> {
    const { clock, logger, watchdog } = this.#deps;
    const never = new AbortController().signal;
    let isLogged = false;
    let isUnguarded = false;
    while (this.#run === run) {
      try {
        isUnguarded ||= !(await this.#checkGuarded());
        if (this.#run !== run) return;
        const hasStopped = isUnguarded ? this.#killAfterDeadline() : this.#trackProcesses(run);
        if (hasStopped) return;
        isLogged = false;
      } catch (error) {
        if (!isLogged) {
          logger.error(
            { err: error },
            `Can't check the master's processes, retrying: ${messageOf(error)}`,
          );
        }
        isLogged = true;
      }
      const intervalMs = run.processes.length === 0 ? openCheckIntervalMs : checkIntervalMs;
      const leftMs = watchdog.untilMs - clock.monotonicMs();
      await pause(clock, leftMs > 0 ? Math.min(leftMs, intervalMs) : intervalMs, never);
    }
  }

  /** Returns whether the master may still run, or else the watchdog is there to keep it paused. */
  async #checkGuarded(): Promise<boolean> {
    const { clock, watchdog } = this.#deps;
    if (clock.monotonicMs() < watchdog.untilMs) return true;
    return await watchdog.checkAnswers(this.#answerMs).catch(() => false);
  }

  /**
   * Locks the databases and kills the master, because the last deadline that the watchdog
   * acknowledged has passed and the watchdog itself may be gone. Once no process is left and the
   * lockout is in place, marks the master as stopped, tells the watchdog so, and returns true.
   */
  #killAfterDeadline(): boolean {
    const { lockout, table, watchdog, logger } = this.#deps;
    this.#lockOut();
    const { killed, killError, lockoutError } = lockOutAndKill(this.#lastProcesses, lockout, table);
    if (killed.length === 0 && lockoutError === undefined) {
      watchdog.reportMasterStopped();
      this.#markStopped();
      return true;
    }

    const cause = killError ?? lockoutError;
    logger.error(
      { ...(cause === undefined ? {} : { err: cause }), processes: killed.length },
      "The master's deadline has passed and the watchdog doesn't answer, killing the master",
    );
    return false;
  }

  /**
   * Adds new holders of a `LOCK` to the run's processes, at most once per second while a known
   * process runs. If the master has opened a database and all its processes have since exited,
   * locks the databases, marks the master as stopped and returns true. It tells the watchdog of
   * that stop only if the lockout has succeeded.
   */
  #trackProcesses(run: Run): boolean {
    const { clock, lockout, table } = this.#deps;
    const living = stillRunning(run.processes, table.all());
    if (living.length > 0 && clock.monotonicMs() < run.holdersDueMs) return false;

    run.holdersDueMs = clock.monotonicMs() + holdersIntervalMs;
    const known = new Set(living.map(({ pid }) => pid));
    if (lockout.holders().some(({ pid }) => !known.has(pid))) {
      run.processes = masterProcesses(living, lockout, table);
      this.#lastProcesses = run.processes;
      return false;
    }
    if (run.processes.length === 0 || living.length > 0) return false;

    // Without the lockout the kubelet may restart a master that opens the databases. Then the
    // watchdog stays on guard, and the next `kill` reports the error.
    if (this.#lockOut()) this.#deps.watchdog.reportMasterStopped();
    this.#markStopped();
    return true;
  }

  /** Finds the master's running processes, from those known so far and the users of a `LOCK`. */
  #findProcesses(): ProcessInfo[] {
    const { lockout, table } = this.#deps;
    return masterProcesses(this.#lastProcesses, lockout, table);
  }

  /**
   * Finds and remembers the master's processes. Signals the first process of each container and
   * those that hold a `LOCK`, and only logs a failure. Returns how many processes the master has.
   */
  #signal(signal: NodeJS.Signals): number {
    const { table, lockout, logger } = this.#deps;
    const processes = this.#findProcesses();
    this.#lastProcesses = processes;

    const holders = new Set(lockout.lockHoldersAndFiles().holders.map(({ pid }) => pid));
    const roots = new Set(rootProcesses(processes).map(({ pid }) => pid));
    for (const each of processes) {
      const { pid } = each;
      if (!roots.has(pid) && !holders.has(pid)) continue;
      try {
        table.signal(each, signal);
      } catch (error) {
        logger.error(
          { err: error, pid },
          `Can't send ${signal} to process ${pid}: ${messageOf(error)}`,
        );
      }
    }
    return processes.length;
  }
}

/** Builds the error for a master that has exited, but whose databases can't be locked. */
function lockoutFailed(cause: unknown): MetaMasterError {
  return new MetaMasterError(
    "MasterWillNotDie",
    `The master has exited, but a restarted container could open the databases: ${messageOf(cause)}`,
    {
      cause,
      hint: "The volume rejects writes: free space on it or repair it. Until then this member claims and acknowledges nothing.",
    },
  );
}

/** Builds the error for processes that still run or hold a `LOCK`, `withinMs` after SIGKILL. */
function willNotDie(
  living: readonly ProcessInfo[],
  holders: readonly LockHolder[],
  withinMs: number,
  cause: unknown,
): MetaMasterError {
  const held = holders.map(({ path, pid }) => `process ${pid} holds ${path}`).join("; ");
  const pids = living.map(({ pid }) => pid);
  const running =
    living.length === 0
      ? "it is unknown which processes have a database open"
      : `processes ${pids.join(", ")} still run`;
  const what = held === "" ? running : held;
  const why = cause === undefined ? "" : ` (${messageOf(cause)})`;
  return new MetaMasterError("MasterWillNotDie", `${withinMs} ms after SIGKILL ${what}${why}.`, {
    cause,
    hint: "Run the sidecar as the master's user and with its AppArmor profile, in a pod with shareProcessNamespace. A process in uninterruptible sleep exits only once its device responds.",
    details: { processes: pids.join(" "), locks: held },
  });
}
