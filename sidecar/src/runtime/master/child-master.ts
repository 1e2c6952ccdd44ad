import { spawn, type ChildProcess } from "node:child_process";
import { accessSync, constants, existsSync } from "node:fs";
import { delimiter, join, resolve } from "node:path";
import { Writable } from "node:stream";
import type { Clock } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { Output } from "../../base/output.ts";
import { launchScript } from "./child-watchdog-script.ts";
import { ChildWatchdog } from "./child-watchdog.ts";
import type { Health, HealthProbe } from "../../member/health.ts";
import { anyHasClient, anyListens } from "../proc/server-state.ts";
import { lockHolders, type LockHolder } from "../proc/lock-holders.ts";
import { heldElsewhere, lockedByAnyProcess } from "./lock-probe.ts";
import { MasterOutput } from "./master-output.ts";
import { databaseLocation } from "./database-location.ts";
import type {
  Master,
  MasterExit,
  MasterUsage,
  RocksDbThreads,
  Placement,
  StopOptions,
} from "../../member/master.ts";
import { isMasterOf } from "./master-variables.ts";
import {
  signalProcess,
  groupOf,
  livingMembers,
  rocksDbThreadsOf,
  usageOf,
} from "../proc/processes.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { pause } from "../../base/concurrency/scope.ts";

export interface ChildMasterConfig {
  readonly command: string;
  readonly args: readonly string[];
  readonly cwd: string;
  /** The master inherits these. */
  readonly env: NodeJS.ProcessEnv;
  /**
   * The master reads these three from METAMASTER_URL, METAMASTER_MEMBER and METAMASTER_CLUSTER, and
   * its epoch from METAMASTER_EPOCH.
   */
  readonly url: () => string;
  readonly member: string;
  readonly cluster: string;
  readonly dataDirectory: string;
  /** The databases' directories. While a process holds a `LOCK` there the master has not ended. */
  readonly lockDirectories: () => readonly string[];
  /** Takes the master's standard output and standard error. Default: ours. */
  readonly output?: Output;
}

export interface ChildMasterDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly probe: HealthProbe;
  /** For tests. */
  readonly system?: Partial<ChildMasterSystem> | undefined;
}

export interface ChildMasterSystem {
  readonly signalGroup: (group: number, signal: NodeJS.Signals) => void;
  readonly livingMembers: (group: number) => readonly number[];
  readonly lockHolders: (directories: readonly string[]) => readonly LockHolder[];
  readonly lockedByAnyProcess: (paths: readonly string[]) => readonly string[];
}

const startMsMax = 5000;
const checkIntervalMs = 20;
/** A standby asks many times a second whether it could start its master. */
const commandCheckMs = 1000;
/** The watchdog counts hundredths of a second, so it may kill this much too early. */
const uptimeSlackMs = 20;
/** A master may open a database elsewhere just before those in the data directory. */
const outsideMsMax = 2000;

interface Run {
  readonly group: number;
  readonly exit: Promise<MasterExit>;
  watchdog: ChildWatchdog;
  deadlineMs: number;
  /** SIGTERM was sent: the rest of the group may finish after the first process has ended. */
  stopping: boolean;
  /** `kill` was called: the command must not execute, even if no exit was reported yet. */
  killed: boolean;
  isInside?: boolean;
  /** Since when it passes its health check while it is `Outside`. */
  outsideSinceMs?: number | undefined;
}

/**
 * Runs the master as a child process (`metamaster run -- COMMAND`), with its own process group,
 * session and watchdog. It has ended when no process of the group runs and no process holds a
 * `LOCK`. The watchdog can't kill a process that leaves the group (setsid). Linux only: reads
 * /proc.
 */
export class ChildMaster implements Master {
  readonly #config: ChildMasterConfig;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #probe: HealthProbe;
  readonly #system: ChildMasterSystem;
  #checked: { readonly atMs: number; readonly error: Error | undefined } | undefined;
  #run: Run | undefined;
  /** The last run after its first process has ended, until its whole group is gone. */
  #leftover: Run | undefined;
  /** Outlasts the run, because its replies may still be held. */
  outsideReason: string | undefined;
  #lastExit: Promise<MasterExit> = Promise.resolve({ code: undefined, signal: undefined });

  constructor(config: ChildMasterConfig, deps: ChildMasterDeps) {
    if (!existsSync("/proc/locks") || !existsSync("/proc/uptime")) {
      throw new MetaMasterError(
        "PlatformUnsupported",
        "MetaMaster can supervise a master only on Linux with /proc mounted.",
      );
    }
    this.#config = config;
    this.#clock = deps.clock;
    this.#logger = deps.logger;
    this.#probe = deps.probe;
    this.#system = { signalGroup, livingMembers, lockHolders, lockedByAnyProcess, ...deps.system };
  }

