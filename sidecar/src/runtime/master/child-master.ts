import { spawn, type ChildProcess } from "node:child_process";
import { accessSync, constants, existsSync } from "node:fs";
import { delimiter, join, resolve } from "node:path";
import { Writable } from "node:stream";
import type { Clock, Timer } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { Output } from "../../base/output.ts";
import { launchScript } from "./child-watchdog-script.ts";
import { ChildWatchdog } from "./child-watchdog.ts";
import type { Health, HealthProbe } from "../../member/health.ts";
import { anyListens } from "../proc/server-state.ts";
import { lockHolders, type LockHolder } from "../proc/lock-holders.ts";
import { heldElsewhere, lockedByAnyProcess } from "./lock-probe.ts";
import { MasterOutput } from "./master-output.ts";
import { databaseLocation } from "./database-location.ts";
import type {
  Master,
  MasterDeadlines,
  MasterExit,
  MasterUsage,
  RocksDbThreads,
  Placement,
  StopOptions,
} from "../../member/master.ts";
import { isMasterOf } from "./master-variables.ts";
import {
  familyOf,
  signalProcess,
  groupOf,
  livingMembers,
  rocksDbThreadsOf,
  usageOf,
} from "../proc/processes.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { pause } from "../../base/concurrency/scope.ts";

/** How to start the master as a child process, and where it keeps its databases. */
export interface ChildMasterConfig {
  readonly command: string;
  readonly args: readonly string[];
  readonly cwd: string;
  /** The environment variables that the master inherits. */
  readonly env: NodeJS.ProcessEnv;
  /**
   * Returns the sidecar's URL. The master gets `url`, `member` and `cluster` in METAMASTER_URL,
   * METAMASTER_MEMBER and METAMASTER_CLUSTER, and its epoch in METAMASTER_EPOCH.
   */
  readonly url: () => string;
  readonly member: string;
  readonly cluster: string;
  readonly dataDirectory: string;
  /** Lists the databases' directories. The master is not gone while a `LOCK` in one is held. */
  readonly lockDirectories: () => readonly string[];
  /** Receives the master's standard output and standard error. Default: those of the sidecar. */
  readonly output?: Output;
}

/** What a `ChildMaster` uses. */
export interface ChildMasterDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly probe: HealthProbe;
  /** Lets tests replace calls to the operating system. */
  readonly system?: Partial<ChildMasterSystem> | undefined;
}

/** The calls to the operating system with which `ChildMaster` finds and signals processes. */
export interface ChildMasterSystem {
  readonly signalGroup: (group: number, signal: NodeJS.Signals) => void;
  readonly livingMembers: (group: number) => readonly number[];
  readonly lockHolders: (directories: readonly string[]) => readonly LockHolder[];
  readonly lockedByAnyProcess: (paths: readonly string[]) => readonly string[];
}

const startMsMax = 5000;
const checkIntervalMs = 20;
/** How long the check of the command is cached. A standby asks for it many times per second. */
const commandCheckMs = 1000;
/**
 * How long a healthy master may have databases open only outside the data directory. It may open
 * such a database just before those inside.
 */
const outsideMsMax = 2000;

/** One run of the master, from its start until its process group is empty. */
interface Run {
  /** The ID of the process group, which is also the PID of its first process. */
  readonly group: number;
  readonly exit: Promise<MasterExit>;
  watchdog: ChildWatchdog;
  deadlines: MasterDeadlines;
  /** The next step of the check that the watchdog pauses the group at its deadline. */
  pauseCheck?: Timer | undefined;
  /** SIGTERM was sent, so the rest of the group may finish after the first process has exited. */
  stopping: boolean;
  /** `kill` was called: the command must not execute, even if no exit was reported yet. */
  killed: boolean;
  /** The master was seen with an open database in the data directory. */
  isInside?: boolean;
  /**
   * Since when the master passes its health check with databases only outside the data directory.
   */
  outsideSinceMs?: number | undefined;
}

