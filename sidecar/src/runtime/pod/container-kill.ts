import { containerProcesses } from "./container-processes.ts";
import type { DatabaseLockout } from "./database-lockout.ts";
import type { ProcessInfo, ProcessTable } from "./process-table.ts";

/**
 * The processes of the master: those of `known` that still run, those that hold a `LOCK`, and those
 * that have one open and may lock it next. `containerProcesses` adds their relatives.
 */
export function masterProcesses(
  known: readonly ProcessInfo[],
  lockout: DatabaseLockout,
  table: ProcessTable,
): ProcessInfo[] {
  const findLockers = (): number[] => {
    const { holders, files } = lockout.suspects();
    const certain = holders.filter(({ isPidCertain }) => isPidCertain);
    return [...certain.map(({ pid }) => pid), ...table.openers(files)];
  };
  return containerProcesses(known, findLockers, table);
}

/** Sends SIGKILL to each process and returns the last error. */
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
  /** The last SIGKILL that failed. */
  readonly killError: unknown;
  /**
   * Why the databases are not locked out; undefined: they are. Without the lockout a restarted
   * container can open them again.
   */
  readonly lockoutError: unknown;
}

/** Kills the master even if the lockout fails, for example on a disk that rejects writes. */
export function lockOutAndKill(
  known: readonly ProcessInfo[],
  lockout: DatabaseLockout,
  table: ProcessTable,
): KillResult {
  const lockoutError = errorOf(() => lockout.engage());
  const killed = masterProcesses(known, lockout, table);
  return { killed, killError: killAll(killed, table), lockoutError };
}

/** What `work` throws, or undefined. */
export function errorOf(work: () => void): unknown {
  try {
    work();
    return undefined;
  } catch (error) {
    return error ?? new Error("unknown");
  }
}
