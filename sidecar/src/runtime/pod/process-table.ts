import { readdirSync, statSync } from "node:fs";
import { readProcFile } from "../../base/system/proc-file.ts";
import { isLiving, isSystemError, parseStat } from "../master/process-group.ts";

/** The processes of a pod's containers, from /proc in a shared process namespace. */
export interface ProcessTable {
  /** Without zombies. */
  all(): ProcessInfo[];
  /** Does nothing if the process has ended, also if another one has its PID by now. */
  signal(target: ProcessInfo, signal: NodeJS.Signals): void;
  /** Processes that have locked one of the files, or have it open for writing and may lock it. */
  openers(files: readonly FileIdentity[]): number[];
  readonly self: number;
  /**
   * The watchdog's PID in the sidecar, the sidecar's in the watchdog. Both open `LOCK` files to
   * check them, and neither may take the other for the master.
   */
  peer: number | undefined;
}

export interface ProcessInfo {
  readonly pid: number;
  /** 0: a process outside the PID namespace, such as the container runtime. */
  readonly parent: number;
  /** Clock ticks since boot: identifies a process together with its PID. */
  readonly startTime: number;
  /**
   * /proc/<pid>/cgroup, which is the same for all processes of a container. Undefined: it names no
   * container.
   */
  readonly cgroup: string | undefined;
}

interface FileIdentity {
  readonly dev: bigint;
  readonly ino: bigint;
}

export class LinuxProcessTable implements ProcessTable {
  readonly self = process.pid;
  peer: number | undefined;

  all(): ProcessInfo[] {
    return allPids().flatMap((pid) => infoOf(pid) ?? []);
  }

  signal({ pid, startTime }: ProcessInfo, signal: NodeJS.Signals): void {
    if (infoOf(pid)?.startTime !== startTime) return;
    try {
      process.kill(pid, signal);
    } catch (error) {
      // ESRCH: it has ended. Any other error (no permission) means that it still runs.
      if (!isSystemError(error, "ESRCH")) throw error;
    }
  }

  openers(files: readonly FileIdentity[]): number[] {
    if (files.length === 0) return [];
    return allPids().filter((pid) => pid !== this.self && mayLock(pid, files));
  }
}

function allPids(): number[] {
  return readdirSync("/proc")
    .filter((name) => /^[0-9]+$/.test(name))
    .map(Number);
}

/** A line such as `4:memory:/kubepods/pod1/ab12`, whose path is not the root. */
const BELOW_ROOT = /^\d+:[^:]*:\/./m;

/** Undefined: the process has ended. */
function infoOf(pid: number): ProcessInfo | undefined {
  try {
    // With cgroup v1 an exiting process shows the root cgroup. The flag is read afterwards, so it
    // also covers an exit that began between the two reads.
    const cgroup = readProcFile(`/proc/${pid}/cgroup`);
    const stat = parseStat(readProcFile(`/proc/${pid}/stat`));
    if (stat === undefined || !isLiving(stat.state, `/proc/${pid}/task`)) return undefined;
    const { parent, startTime, isExiting } = stat;
    const isKnown = !isExiting && BELOW_ROOT.test(cgroup);
    return { pid, parent, startTime, cgroup: isKnown ? cgroup : undefined };
  } catch {
    return undefined;
  }
}

/** In /proc/<pid>/fdinfo: the octal flags end with O_WRONLY or O_RDWR, or a lock is listed. */
const WRITES_OR_LOCKS = /^(flags:\s*\d*[12]$|lock:)/m;

/** RocksDB's lock needs a file that is open for writing, so a reader such as `tar` is no master. */
function mayLock(pid: number, files: readonly FileIdentity[]): boolean {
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
      return (
        files.some(({ dev, ino }) => stat.dev === dev && stat.ino === ino) &&
        WRITES_OR_LOCKS.test(readProcFile(`/proc/${pid}/fdinfo/${name}`))
      );
    } catch {
      return false;
    }
  });
}