/**
 * Runs the master as a child process (`metamaster run -- COMMAND`), with its own process group,
 * session and watchdog. The master is gone when no process of the group runs and no process holds a
 * `LOCK`. The watchdog can't reach a process that leaves the group (setsid). This class works only
 * on Linux, because it reads /proc.
 */
export class ChildMaster implements Master {
  readonly #config: ChildMasterConfig;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #probe: HealthProbe;
  readonly #system: ChildMasterSystem;
  /** The cached result of `commandError`. */
  #checked: { readonly atMs: number; readonly error: Error | undefined } | undefined;
  #run: Run | undefined;
  /** The last run after its first process has exited, until its whole group is gone. */
  #leftover: Run | undefined;
  /**
   * The message for a master that has databases only outside the data directory. It is kept after
   * the master exits, because the proxy may still hold replies of that master.
   */
  outsideReason: string | undefined;
  #lastExit: Promise<MasterExit> = Promise.resolve({ code: undefined, signal: undefined });

  /**
   * Prepares to run the master, but starts nothing. Throws `PlatformUnsupported` without /proc or
   * /bin/sh.
   */
  constructor(config: ChildMasterConfig, deps: ChildMasterDeps) {
    if (!existsSync("/proc/locks") || !existsSync("/proc/uptime")) {
      throw new MetaMasterError(
        "PlatformUnsupported",
        "MetaMaster can supervise a master only on Linux with /proc mounted.",
      );
    }
    if (!isExecutable("/bin/sh")) {
      throw new MetaMasterError(
        "PlatformUnsupported",
        "MetaMaster needs /bin/sh to start and supervise a master, but this system has no such shell.",
        {
          hint: "Install MetaMaster in your master's image, and choose a base image with a shell. MetaMaster's own image has none, because it is made for the operator and the sidecar on Kubernetes.",
        },
      );
    }
    this.#config = config;
    this.#clock = deps.clock;
    this.#logger = deps.logger;
    this.#probe = deps.probe;
    this.#system = { signalGroup, livingMembers, lockHolders, lockedByAnyProcess, ...deps.system };
  }

  /** Returns whether the master's first process has been spawned and has not exited yet. */
  get running(): boolean {
    return this.#run !== undefined;
  }

  /**
   * Returns an error if the master can't start because its command or working directory is missing.
   * The result is cached for a second. The watchdog needs no check, because it starts together with
   * the master.
   */
  get ineligibleReason(): Error | undefined {
    if (this.running) return undefined;
    const atMs = this.#clock.monotonicMs();
    if (this.#checked === undefined || atMs - this.#checked.atMs >= commandCheckMs) {
      this.#checked = { atMs, error: commandError(this.#config) };
    }
    return this.#checked.error;
  }

  /** Returns the PID of the master's first process, or undefined if it is not running. */
  get pid(): number | undefined {
    return this.#run?.group;
  }

