import type { ProcessInfo, ProcessTable } from "../process-table.ts";

/** A lower PID is an older process. */
export function processInfo(pid: number, parent: number, cgroup: string | undefined): ProcessInfo {
  return { pid, parent, cgroup, startTime: pid };
}

/** Process 10 is the one that reads the table. */
export function processTable(all: readonly ProcessInfo[]): ProcessTable {
  return {
    all: () => [...all],
    signal: () => undefined,
    openers: () => [],
    self: 10,
    peer: undefined,
  };
}
