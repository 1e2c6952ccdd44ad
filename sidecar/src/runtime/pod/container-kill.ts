import { containerProcesses } from "./container-processes.ts";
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