  /**
   * Starts the master, and a watchdog that pauses it after `leaseMs` unless `extend` is called. The
   * master's command executes only once the watchdog is ready. Rejects with `MasterStillRunning`,
   * `MasterStartFailed` or `WatchdogUnavailable`.
   */
  async start(epoch: number, leaseMs: number): Promise<void> {
    if (this.#run !== undefined || this.#leftover !== undefined) {
      throw new MetaMasterError("MasterStillRunning", "The master has not exited yet.");
    }
    const missing = commandError(this.#config);
    if (missing !== undefined) throw missing;

    const deadlineMs = this.#clock.monotonicMs() + leaseMs;
    const output = new MasterOutput();
    const child = this.#launch(epoch, output);
    if (child.pid === undefined) throw await spawnError(child, this.#config.command);

    // There is no await between the spawn and setting `#run`, so `kill` always finds the process.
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
      deadlines: { stopMs: deadlineMs, deadMs: deadlineMs },
      stopping: false,
      killed: false,
    };
    this.#run = run;
    child.once("exit", (code, signal) => {
      this.#onExit(run);
      const how = { code: code ?? undefined, signal: signal ?? undefined };
      void output
        .lastErrorLines(this.#clock)
        .then((text) => exit.resolve({ ...how, output: text }));
    });

    try {
      await this.#awaitWatchdogStart(watchdog.ready);
    } catch (error) {
      await this.kill(startMsMax);
      throw error;
    }
    if (this.#run !== run || run.killed) {
      throw startFailed(this.#config.command, "it was stopped before it had started");
    }

    void this.#keepWatchdog(run, watchdog);
    letExecute(child);
  }

  /**
   * Moves the time at which the watchdog pauses the master, and schedules a check that it does.
   * Does nothing if the master's process group is gone.
   */
  extend(deadlines: MasterDeadlines): void {
    const run = this.#run ?? this.#leftover;
    if (run === undefined) return;
    const { stopMs } = deadlines;
    if (stopMs === run.deadlines.stopMs && run.pauseCheck !== undefined) return;
    run.deadlines = deadlines;
    run.watchdog.extend(stopMs);

    run.pauseCheck?.cancel();
    const leftMs = Math.max(0, stopMs - this.#clock.monotonicMs());
    run.pauseCheck =
      leftMs === Infinity ? undefined : this.#clock.after(leftMs, () => this.#checkPause(run));
  }

  /**
   * Kills a master whose deadline has passed if it can't be paused: because it has a database open
   * outside its process group, or because the watchdog doesn't react in time.
   */
  #checkPause(run: Run): void {
    run.watchdog.wake();
    const killIfRunning = (): void => {
      if (run.watchdog.hasPaused) return;
      this.#logger.error({}, "The watchdog has not paused the master in time, killing the master");
      this.#signal(run, "SIGKILL");
    };
    // Wait in two halves, because after a stall of this process a timer fires before an answer that
    // has already arrived is read.
    const halfMs = (run.deadlines.deadMs - run.deadlines.stopMs) / 2;
    run.pauseCheck = this.#clock.after(halfMs, () => {
      run.pauseCheck = this.#clock.after(halfMs, killIfRunning);
    });

    try {
      for (const { pid } of this.#system.lockHolders(this.#config.lockDirectories())) {
        if (groupOf(pid) !== run.group && isMasterOf(this.#config, pid)) this.#killOutside(pid);
      }
    } catch (error) {
      const message = "Can't look for processes of the master that the watchdog can't pause";
      this.#logger.error({ err: error }, `${message}: ${messageOf(error)}`);
    }
  }

  /**
   * Runs the health check once. Never rejects. A master that has databases open only outside the
   * data directory is unhealthy, and that failure becomes final once it has passed the check in
   * this state for two seconds.
   */
  async healthy(signal: AbortSignal, ownMs?: () => number): Promise<Health> {
    const run = this.#run;
    if (run === undefined) return { ok: false, reason: "it is not running" };

    let health: Health;
    try {
      health = await this.#probe(signal, ownMs);
    } catch (error) {
      health = { ok: false, reason: messageOf(error) };
    }

    const found = this.#updatePlacement();
    const nowMs = this.#clock.monotonicMs();
    const isServingOutside = health.ok && found.place === "Outside";
    run.outsideSinceMs = isServingOutside ? (run.outsideSinceMs ?? nowMs) : undefined;
    if (found.place !== "Outside") return health;
    const isFinal = nowMs - (run.outsideSinceMs ?? nowMs) >= outsideMsMax;
    return { ok: false, reason: found.reason, isFinal };
  }

  /** Returns the PIDs of the running master and of all processes that it has started. */
  pids(): number[] {
    return this.#run === undefined ? [] : familyOf(this.#run.group);
  }

  /** Returns the CPU time and disk I/O of the master's processes, or zeros if it is not running. */
  usage(): MasterUsage {
    return usageOf(() => (this.#run === undefined ? [] : this.#pollGroup(this.#run)));
  }

  /** Returns the activity of RocksDB's background threads in the master's processes. */
  rocksDbThreads(): RocksDbThreads {
    return rocksDbThreadsOf(() => (this.#run === undefined ? [] : this.#pollGroup(this.#run)));
  }

  /** Returns whether the master listens on a port or a Unix socket, or undefined if unknown. */
  isListening(): boolean | undefined {
    return anyListens(this.#run === undefined ? [] : this.#pollGroup(this.#run));
  }

  /**
   * Checks whether the master keeps its databases in the data directory, and updates
   * `outsideReason`. After one `Outside`, the result stays `Outside` until a master is seen with a
   * database inside.
   */
  placement(): Placement {
    const found = this.#updatePlacement();
    const reason = this.outsideReason;
    return reason === undefined ? found : { place: "Outside", reason };
  }

  /**
   * Looks up in /proc where the running master has databases open, and sets or clears
   * `outsideReason`. The result `Inside` is cached until the master exits.
   */
  #updatePlacement(): Placement {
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

  /** Resolves with the exit of the running master, or with the last exit if none is running. */
  exited(): Promise<MasterExit> {
    return this.#run?.exit ?? this.#lastExit;
  }

  /**
   * Sends SIGTERM to the master's process group, and waits until it is gone, `graceMs` has passed
   * or `forceStop` aborts. Then calls `kill` for what is left, and returns how the master exited.
   */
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

  /**
   * Sends SIGKILL to the master's process group, and waits until the group is gone and no process
   * on this machine holds a `LOCK`. Also kills processes of the master that hold a `LOCK` outside
   * the group. Rejects with `MasterWillNotDie` after `withinMs`.
   */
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

  /** Kills a process of the master that is outside its process group, and logs a warning. */
  #killOutside(pid: number): void {
    this.#logger.warn(
      { pid },
      `Killing process ${pid} of the master, which has outlived its sidecar or left its process group. Start the master in the foreground, without setsid or a daemon option.`,
    );
    signalProcess(pid, "SIGKILL");
  }

  /** Returns the paths of the databases' `LOCK` files. */
  #lockFiles(): string[] {
    return this.#config.lockDirectories().map((directory) => join(directory, "LOCK"));
  }

  /**
   * Spawns the launcher in a new process group, and starts to forward its output. The launcher is a
   * shell that waits for `letExecute`, and then becomes the master's command.
   */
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
    output.startForwarding(child, this.#config.output);
    return child;
  }

  /** Waits for `work`, the start of a watchdog, and rejects if it takes more than five seconds. */
  async #awaitWatchdogStart(work: Promise<void>): Promise<void> {
    const never = new AbortController().signal;
    await withDeadline(
      { clock: this.#clock, ms: startMsMax, signal: never, what: "starting the watchdog" },
      () => work,
    );
  }

  /**
   * Records that the master's first process has exited. Kills the rest of its process group, unless
   * a graceful stop is under way, and watches the group until it is gone.
   */
  #onExit(run: Run): void {
    if (this.#run !== run) return;
    this.#run = undefined;
    this.#leftover = run;
    this.#lastExit = run.exit;
    // Leftover processes would keep writing next to the restarted master.
    if (!run.stopping) this.#signal(run, "SIGKILL");
    void this.#watchLeftover(run);
  }

  /**
   * Polls until the run's process group is empty. That must be noticed soon, because the kernel may
   * then give the group's ID to another group.
   */
  async #watchLeftover(run: Run): Promise<void> {
    const never = new AbortController().signal;
    while (this.#pollGroup(run).length > 0) await pause(this.#clock, checkIntervalMs, never);
  }

  /**
   * Returns the PIDs of the running processes in the run's group. When it finds the group of an
   * exited master empty, or its ID reused, it forgets the run and lets the watchdog exit. So that
   * ID never gets another signal.
   */
  #pollGroup(run: Run): readonly number[] {
    // Until Node has reaped the first process, no other one can get its ID.
    if (this.#run === run) return this.#system.livingMembers(run.group);
    if (this.#leftover !== run) return [];

    const members = this.#system.livingMembers(run.group);
    const isReused = groupOf(run.group) !== undefined;
    if (members.length > 0 && !isReused) return members;

    this.#leftover = undefined;
    run.pauseCheck?.cancel();
    run.watchdog.dismiss();
    return [];
  }

  /** Sends a signal to the run's process group unless it is empty, and returns the group's PIDs. */
  #signal(run: Run, signal: NodeJS.Signals): readonly number[] {
    const living = this.#pollGroup(run);
    if (living.length > 0) this.#system.signalGroup(run.group, signal);
    return living;
  }

  /**
   * Restarts the watchdog whenever it exits while the master runs. Kills the master if the restart
   * fails.
   */
  async #keepWatchdog(run: Run, watchdog: ChildWatchdog): Promise<void> {
    await watchdog.ended;
    if (this.#run !== run || run.watchdog !== watchdog) return;

    this.#logger.warn({ group: run.group }, "The master's watchdog has exited, restarting it");
    try {
      const next = new ChildWatchdog(this.#clock, run.group, run.deadlines.stopMs);
      run.watchdog = next;
      await this.#awaitWatchdogStart(next.ready);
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
   * Waits until the master's processes have exited, `ms` has passed, or `signal` aborts. This
   * includes a master that holds a `LOCK` outside its process group, because its parent may pass
   * the SIGTERM on to it.
   */
  async #waitUntilGone(run: Run, ms: number, signal: AbortSignal): Promise<void> {
    const untilMs = this.#clock.monotonicMs() + ms;
    const isOutside = (): boolean =>
      this.#system
        .lockHolders(this.#config.lockDirectories())
        .some(({ pid }) => isMasterOf(this.#config, pid));
    while (this.#run === run || this.#pollGroup(run).length > 0 || isOutside()) {
      if (this.#clock.monotonicMs() >= untilMs) return;
      if (!(await pause(this.#clock, checkIntervalMs, signal))) return;
    }
  }
}

/** Tells the waiting launcher (`launchScript`) to execute the master's command. */
function letExecute(child: ChildProcess): void {
  const pipe = child.stdio[3];
  if (!(pipe instanceof Writable)) throw new Error("the launcher has no pipe");
  // An error means that the launcher has exited already, which its exit event reports.
  pipe.on("error", () => undefined);
  pipe.end("go\n");
}

/** Waits for the error event of a failed spawn, and returns it as `MasterStartFailed`. */
function spawnError(child: ChildProcess, command: string): Promise<MetaMasterError> {
  return new Promise((resolveWith) => {
    child.once("error", (error) => resolveWith(startFailed(command, error.message)));
  });
}

/**
 * Returns `MasterStartFailed` if the master's command is not an executable, or its working
 * directory is missing. The launcher's `exec` would report a missing command only on the master's
 * standard error.
 */
function commandError({ command, cwd, env }: ChildMasterConfig): Error | undefined {
  const places = command.includes("/")
    ? [resolve(cwd, command)]
    : (env["PATH"] ?? "").split(delimiter).map((directory) => resolve(cwd, directory, command));
  if (!places.some(isExecutable)) {
    return startFailed(command, "the command does not exist or is not executable");
  }
  return existsSync(cwd) ? undefined : startFailed(command, `the directory ${cwd} does not exist`);
}

/** Returns whether this user has execute permission for `path`, which may also be a directory. */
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

/** Builds the error for a master that is not gone `withinMs` after SIGKILL. */
function willNotDie(living: readonly number[], withinMs: number): MetaMasterError {
  const what =
    living.length > 0
      ? `processes ${living.join(", ")} still run`
      : "the system has not reported the exit";
  return new MetaMasterError("MasterWillNotDie", `${withinMs} ms after SIGKILL ${what}.`, {
    details: { processes: living.join(" ") },
  });
}

/**
 * Builds the error for processes outside the master's group that still hold a `LOCK`. They may be
 * other programs, because `kill` signals only those that `isMasterOf` recognizes.
 */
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
