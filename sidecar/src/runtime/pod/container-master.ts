import type { Clock } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { WatchdogClient } from "./watchdog-client.ts";
import { errorOf, killAll, lockOutAndKill, masterProcesses } from "./container-kill.ts";
import {
  containerProcesses,
  inOtherContainers,
  rootProcesses,
  stillRunning,
} from "./container-processes.ts";
import { anyHasClient, anyListens } from "../proc/server-state.ts";
import { rocksDbThreadsOf, usageOf } from "../proc/processes.ts";
import type { ProcessInfo, ProcessTable } from "./process-table.ts";
import type { Gate } from "./gate.ts";
import type { Health, HealthProbe } from "../../member/health.ts";
import type { DatabaseLockout } from "./database-lockout.ts";
import type { LockHolder } from "../proc/lock-holders.ts";
import { heldElsewhere } from "../master/lock-probe.ts";
import type {
  Master,
  MasterExit,
  MasterUsage,
  RocksDbThreads,
  StopOptions,
} from "../../member/master.ts";
import type { ProcessHold } from "./process-hold.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { runTask, type Task } from "../../base/concurrency/run-task.ts";
import type { Problems } from "../../base/problems.ts";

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
    "extend" | "masterStopped" | "acknowledged" | "untilMs" | "unavailableReason"
  >;
}

/** How often the processes are checked: of a running master, and of one that must end. */
const checkIntervalMs = 100;
const stopCheckIntervalMs = 20;
/** Until the master opens its first database, which is part of every failover. */
const openCheckIntervalMs = 50;
const guardIntervalMs = 500;
/**
 * While a known process of the master lives. Reading /proc/locks blocks for a grace period of the
 * kernel's RCU, and a directory that has changed is listed again.
 */
const holdersIntervalMs = 1000;

/** The kernel reports exit codes only to the parent process, which is not this one. */
const unknownExit: MasterExit = { code: undefined, signal: undefined };

interface Run {
  /** All processes of the containers that hold a `LOCK`; empty until one does. */
  processes: readonly ProcessInfo[];
  /** When the holders of the `LOCK` files are checked again. */
  holdersDueMs: number;
  readonly exit: PromiseWithResolvers<MasterExit>;
}

/**
 * The master as a container next to ours, in a pod with a shared process namespace
 * (docs/reference/pod.md). The kubelet starts and restarts it; this class decides whether it can
 * open its databases. `start` releases the database lockout and opens the gate. `stop` and `kill`
 * engage the lockout and end every process that holds a `LOCK`, with its whole container. The
 * master counts as running from `start` until the processes that held a `LOCK` have ended.
 */
export class ContainerMaster implements Master {
  readonly #deps: ContainerMasterDeps;
  #run: Run | undefined;
  #lastProcesses: readonly ProcessInfo[] = [];
  /** A start that awaits the watchdog must not open anything if a stop came in the meantime. */
  #stopCount = 0;
  /** A start awaits the watchdog. */
  #isStarting = false;
  /** No process of the master is left, and none may open a database. */
  #isIdle = false;

  constructor(deps: ContainerMasterDeps) {
    this.#deps = deps;
  }

  get running(): boolean {
    return this.#run !== undefined;
  }

  get ineligibleReason(): Error | undefined {
    const { watchdog, hold } = this.#deps;
    return watchdog.unavailableReason ?? (this.running ? undefined : hold?.unavailableReason);
  }

