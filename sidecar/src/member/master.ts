import type { Health } from "./health.ts";

/**
 * Where the master keeps its databases. `Inside`: this run was seen with one open in the data
 * directory. `Outside`: it was not, and the master was last seen with one open elsewhere.
 */
export type Placement =
  | { readonly place: "Inside" | "Unknown" }
  | { readonly place: "Outside"; readonly reason: string };

/**
 * The user's process, which writes to RocksDB: a child process outside Kubernetes, a container next
 * to ours in a pod, a model in the simulator.
 */
export interface Master {
  /**
   * Starts the master (in a pod: opens the gate) for this epoch. Resolves once it runs, not once it
   * is healthy; rejects with `MasterStartFailed` or `WatchdogUnavailable` if it can't run. The
   * watchdog kills it after `leaseMs` unless `extend` comes first, even if this process is frozen
   * or dead; with Infinity only if this process is dead.
   */
  start(epoch: number, leaseMs: number): Promise<void>;
  /**
   * The watchdog lets a starting or running master live until `fromMs` (monotonic) plus `leaseMs`.
   * The last call counts, also if its deadline is earlier. Called many times a second.
   */
  extend(fromMs: number, leaseMs: number): void;
  /** Runs the configured health check once, like a `HealthProbe`. Never rejects. */
  healthy(signal: AbortSignal, ownMs?: () => number): Promise<Health>;
  /** What its processes have used so far. Counters that can't be read are 0. Never throws. */
  usage(): MasterUsage;
  /** It reads a file for each thread of the master, so ask rarely. Never throws. */
  rocksDbThreads?(): RocksDbThreads;
  /** Whether it listens for clients on a port or a Unix socket. Undefined: that can't be seen. */
  isListening?(): boolean | undefined;
  /** Whether it has accepted a connection that is still open. Undefined: that can't be seen. */
  hasClient?(): boolean | undefined;
  /** Absent in a pod, where a master is not healthy before it is `Inside`. Never throws. */
  placement?(): Placement;
  /** The reason of the last `Outside`, until the master is `Inside`. It reads nothing. */
  readonly outsideReason?: string | undefined;
  /** Resolves when the master has ended for any reason; at once if it is not running. */
  exited(): Promise<MasterExit>;
  readonly running: boolean;
  /** Why a start would fail now, as far as this process knows. */
  readonly ineligibleReason: Error | undefined;
  /**
   * Sends SIGTERM, and SIGKILL after `graceMs` or once `forceStop` aborts. Resolves when all its
   * processes have ended and none holds a `LOCK`. Rejects with `MasterWillNotDie` if one is left
   * `killWithinMs` after the SIGKILL.
   */
  stop(how: StopOptions): Promise<MasterExit>;
  /** Sends SIGKILL at once; then like `stop`. */
  kill(withinMs: number): Promise<void>;
}

export interface StopOptions {
  readonly graceMs: number;
  readonly killWithinMs: number;
  readonly forceStop?: AbortSignal;
  /** Then the stop may resolve once SIGKILL is sent, and a `kill` must follow. */
  readonly isDiskHanging?: boolean | undefined;
}

export interface MasterExit {
  readonly code: number | undefined;
  readonly signal: string | undefined;
  /** The last lines of its standard error, if this process can read them. */
  readonly output?: string | undefined;
}

/** The threads that flush and compact. Without a job they sleep, and never wake up. */
export interface RocksDbThreads {
  /** The sum of their context switches. */
  readonly switches: number;
  /** One of them runs now, or waits for the disk. */
  readonly isActive: boolean;
}

/** Counters that only grow, except when a process ends. */
export interface MasterUsage {
  readonly cpuMs: number;
  /** Read from and written to storage. */
  readonly diskBytes: number;
  /** The part of `diskBytes` that was read. */
  readonly readBytes: number;
}
