import { readdirSync, statSync } from "node:fs";
import { readProcFile } from "../base/system/proc-file.ts";
import { isLiving, isSystemError } from "../master/process-group.ts";

/** The processes of a pod's containers, from /proc in a shared process namespace. */
export interface ProcessTable {
  /** Without zombies. */
  all(): ProcessInfo[];
  signal(pid: number, signal: NodeJS.Signals): void;
  /** Processes that have one of the files open, matched by device and inode. */
  openers(files: readonly { readonly dev: bigint; readonly ino: bigint }[]): number[];
  readonly self: number;
  /**
   * The watchdog's PID in the sidecar, the sidecar's in the watchdog. Both open `LOCK` files to
   * check them, and neither may take the other for the master.
   */
  peer: number | undefined;
}

export interface ProcessInfo {
  readonly pid: number;
  readonly parent: number;
  /** Clock ticks since boot: identifies a process together with its PID. */
  readonly startTime: string;
  /** /proc/<pid>/cgroup: the same for all processes of a container. */
  readonly cgroup: string;
}

export class LinuxProcessTable implements ProcessTable {
  readonly self = process.pid;
  peer: number | undefined;

  all(): ProcessInfo[] {
    return allPids().flatMap((pid) => infoOf(pid) ?? []);
  }

  signal(pid: number, signal: NodeJS.Signals): void {
    try {
      process.kill(pid, signal);
    } catch (error) {
      // ESRCH: it has ended. Any other error (no permission) means that it still runs.
      if (!isSystemError(error, "ESRCH")) throw error;
    }
  }

  openers(files: readonly { readonly dev: bigint; readonly ino: bigint }[]): number[] {
    if (files.length === 0) return [];
    return allPids().filter((pid) => pid !== this.self && hasOpen(pid, files));
  }
}

/**
 * All processes of the containers that the given PIDs belong to, without sidecar and watchdog. For
 * a process that shares our cgroup, so that its container is unknown: the process and its
 * descendants.
 */
export function containerProcesses(pids: readonly number[], table: ProcessTable): ProcessInfo[] {
  const all = table.all();
  const own = all.find(({ pid }) => pid === table.self)?.cgroup;
  const isOurs = (pid: number): boolean => pid === table.self || pid === table.peer;
  const found = new Map<number, ProcessInfo>();
  for (const info of all) {
    if (!pids.includes(info.pid) || isOurs(info.pid)) continue;
    const apart = info.cgroup !== own;
    const members = apart
      ? all.filter(({ cgroup }) => cgroup === info.cgroup)
      : [info, ...descendantsOf(info.pid, all)];
    for (const member of members) if (!isOurs(member.pid)) found.set(member.pid, member);
  }
  return [...found.values()];
}

/** Processes whose parent is not in the list: a container runtime signals these. */
export function rootProcesses(processes: readonly ProcessInfo[]): ProcessInfo[] {
  const members = new Set(processes.map(({ pid }) => pid));
  return processes.filter(({ parent }) => !members.has(parent));
}

function descendantsOf(pid: number, all: readonly ProcessInfo[]): ProcessInfo[] {
  const children = all.filter(({ parent }) => parent === pid);
  return children.flatMap((child) => [child, ...descendantsOf(child.pid, all)]);
}

function allPids(): number[] {
  return readdirSync("/proc")
    .filter((name) => /^[0-9]+$/.test(name))
    .map(Number);
}

const STATE = 0;
const PARENT = 1;
const START_TIME = 19;

/** Undefined: the process has ended. */
function infoOf(pid: number): ProcessInfo | undefined {
  try {
    const stat = readProcFile(`/proc/${pid}/stat`);
    // The name in parentheses may contain spaces and parentheses.
    const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    if (!isLiving(fields[STATE] ?? "X", `/proc/${pid}/task`)) return undefined;
    const cgroup = readProcFile(`/proc/${pid}/cgroup`);
    return { pid, parent: Number(fields[PARENT]), startTime: fields[START_TIME] ?? "", cgroup };
  } catch {
    return undefined;
  }
}

function hasOpen(
  pid: number,
  files: readonly { readonly dev: bigint; readonly ino: bigint }[],
): boolean {
  let names: string[];
  try {
    names = readdirSync(`/proc/${pid}/fd`);
  } catch {
    // It has ended, or it is another user's: /proc/locks still shows the locks it holds.
    return false;
  }
  return names.some((name) => {
    try {
      const stat = statSync(`/proc/${pid}/fd/${name}`, { bigint: true });
      return files.some(({ dev, ino }) => stat.dev === dev && stat.ino === ino);
    } catch {
      return false;
    }
  });
}