  get running(): boolean {
    return this.#run !== undefined;
  }

  /** The watchdog starts together with the master, so only the command can be missing. */
  get ineligibleReason(): Error | undefined {
    if (this.running) return undefined;
    const atMs = this.#clock.monotonicMs();
    if (this.#checked === undefined || atMs - this.#checked.atMs >= commandCheckMs)
      this.#checked = { atMs, error: commandError(this.#config) };
    return this.#checked.error;
  }

  get pid(): number | undefined {
    return this.#run?.group;
  }

  async start(epoch: number, leaseMs: number): Promise<void> {
    if (this.#run !== undefined || this.#leftover !== undefined) {
      throw new MetaMasterError("MasterStillRunning", "The master has not ended yet.");
    }
    const missing = commandError(this.#config);
    if (missing !== undefined) throw missing;
    const deadlineMs = this.#clock.monotonicMs() + leaseMs;
    const output = new MasterOutput();
    const child = this.#launch(epoch, output);
    if (child.pid === undefined) throw await spawnError(child, this.#config.command);
    // No await between the spawn and this assignment, so `kill` always finds the process.
    const exit = Promise.withResolvers<MasterExit>();
    let watchdog: ChildWatchdog;
    try {
      watchdog = new ChildWatchdog(this.#clock, child.pid, deadlineMs);
    } catch (error) {
      child.kill("SIGKILL");
      throw error;
    }
    const run: Run = {
      group: child.pid,
      exit: exit.promise,
      watchdog,
      deadlineMs,
      stopping: false,
      killed: false,
    };
    this.#run = run;
    child.once("exit", (code, signal) => {
      this.#onExit(run);
      const how = { code: code ?? undefined, signal: signal ?? undefined };
      void output.atExit(this.#clock).then((text) => exit.resolve({ ...how, output: text }));
    });
    try {
      await this.#withinStart(watchdog.ready);
    } catch (error) {
      await this.kill(startMsMax);
      throw error;
    }
    if (this.#run !== run || run.killed)
      throw startFailed(this.#config.command, "it was stopped before it had started");
    void this.#keepWatchdog(run, watchdog);
    letExecute(child);
  }

  extend(fromMs: number, leaseMs: number): void {
    const run = this.#run ?? this.#leftover;
    if (run === undefined) return;
    run.deadlineMs = fromMs + leaseMs;
    run.watchdog.extend(run.deadlineMs);
  }

  async healthy(signal: AbortSignal, ownMs?: () => number): Promise<Health> {
    const run = this.#run;
    if (run === undefined) return { ok: false, reason: "it is not running" };
    let health: Health;
    try {
      health = await this.#probe(signal, ownMs);
    } catch (error) {
      health = { ok: false, reason: messageOf(error) };
    }
    const found = this.#currentPlacement();
    const nowMs = this.#clock.monotonicMs();
    const isServingOutside = health.ok && found.place === "Outside";
    run.outsideSinceMs = isServingOutside ? (run.outsideSinceMs ?? nowMs) : undefined;
    if (found.place !== "Outside") return health;
    const isFinal = nowMs - (run.outsideSinceMs ?? nowMs) >= outsideMsMax;
    return { ok: false, reason: found.reason, isFinal };
  }

  usage(): MasterUsage {
    return usageOf(() => (this.#run === undefined ? [] : this.#living(this.#run)));
  }

  rocksDbThreads(): RocksDbThreads {
    return rocksDbThreadsOf(() => (this.#run === undefined ? [] : this.#living(this.#run)));
  }

  hasClient(): boolean | undefined {
    return anyHasClient(this.#run === undefined ? [] : this.#living(this.#run));
  }

  isListening(): boolean | undefined {
    return anyListens(this.#run === undefined ? [] : this.#living(this.#run));
  }

  placement(): Placement {
    const found = this.#currentPlacement();
    const reason = this.outsideReason;
    return reason === undefined ? found : { place: "Outside", reason };
  }

  #currentPlacement(): Placement {
    const run = this.#run;
    if (run === undefined) return { place: "Unknown" };
    if (run.isInside === true) return { place: "Inside" };
    // A member of another cluster on this machine may have the same names, but not the same URL.
    const isMasters = (pid: number): boolean =>
      groupOf(pid) === run.group || isMasterOf(this.#config, pid, this.#config.url());
    try {
      const found = databaseLocation(this.#config, isMasters);
      run.isInside = found.place === "Inside";
      if (found.place === "Outside") this.outsideReason = found.reason;
      if (run.isInside) this.outsideReason = undefined;
      return found;
    } catch {
      // The shipper reports a disk that can't be read.
      return { place: "Unknown" };
    }
  }

  exited(): Promise<MasterExit> {
    return this.#run?.exit ?? this.#lastExit;
  }

  async stop(how: StopOptions): Promise<MasterExit> {
    const run = this.#run;
    if (run !== undefined) {
      run.stopping = true;
      this.#signal(run, "SIGTERM");
      await this.#waitUntilGone(run, how.graceMs, how.forceStop ?? new AbortController().signal);
    }
    await this.kill(how.killWithinMs);
    return await this.#lastExit;
  }

  async kill(withinMs: number): Promise<void> {
    const run = this.#run ?? this.#leftover;
    if (run !== undefined) run.killed = true;
    const untilMs = this.#clock.monotonicMs() + withinMs;
    const never = new AbortController().signal;
    const outside = new Set<number>();
    for (;;) {
      const living = run === undefined ? [] : this.#signal(run, "SIGKILL");
      // Node has reaped the first process once it reports the exit: then there is no zombie, and the
      // kernel may reuse the PID.
      const reaped = run === undefined || run !== this.#run;
      const holders =
        living.length === 0 && reaped
          ? this.#system.lockHolders(this.#config.lockDirectories())
          : [];
      for (const { pid } of holders) {
        if (outside.has(pid) || !isMasterOf(this.#config, pid)) continue;
        outside.add(pid);
        this.#killOutside(pid);
      }
      const isRunning = living.length > 0 || !reaped || holders.length > 0;
      const elsewhere = isRunning ? [] : this.#system.lockedByAnyProcess(this.#lockFiles());
      if (!isRunning && elsewhere.length === 0) return;
      if (this.#clock.monotonicMs() >= untilMs) {
        if (elsewhere.length > 0) throw heldElsewhere(elsewhere);
        throw holders.length > 0 ? heldOutside(holders) : willNotDie(living, withinMs);
      }
      await pause(this.#clock, checkIntervalMs, never);
    }
  }

  /** Kills a process of the master that the process group doesn't have. */
  #killOutside(pid: number): void {
    this.#logger.warn(
      { pid },
      `Killing process ${pid} of the master, which has outlived its sidecar or left its process group. Start the master in the foreground, without setsid or a daemon option.`,
    );
    signalProcess(pid, "SIGKILL");
  }

  #lockFiles(): string[] {
    return this.#config.lockDirectories().map((directory) => join(directory, "LOCK"));
  }

  #launch(epoch: number, output: MasterOutput): ChildProcess {
    const { command, args, cwd, env, url, member, cluster } = this.#config;
    const child = spawn("/bin/sh", ["-c", launchScript, "metamaster-launch", command, ...args], {
      cwd,
      detached: true,
      stdio: ["ignore", ...output.stdio, "pipe"],
      env: {
        ...env,
        METAMASTER_URL: url(),
        METAMASTER_MEMBER: member,
        METAMASTER_CLUSTER: cluster,
        METAMASTER_EPOCH: `${epoch}`,
      },
    });
    output.read(child, this.#config.output);
    return child;
  }

  async #withinStart(work: Promise<void>): Promise<void> {
    const never = new AbortController().signal;
    await withDeadline(
      { clock: this.#clock, ms: startMsMax, signal: never, what: "starting the watchdog" },
      () => work,
    );
  }

  #onExit(run: Run): void {
    if (this.#run !== run) return;
    this.#run = undefined;
    this.#leftover = run;
    this.#lastExit = run.exit;
    // Leftover processes would keep writing next to the restarted master.
    if (!run.stopping) this.#signal(run, "SIGKILL");
    void this.#watchLeftover(run);
  }

  /** Notices the end of the group soon, because the kernel may then give its ID to another one. */
  async #watchLeftover(run: Run): Promise<void> {
    const never = new AbortController().signal;
    while (this.#living(run).length > 0) await pause(this.#clock, checkIntervalMs, never);
  }

  /** The processes of the run's group. Once there is none, the group's ID is never used again. */
  #living(run: Run): readonly number[] {
    // Until Node has reaped the first process, no other one can get its ID.
    if (this.#run === run) return this.#system.livingMembers(run.group);
    if (this.#leftover !== run) return [];
    const members = this.#system.livingMembers(run.group);
    const isReused = groupOf(run.group) !== undefined;
    if (members.length > 0 && !isReused) return members;
    this.#leftover = undefined;
    run.watchdog.groupEnded();
    return [];
  }

  /** Returns the processes that got the signal. */
  #signal(run: Run, signal: NodeJS.Signals): readonly number[] {
    const living = this.#living(run);
    if (living.length > 0) this.#system.signalGroup(run.group, signal);
    return living;
  }

  /** Restarts a watchdog that has ended; if that fails the master is killed. */
  async #keepWatchdog(run: Run, watchdog: ChildWatchdog): Promise<void> {
    await watchdog.ended;
    if (this.#run !== run || run.watchdog !== watchdog) return;
    // It has killed the master, whose exit is not reported yet.
    if (this.#clock.monotonicMs() + uptimeSlackMs >= run.deadlineMs)
      return void this.#signal(run, "SIGKILL");
    this.#logger.warn({ group: run.group }, "The master's watchdog has ended, restarting it");
    try {
      const next = new ChildWatchdog(this.#clock, run.group, run.deadlineMs);
      run.watchdog = next;
      await this.#withinStart(next.ready);
      void this.#keepWatchdog(run, next);
    } catch (error) {
      this.#logger.error(
        { err: error },
        `Can't restart the watchdog, killing the master: ${messageOf(error)}`,
      );
      this.#signal(run, "SIGKILL");
    }
  }

  /**
   * Also returns after `ms`, or when `signal` aborts. A master that has left its process group may
   * get SIGTERM from the process that started it.
   */
  async #waitUntilGone(run: Run, ms: number, signal: AbortSignal): Promise<void> {
    const untilMs = this.#clock.monotonicMs() + ms;
    const isOutside = (): boolean =>
      this.#system
        .lockHolders(this.#config.lockDirectories())
        .some(({ pid }) => isMasterOf(this.#config, pid));
    while (this.#run === run || this.#living(run).length > 0 || isOutside()) {
      if (this.#clock.monotonicMs() >= untilMs) return;
      if (!(await pause(this.#clock, checkIntervalMs, signal))) return;
    }
  }
}

function letExecute(child: ChildProcess): void {
  const pipe = child.stdio[3];
  if (!(pipe instanceof Writable)) throw new Error("the launcher has no pipe");
  // The launcher has ended already; its exit reports that.
  pipe.on("error", () => undefined);
  pipe.end("go\n");
}

function spawnError(child: ChildProcess, command: string): Promise<MetaMasterError> {
  return new Promise((resolveWith) => {
    child.once("error", (error) => resolveWith(startFailed(command, error.message)));
  });
}

/** The launcher's `exec` would report it only on the master's stderr. */
function commandError({ command, cwd, env }: ChildMasterConfig): Error | undefined {
  const places = command.includes("/")
    ? [resolve(cwd, command)]
    : (env["PATH"] ?? "").split(delimiter).map((directory) => resolve(cwd, directory, command));
  if (!places.some(isExecutable))
    return startFailed(command, "the command does not exist or is not executable");
  return existsSync(cwd) ? undefined : startFailed(command, `the directory ${cwd} does not exist`);
}

function isExecutable(path: string): boolean {
  try {
    accessSync(path, constants.X_OK);
    return true;
  } catch {
    return false;
  }
}

const signalGroup = (group: number, signal: NodeJS.Signals): void => signalProcess(-group, signal);

function startFailed(command: string, message: string): MetaMasterError {
  return new MetaMasterError("MasterStartFailed", `Can't start ${command}: ${message}.`, {
    details: { command },
  });
}

function willNotDie(living: readonly number[], withinMs: number): MetaMasterError {
  const what =
    living.length > 0
      ? `processes ${living.join(", ")} still run`
      : "the system has not reported the exit";
  return new MetaMasterError("MasterWillNotDie", `${withinMs} ms after SIGKILL ${what}.`, {
    details: { processes: living.join(" ") },
  });
}

/** These processes may be other programs. Only those that `isMasterOf` recognizes were killed. */
function heldOutside(holders: readonly LockHolder[]): MetaMasterError {
  const locks = holders.map(({ path, pid }) => `process ${pid} holds ${path}`).join("; ");
  return new MetaMasterError(
    "MasterWillNotDie",
    `A process that is not in the master's process group uses a database: ${locks}.`,
    {
      hint: "Stop that process. If it is the master, start it in the foreground, without setsid or a daemon option.",
      details: { locks },
    },
  );
}