  async start(_epoch: number, leaseMs: number): Promise<void> {
    // Next to a standby (`gate: RoleAware`) the kubelet has started the master already, and it may
    // not open a database for writing.
    if (leaseMs === Infinity) return;
    if (this.#run !== undefined)
      throw new MetaMasterError("MasterStillRunning", "The master has not ended yet.");
    const { lockout, gate, watchdog, clock } = this.#deps;
    const stopCount = this.#stopCount;
    const deadlineMs = clock.monotonicMs() + leaseMs;
    watchdog.extend(deadlineMs);
    this.#isStarting = true;
    try {
      await watchdog.acknowledged(deadlineMs);
    } catch (error) {
      if (this.#stopCount === stopCount) watchdog.masterStopped();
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
    void this.#watch(run);
  }

  extend(fromMs: number, leaseMs: number): void {
    if (this.#run === undefined && !this.#isStarting) return;
    this.#deps.watchdog.extend(fromMs + leaseMs);
  }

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

  usage(): MasterUsage {
    return usageOf(() => this.#pids());
  }

  rocksDbThreads(): RocksDbThreads {
    return rocksDbThreadsOf(() => this.#pids());
  }

  hasClient(): boolean | undefined {
    return anyHasClient(this.#pids());
  }

  isListening(): boolean | undefined {
    return anyListens(this.#pids());
  }

  #pids(): number[] {
    const { hold, table } = this.#deps;
    const known = [...(this.#run?.processes ?? []), ...(hold?.released ?? [])];
    // Without a hold, the master's container is unknown until it has opened a database.
    const isUnknown = hold === undefined && known.length === 0;
    const all = isUnknown ? inOtherContainers(table) : containerProcesses(known, () => [], table);
    return all.map(({ pid }) => pid);
  }

  exited(): Promise<MasterExit> {
    return this.#run?.exit.promise ?? Promise.resolve(unknownExit);
  }

  async stop(how: StopOptions): Promise<MasterExit> {
    const { clock, table, hold } = this.#deps;
    // The lockout writes to the disk, and blocks this thread if that hangs.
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

  async kill(withinMs: number): Promise<void> {
    const { clock, lockout, watchdog, table } = this.#deps;
    this.#lockOut();
    const untilMs = clock.monotonicMs() + withinMs;
    const never = new AbortController().signal;
    for (;;) {
      const { killError, lockoutError } = lockOutAndKill(this.#lastProcesses, lockout, table);
      const living = this.#findProcesses();
      let { holders } = lockout.suspects();
      const holdersError = errorOf(() => (holders = lockout.holders()));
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
    watchdog.masterStopped();
    this.#markStopped();
  }

  /**
   * Locks out the databases that reach a standby later, and kills a process that has opened one.
   * Returns when `signal` aborts.
   */
  guard(problems: Problems, signal: AbortSignal): Promise<void> {
    const { logger, lockout, table } = this.#deps;
    const work = async (): Promise<void> => {
      if (!this.#isIdle || lockout.isComplete()) return;
      lockout.engage();
      if (lockout.holders().length === 0) return;
      const { killed } = lockOutAndKill([], lockout, table);
      const message = "Killed a process that opened a database while this member is not primary";
      logger.error({ processes: killed.map(({ pid }) => pid) }, message);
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

  /** From here on no process can open a database. False: the lockout failed. */
  #lockOut(): boolean {
    this.#closeGate();
    return errorOf(() => this.#deps.lockout.engage()) === undefined;
  }

  #closeGate(): void {
    const { gate, hold } = this.#deps;
    this.#stopCount += 1;
    this.#isStarting = false;
    gate.close();
    // Released processes may not have opened a database yet.
    if (hold !== undefined) this.#lastProcesses = [...this.#lastProcesses, ...hold.released];
  }

  #markStopped(isIdle = true): void {
    const run = this.#run;
    this.#run = undefined;
    this.#isIdle = isIdle;
    run?.exit.resolve(unknownExit);
  }

  /** Tracks the processes that hold a `LOCK` until they have ended. Never rejects. */
  async #watch(run: Run): Promise<void> {
    const { clock, logger, watchdog } = this.#deps;
    const never = new AbortController().signal;
    let isLogged = false;
    while (this.#run === run) {
      try {
        if (clock.monotonicMs() >= watchdog.untilMs ? this.#killAfterDeadline() : this.#check(run))
          return;
        isLogged = false;
      } catch (error) {
        if (!isLogged)
          logger.error(
            { err: error },
            `Can't check the master's processes, retrying: ${messageOf(error)}`,
          );
        isLogged = true;
      }
      await pause(clock, run.processes.length === 0 ? openCheckIntervalMs : checkIntervalMs, never);
    }
  }

  /**
   * The deadline that the watchdog last acknowledged has passed. The watchdog may be gone, so the
   * master is killed here too. True once no process is left.
   */
  #killAfterDeadline(): boolean {
    const { lockout, table, watchdog, logger } = this.#deps;
    this.#lockOut();
    const { killed, killError, lockoutError } = lockOutAndKill(this.#lastProcesses, lockout, table);
    if (killed.length === 0 && lockoutError === undefined) {
      watchdog.masterStopped();
      this.#markStopped();
      return true;
    }
    const cause = killError ?? lockoutError;
    logger.error(
      { ...(cause === undefined ? {} : { err: cause }), processes: killed.length },
      "The watchdog did not acknowledge a longer lease in time, killing the master",
    );
    return false;
  }

  /** True once the master has ended. */
  #check(run: Run): boolean {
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
    if (this.#lockOut()) this.#deps.watchdog.masterStopped();
    this.#markStopped();
    return true;
  }

  #findProcesses(): ProcessInfo[] {
    const { lockout, table } = this.#deps;
    return masterProcesses(this.#lastProcesses, lockout, table);
  }

  /**
   * Signals the first process of each container and those that hold a `LOCK`. Returns how many
   * processes the master has.
   */
  #signal(signal: NodeJS.Signals): number {
    const { table, lockout, logger } = this.#deps;
    const processes = this.#findProcesses();
    this.#lastProcesses = processes;
    const holders = new Set(lockout.suspects().holders.map(({ pid }) => pid));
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

function lockoutFailed(cause: unknown): MetaMasterError {
  return new MetaMasterError(
    "MasterWillNotDie",
    `The master has ended, but a restarted container could open the databases: ${messageOf(cause)}`,
    {
      cause,
      hint: "The volume rejects writes: free space on it or repair it. Until then this member claims and acknowledges nothing.",
    },
  );
}

function willNotDie(
  living: readonly ProcessInfo[],
  holders: readonly LockHolder[],
  withinMs: number,
  cause: unknown,
): MetaMasterError {
  const held = holders.map(({ path, pid }) => `process ${pid} holds ${path}`).join("; ");
  const running =
    living.length === 0
      ? "it is unknown which processes have a database open"
      : `processes ${living.map(({ pid }) => pid).join(", ")} still run`;
  const why = cause === undefined ? "" : ` (${messageOf(cause)})`;
  return new MetaMasterError(
    "MasterWillNotDie",
    `${withinMs} ms after SIGKILL ${held === "" ? running : held}${why}.`,
    {
      cause,
      hint: "Run the sidecar as the master's user, in a pod with shareProcessNamespace. A process in uninterruptible sleep ends only once its device responds.",
      details: { processes: living.map(({ pid }) => pid).join(" "), locks: held },
    },
  );
}
