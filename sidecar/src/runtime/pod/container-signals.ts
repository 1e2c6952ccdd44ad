import { containerProcesses, stillRunning } from "./container-processes.ts";
import type { DatabaseLockout } from "./database-lockout.ts";
import type { ProcessInfo, ProcessTable } from "./process-table.ts";

/**
 * Finds the processes of the master: those of `known` that still run, those that hold a `LOCK`, and
 * those that have one open for writing and may lock it next. The result includes their descendants
 * and the rest of their containers (see `containerProcesses`).
 */
export function masterProcesses(
  known: readonly ProcessInfo[],
  lockout: DatabaseLockout,
  table: ProcessTable,
): ProcessInfo[] {
  const findLockers = (): number[] => {
    const { holders, files } = lockout.lockHoldersAndFiles();
    const certain = holders.filter(({ isPidCertain }) => isPidCertain);
    return [...certain.map(({ pid }) => pid), ...table.openers(files)];
  };
  return containerProcesses(known, findLockers, table);
}

/** Sends SIGKILL to each process, even after an error. Returns the last error, or undefined. */
export function killAll(processes: readonly ProcessInfo[], table: ProcessTable): unknown {
  let lastError: unknown;
  for (const each of processes) {
    try {
      table.signal(each, "SIGKILL");
    } catch (error) {
      lastError = error;
    }
  }
  return lastError;
}

interface KillResult {
  readonly killed: readonly ProcessInfo[];
  /** The error of the last SIGKILL that failed, or undefined. */
  readonly killError: unknown;
  /**
   * The error of the lockout, or undefined if it succeeded. Without the lockout, a restarted
   * container can open the databases again.
   */
  readonly lockoutError: unknown;
}

/**
 * Keeps all processes from opening the databases, and then sends SIGKILL to the master's processes,
 * without waiting for their exit. Returns the errors of both steps, so the master is killed even if
 * the lockout fails, for example on a disk that rejects writes.
 */
export function lockOutAndKill(
  known: readonly ProcessInfo[],
  lockout: DatabaseLockout,
  table: ProcessTable,
): KillResult {
  const lockoutError = errorOf(() => lockout.engage());
  const killed = masterProcesses(known, lockout, table);
  return { killed, killError: killAll(killed, table), lockoutError };
}

/** Runs `work`, and returns what it throws, or undefined if it succeeds. */
export function errorOf(work: () => void): unknown {
  try {
    work();
    return undefined;
  } catch (error) {
    return error ?? new Error("unknown");
  }
}

/** How often a master that is already paused is searched for new processes, which is expensive. */
const searchIntervalMs = 1000;

/**
 * Pauses and continues the master's processes, for the watchdog. No other process may send these
 * signals: a sidecar's late SIGCONT could wake a master that has been replaced.
 *
 * A paused master keeps its `LOCK` files, which keep all other processes out of its databases. So
 * the lockout is needed only once that master has exited.
 */
export class ContainerPause {
  readonly #lockout: DatabaseLockout;
  readonly #table: ProcessTable;
  /** The processes that have got SIGSTOP. Undefined while an earlier watchdog may have sent it. */
  #paused: readonly ProcessInfo[] | undefined;
  #searchDueMs = -Infinity;

  constructor(lockout: DatabaseLockout, table: ProcessTable) {
    this.#lockout = lockout;
    this.#table = table;
  }

  /** Returns the processes that this watchdog has paused. */
  get processes(): readonly ProcessInfo[] {
    return this.#paused ?? [];
  }

  /**
   * Sends SIGSTOP to the master's processes. Call it again and again, because anybody may send
   * SIGCONT, and a starting master is found only when it opens a database. Throws if that fails.
   */
  pause(): void {
    const known = this.processes;
    const living = known.length === 0 ? [] : stillRunning(known, this.#table.all());
    this.#signal(living, "SIGSTOP");
    // The kubelet restarts a container whose processes have exited.
    if (known.length > 0 && living.length === 0) this.#lockout.engage();
    if (living.length > 0 && performance.now() < this.#searchDueMs) return;

    const found = masterProcesses(living, this.#lockout, this.#table);
    this.#paused = found;
    this.#signal(found, "SIGSTOP");
    // A process that was still running may have started another one.
    const hasNew = found.length > living.length;
    this.#searchDueMs = hasNew ? -Infinity : performance.now() + searchIntervalMs;
  }

  /** Sends SIGCONT to the processes that may be paused. Throws if that fails. */
  continue(): void {
    this.#signal(this.#paused ?? masterProcesses([], this.#lockout, this.#table), "SIGCONT");
    this.forget();
  }

  /** Records that no process is paused, because the master has exited. */
  forget(): void {
    this.#paused = [];
  }

  #signal(processes: readonly ProcessInfo[], signal: NodeJS.Signals): void {
    for (const each of processes) this.#table.signal(each, signal);
  }
}
