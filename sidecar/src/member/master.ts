import type { Deadlines } from "./election/deadlines.ts";
import type { Health } from "./health.ts";

/**
 * Where the master keeps its databases.
 *
 * - `Inside`: since its last start, it was seen with an open database in the data directory.
 * - `Outside`: that has not happened, and it was last seen with an open database elsewhere.
 */
export type Placement =
  | { readonly place: "Inside" | "Unknown" }
  | { readonly place: "Outside"; readonly reason: string };

/** When a master must be paused, and when it is killed if that fails. Both times are monotonic. */
export type MasterDeadlines = Pick<Deadlines, "stopMs" | "deadMs">;

/**
 * The user's process, which writes to RocksDB: a child process outside Kubernetes, a container next
 * to ours in a pod, a model in the simulator.
 */
export interface Master {
  /**
   * Starts the master for this epoch. In a pod, it opens the gate that holds the master back.
   * Resolves once the master runs, which may be before it is healthy. Rejects with
   * `MasterStartFailed` or `WatchdogUnavailable`.
   *
   * The watchdog pauses the master after `leaseMs` unless `extend` is called first, even if the
   * sidecar is frozen. It kills the master if the sidecar dies.
   */
  start(epoch: number, leaseMs: number): Promise<void>;
  /**
   * Sets the deadlines of a starting or running master. The watchdog pauses it at `stopMs`, and
   * lets it continue when a later call moves that time into the future. The last call wins, even
   * with an earlier deadline. Called many times per second.
   */
  extend(deadlines: MasterDeadlines): void;
  /** Runs the configured health check once, like a `HealthProbe`. Never rejects. */
  healthy(signal: AbortSignal, ownMs?: () => number): Promise<Health>;
  /** Returns the master's CPU time and disk I/O so far. Unreadable counters are 0. Never throws. */
  usage(): MasterUsage;
  /**
   * Returns the activity of RocksDB's background threads. It reads a file for each thread of the
   * master, so call it rarely. Never throws.
   */
  rocksDbThreads?(): RocksDbThreads;
  /** Returns whether the master listens on a port or a Unix socket, or undefined if unknown. */
  isListening?(): boolean | undefined;
  /**
   * Finds out whether the master keeps its databases in the data directory. Never throws. In a pod,
   * the result is never `Outside`.
   */
  placement?(): Placement;
  /** The cached reason of the last `Outside` from `placement`, until the master is `Inside`. */
  readonly outsideReason?: string | undefined;
  /** Resolves when the master has exited for any reason, or at once if it is not running. */
  exited(): Promise<MasterExit>;
  /** It has been started and has not exited. It may be paused. */
  readonly running: boolean;
  /** Why a start would fail now, as far as this process knows. */
  readonly ineligibleReason: Error | undefined;
  /**
   * Sends SIGTERM, and then SIGKILL after `graceMs` or once `forceStop` aborts. Resolves when all
   * processes of the master have exited and no `LOCK` file is held. Rejects with `MasterWillNotDie`
   * if a process is left `killWithinMs` after the SIGKILL.
   */
  stop(how: StopOptions): Promise<MasterExit>;
  /**
   * Sends SIGKILL at once, and waits for the exit. Rejects with `MasterWillNotDie` after
   * `withinMs`.
   */
  kill(withinMs: number): Promise<void>;
}

/** Why no client can use a master, although it may pass its health check. */
export interface ServingFault {
  readonly reason: string;
  /** More checks of this run would not change the result. */
  readonly isFinal: boolean;
  /** The master of another member would have the same fault, so a failover doesn't help. */
  readonly wouldRecur: boolean;
}

/** The time limits for `Master.stop`. */
export interface StopOptions {
  readonly graceMs: number;
  readonly killWithinMs: number;
  readonly forceStop?: AbortSignal;
  /** If true, `stop` may resolve as soon as SIGKILL is sent, and a call of `kill` must follow. */
  readonly isDiskHanging?: boolean | undefined;
}

/** How the master exited. In a pod, both `code` and `signal` may be unknown. */
export interface MasterExit {
  readonly code: number | undefined;
  readonly signal: string | undefined;
  /** The last lines of its standard error, if this process can read them. */
  readonly output?: string | undefined;
}

/** The activity of RocksDB's flush and compaction threads, which never wake up without a job. */
export interface RocksDbThreads {
  /** The sum of their context switches. */
  readonly switches: number;
  /** One of them runs now, or waits for the disk. */
  readonly isActive: boolean;
}

/**
 * The resources that the master's processes have used. The counters drop only if a process exits.
 */
export interface MasterUsage {
  readonly cpuMs: number;
  /** Read from and written to storage. */
  readonly diskBytes: number;
  /** The part of `diskBytes` that was read. */
  readonly readBytes: number;
}
