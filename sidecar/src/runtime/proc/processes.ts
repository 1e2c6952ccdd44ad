import { readdirSync, readlinkSync } from "node:fs";
import { errnoOf } from "../../base/system/node-file-errors.ts";
import { readProcFile } from "../../base/system/proc-file.ts";
import { unlessGone } from "./unless-gone.ts";

/** The kernel gives the machine's own PID namespace this fixed number (`PROC_PID_INIT_INO`). */
export const MACHINE_NAMESPACE = "pid:[4026531836]";

export interface ProcessStat {
  readonly state: string;
  readonly parent: number;
  readonly group: number;
  /** Its first thread has begun to exit. */
  readonly isExiting: boolean;
  /** Clock ticks since boot. */
  readonly startTime: number;
}

const PF_EXITING = 0x4;

/** The name in parentheses may contain spaces and parentheses, so fields count from the last one. */
function fieldsOf(stat: string): string[] {
  return stat.slice(stat.lastIndexOf(")") + 2).split(" ");
}

/** Parses /proc/<pid>/stat (proc(5)). */
export function parseStat(text: string): ProcessStat | undefined {
  const { 0: state, 1: parent, 2: group, 6: flags, 19: startTime } = fieldsOf(text);
  if (state === undefined || group === undefined) return undefined;
  return {
    state,
    parent: Number(parent),
    group: Number(group),
    isExiting: (Number(flags) & PF_EXITING) !== 0,
    startTime: Number(startTime),
  };
}

/** Lists the IDs of all processes that this one can see in /proc. */
export function allPids(proc = "/proc"): number[] {
  return readdirSync(proc)
    .filter((name) => /^[0-9]+$/.test(name))
    .map(Number);
}

/**
 * Reads the state of a process that still runs. Undefined if the process has ended. A zombie has
 * not ended while one of its threads runs.
 */
export function livingStatOf(pid: number, proc = "/proc"): ProcessStat | undefined {
  const stat = statIn(`${proc}/${pid}`);
  if (stat === undefined || runs(stat)) return stat;
  return threadsOf(pid, proc).some((thread) => runs(statIn(thread))) ? stat : undefined;
}

/** Processes of the group that still run. */
export function livingMembers(group: number, proc = "/proc"): number[] {
  return allPids(proc).filter((pid) => livingStatOf(pid, proc)?.group === group);
}

/**
 * Reads the ID of a process's group. Undefined if the process is gone. A zombie still has a group.
 */
export function groupOf(pid: number): number | undefined {
  return statIn(`/proc/${pid}`)?.group;
}

/** The text of /proc/<pid>/cgroup. Undefined if the process is gone. */
export function cgroupOf(pid: number): string | undefined {
  return unlessGone(() => readProcFile(`/proc/${pid}/cgroup`));
}

/** Like `user 1000, group 2000`. Any user may read that. Undefined if the process is gone. */
export function ownerOf(pid: number): string | undefined {
  const status = unlessGone(() => readProcFile(`/proc/${pid}/status`)) ?? "";
  const [, user, group] = /^Uid:\t\d+\t(\d+).*\nGid:\t\d+\t(\d+)/m.exec(status) ?? [];
  return user && `user ${user}, group ${group}`;
}

/**
 * Reads the environment of a process, with each variable as `NAME=value\0`. Undefined if the
 * process has ended or belongs to another user.
 */
export function environmentOf(pid: number): string | undefined {
  return unlessGone(() => readProcFile(`/proc/${pid}/environ`));
}

/** Linux reports times in hundredths of a second on all platforms that we support (USER_HZ). */
const TICK_MS = 10;

/**
 * Adds up the processor time and the disk traffic of these processes, and of the children that they
 * have waited for (proc(5)). Never throws: counters that can't be read are 0.
 */
export function usageOf(findPids: () => readonly number[]): {
  cpuMs: number;
  diskBytes: number;
  readBytes: number;
} {
  const sum = { cpuMs: 0, diskBytes: 0, readBytes: 0 };
  try {
    for (const pid of findPids()) {
      const stat = unlessGone(() => readProcFile(`/proc/${pid}/stat`)) ?? "";
      // utime, stime, cutime and cstime.
      for (const ticks of fieldsOf(stat).slice(11, 15)) sum.cpuMs += Number(ticks) * TICK_MS;
      const io = unlessGone(() => readProcFile(`/proc/${pid}/io`)) ?? "";
      for (const [, kind, bytes] of io.matchAll(/^(read|write)_bytes: (\d+)/gm)) {
        sum.diskBytes += Number(bytes);
        if (kind === "read") sum.readBytes += Number(bytes);
      }
    }
  } catch {
    // This process lacks descriptors or memory, which its other tasks report.
  }
  return sum;
}

/**
 * Measures whether RocksDB's background threads in these processes are working. With glibc, RocksDB
 * names the threads of its pools `rocksdb:low` and so on (threadpool_imp.cc). Never throws.
 */
export function rocksDbThreadsOf(findPids: () => readonly number[]): {
  switches: number;
  isActive: boolean;
} {
  const sum = { switches: 0, isActive: false };
  try {
    for (const pid of findPids()) {
      // In a frozen cgroup of version 1, all threads seem to wait for the disk.
      const active = statIn(`/proc/${pid}`)?.state === "D" ? /^State:\tR/m : /^State:\t[RD]/m;
      for (const thread of threadsOf(pid)) {
        const status = unlessGone(() => readProcFile(`${thread}/status`)) ?? "";
        if (!status.startsWith("Name:\trocksdb:")) continue;
        sum.isActive ||= active.test(status);
        for (const [, count] of status.matchAll(/ctxt_switches:\t(\d+)/g))
          sum.switches += Number(count);
      }
    }
  } catch {
    // As in `usageOf`.
  }
  return sum;
}

/** The PID namespace of this process. */
export function pidNamespace(): string {
  try {
    return readlinkSync("/proc/self/ns/pid");
  } catch (error) {
    // A kernel without PID namespaces.
    if (errnoOf(error) === "ENOENT") return MACHINE_NAMESPACE;
    throw error;
  }
}

/** The folder of each thread. */
function threadsOf(pid: number, proc = "/proc"): string[] {
  const tasks = `${proc}/${pid}/task`;
  return (unlessGone(() => readdirSync(tasks)) ?? []).map((thread) => `${tasks}/${thread}`);
}

function statIn(folder: string): ProcessStat | undefined {
  return unlessGone(() => parseStat(readProcFile(`${folder}/stat`)));
}

function runs(stat: ProcessStat | undefined): boolean {
  return stat !== undefined && stat.state !== "Z" && stat.state !== "X";
}

/** Ignores that the process is gone, but no other error, such as a missing permission. */
export function signalProcess(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal);
  } catch (error) {
    if (errnoOf(error) !== "ESRCH") throw error;
  }
}
