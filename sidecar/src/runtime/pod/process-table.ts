import { descriptorsOf, fileOf, infoOf } from "../proc/descriptors.ts";
import { signalProcess, allPids, cgroupOf, livingStatOf } from "../proc/processes.ts";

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
    return allPids().flatMap((pid) => processOf(pid) ?? []);
  }

  signal({ pid, startTime }: ProcessInfo, signal: NodeJS.Signals): void {
    if (processOf(pid)?.startTime === startTime) signalProcess(pid, signal);
  }

  openers(files: readonly FileIdentity[]): number[] {
    if (files.length === 0) return [];
    return allPids().filter((pid) => pid !== this.self && mayLock(pid, files));
  }
}

/** A line such as `4:memory:/kubepods/pod1/ab12`, whose path is not the root. */
const BELOW_ROOT = /^\d+:[^:]*:\/./m;

/** Undefined: the process has ended. */
function processOf(pid: number): ProcessInfo | undefined {
  // With cgroup v1 an exiting process shows the root cgroup. The flag is read afterwards, so it
  // also covers an exit that began between the two reads.
  const cgroup = cgroupOf(pid);
  if (cgroup === undefined) return undefined;
  const stat = livingStatOf(pid);
  if (stat === undefined) return undefined;
  const { parent, startTime, isExiting } = stat;
  const isKnown = !isExiting && BELOW_ROOT.test(cgroup);
  return { pid, parent, startTime, cgroup: isKnown ? cgroup : undefined };
}

/**
 * RocksDB's lock needs a file that is open for writing, so a reader such as `tar` is no master.
 * False for a process of another user, but /proc/locks still shows the locks that it holds.
 */
function mayLock(pid: number, files: readonly FileIdentity[]): boolean {
  return descriptorsOf(pid).some((descriptor) => {
    const file = fileOf(descriptor);
    if (!files.some(({ dev, ino }) => file?.dev === dev && file.ino === ino)) return false;
    const info = infoOf(descriptor);
    return info !== undefined && (info.isWritable || info.hasLock);
  });
}
