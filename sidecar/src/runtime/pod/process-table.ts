import { descriptorsOf, fileOf, infoOf } from "../proc/descriptors.ts";
import { signalProcess, allPids, cgroupOf, livingStatOf } from "../proc/processes.ts";

/**
 * The PID of the pod's sandbox (the pause container), which adopts the orphans of all containers.
 *
 * The sandbox is never the master, so we read only its cgroup. It has no AppArmor profile, and on a
 * node with AppArmor each read of its `stat` or its open files writes a denial to the kernel's
 * log.
 */
export const SANDBOX = 1;

/** Used instead of reading the sandbox's `stat`. It is the pod's first process, and its last. */
const SANDBOX_STAT = { parent: 0, startTime: 0, isExiting: false };

/** The processes of a pod's containers, from /proc in a shared process namespace. */
export interface ProcessTable {
  /** Lists all running processes, without zombies. */
  all(): ProcessInfo[];
  /** Sends a signal. Does nothing if the process has exited, even if its PID has been reused. */
  signal(target: ProcessInfo, signal: NodeJS.Signals): void;
  /**
   * Returns the PIDs of other processes that have locked one of the files, or have it open for
   * writing and so may lock it.
   */
  openers(files: readonly FileIdentity[]): number[];
  /** The PID of this process. */
  readonly self: number;
  /**
   * The watchdog's PID in the sidecar, the sidecar's in the watchdog. Both open `LOCK` files to
   * check them, and neither may take the other for the master.
   */
  peer: number | undefined;
}

/** A process as it was when /proc was read. */
export interface ProcessInfo {
  readonly pid: number;
  /**
   * The parent's PID, or 0 for a parent outside the PID namespace, such as the container runtime.
   */
  readonly parent: number;
  /** Clock ticks since boot: identifies a process together with its PID. */
  readonly startTime: number;
  /**
   * The text of /proc/<pid>/cgroup, which is the same for all processes of a container. Undefined
   * if it identifies no container, because the process is exiting or is in the root cgroup.
   */
  readonly cgroup: string | undefined;
}

interface FileIdentity {
  readonly dev: bigint;
  readonly ino: bigint;
}

/** The real `ProcessTable`, which reads /proc at each call. */
export class LinuxProcessTable implements ProcessTable {
  readonly self = process.pid;
  peer: number | undefined;

  /** Lists all running processes, without zombies. */
  all(): ProcessInfo[] {
    return allPids().flatMap((pid) => processOf(pid) ?? []);
  }

  /** Sends a signal. Does nothing if the process has exited, even if its PID has been reused. */
  signal({ pid, startTime }: ProcessInfo, signal: NodeJS.Signals): void {
    if (processOf(pid)?.startTime === startTime) signalProcess(pid, signal);
  }

  /** Returns the PIDs of other processes that have one of the files locked or open for writing. */
  openers(files: readonly FileIdentity[]): number[] {
    if (files.length === 0) return [];
    return allPids().filter((pid) => pid !== this.self && pid !== SANDBOX && mayLock(pid, files));
  }
}

/** A line such as `4:memory:/kubepods/pod1/ab12`, whose path is not the root. */
const BELOW_ROOT = /^\d+:[^:]*:\/./m;

/** Reads the parent, start time and cgroup of a process. Returns undefined if it has exited. */
function processOf(pid: number): ProcessInfo | undefined {
  // With cgroup v1, an exiting process shows the root cgroup. `isExiting` is read after the cgroup,
  // so it also covers an exit that began between the two reads.
  const cgroup = cgroupOf(pid);
  if (cgroup === undefined) return undefined;
  const stat = pid === SANDBOX ? SANDBOX_STAT : livingStatOf(pid);
  if (stat === undefined) return undefined;
  const { parent, startTime, isExiting } = stat;
  const isKnown = !isExiting && BELOW_ROOT.test(cgroup);
  return { pid, parent, startTime, cgroup: isKnown ? cgroup : undefined };
}

/**
 * Returns whether the process has one of the files locked or open for writing. RocksDB's lock needs
 * a writable descriptor, so a reader such as `tar` is not taken for a master. Returns false for a
 * process of another user, but /proc/locks still shows the locks that it holds.
 */
function mayLock(pid: number, files: readonly FileIdentity[]): boolean {
  return descriptorsOf(pid).some((descriptor) => {
    const file = fileOf(descriptor);
    if (!files.some(({ dev, ino }) => file?.dev === dev && file.ino === ino)) return false;
    const info = infoOf(descriptor);
    return info !== undefined && (info.isWritable || info.hasLock);
  });
}
