/**
 * Decides which processes of a pod are the master's, and so may get a signal.
 *
 * The containers share one PID namespace, so only the cgroup shows which container a process is in.
 * A process is identified by its PID together with its start time, because the kernel reuses PIDs.
 */
import { SANDBOX, type ProcessInfo, type ProcessTable } from "./process-table.ts";

/** The parent PID of a container's first process, and of each command of `kubectl exec`. */
const RUNTIME = 0;

/**
 * Finds the master's processes: those of `known` that still run, the users of a `LOCK` that
 * `findLockers` returns, and all their descendants. Never returns the sidecar, the watchdog or the
 * sandbox.
 *
 * The rest of a container is included if its first process is in `known`, or if it has a new user
 * of a `LOCK` that was not started by `kubectl exec`.
 */
export function containerProcesses(
  known: readonly ProcessInfo[],
  findLockers: () => readonly number[],
  table: ProcessTable,
): ProcessInfo[] {
  // List the processes before and after the lookup, to notice a PID that was reused in between.
  const before = table.all();
  const pids = findLockers();
  const all = table.all();
  const isReused = (now: ProcessInfo): boolean =>
    before.some((earlier) => earlier.pid === now.pid && !isSame(earlier, now));

  const others = all.filter(({ pid }) => !isOurs(pid, table));
  const running = stillRunning(known, others);
  const seen = withDescendants(running, others);
  const lockers = others.filter(
    (each) => pids.includes(each.pid) && !isReused(each) && !seen.some((s) => isSame(s, each)),
  );

  // If a process was moved to another cgroup, the other processes there are not the master's.
  const unmoved = others.filter(
    (now) =>
      now.parent === RUNTIME &&
      running.some((then) => isSame(then, now) && then.cgroup === now.cgroup),
  );
  const containers = [...unmoved, ...lockers].flatMap((each) => {
    const container = containerOf(each, all, table);
    return container?.isStartedByIt === true ? container.roots : [];
  });
  return withDescendants([...running, ...lockers, ...containers], others);
}

/**
 * Returns all processes outside the containers of the sidecar, the watchdog and the sandbox. They
 * need not be the master's, so never send them a signal.
 */
export function inOtherContainers(table: ProcessTable): ProcessInfo[] {
  const all = table.all();
  const ours = new Set(all.filter(({ pid }) => isOurs(pid, table)).map(({ cgroup }) => cgroup));
  return all.filter(({ cgroup }) => !ours.has(cgroup));
}

/**
 * Returns those of `processes` that are also in `all`, the current list. Compares start times too,
 * because the kernel reuses PIDs.
 */
export function stillRunning(
  processes: readonly ProcessInfo[],
  all: readonly ProcessInfo[],
): ProcessInfo[] {
  return processes.filter((each) => all.some((now) => isSame(each, now)));
}

/** Returns the processes whose parent is not in the list. A container runtime signals these. */
export function rootProcesses(processes: readonly ProcessInfo[]): ProcessInfo[] {
  return processes.filter((each) => !processes.some((parent) => isParent(parent, each)));
}

/**
 * Returns whether the process belongs to `kubectl exec` or an exec probe, and not to its
 * container's own command. Returns false if containers can't be told apart.
 */
export function isExec(process: ProcessInfo, table: ProcessTable): boolean {
  return containerOf(process, table.all(), table)?.isStartedByIt === false;
}

interface Container {
  /** Its first process, and the orphans in its cgroup. */
  readonly roots: readonly ProcessInfo[];
  /** The process in question is one of the roots, or descends from one. */
  readonly isStartedByIt: boolean;
}

/**
 * Finds the container of a process by its cgroup. Returns undefined if the cgroup is unknown,
 * contains the sidecar, the watchdog or the sandbox, or has no process that a container runtime
 * started.
 */
function containerOf(
  process: ProcessInfo,
  all: readonly ProcessInfo[],
  table: ProcessTable,
): Container | undefined {
  if (process.cgroup === undefined) return undefined;
  const members = all.filter(({ cgroup }) => cgroup === process.cgroup);
  const [first] = members.filter(({ parent }) => parent === RUNTIME).toSorted(byAge);
  if (first === undefined || members.some(({ pid }) => isOurs(pid, table))) return undefined;
  const roots = [first, ...members.filter(({ parent }) => parent === SANDBOX)];
  const isStartedByIt = withDescendants(roots, members).some((each) => isSame(each, process));
  return { roots, isStartedByIt };
}

/**
 * Returns `processes` and all their descendants in `all`. If a PID occurs twice, keeps its first
 * entry.
 */
function withDescendants(
  processes: readonly ProcessInfo[],
  all: readonly ProcessInfo[],
): ProcessInfo[] {
  const found = new Map<number, ProcessInfo>();
  function add(process: ProcessInfo): void {
    if (!found.has(process.pid)) found.set(process.pid, process);
  }
  for (const each of processes) add(each);

  const children = Map.groupBy(all, ({ parent }) => parent);
  // The loop also visits the entries that it adds to the map.
  for (const parent of found.values()) {
    for (const child of children.get(parent.pid) ?? []) if (isParent(parent, child)) add(child);
  }
  return [...found.values()];
}

/**
 * Returns whether `parent` is the parent of `child`. Checks the start times too, because /proc is
 * not read atomically, so a younger process may have reused the parent's PID.
 */
function isParent(parent: ProcessInfo, child: ProcessInfo): boolean {
  return child.parent === parent.pid && parent.startTime <= child.startTime;
}

/** Returns whether both are the same process. It compares start times, as PIDs are reused. */
function isSame(a: ProcessInfo, b: ProcessInfo): boolean {
  return a.pid === b.pid && a.startTime === b.startTime;
}

/** Returns whether the PID is that of the sidecar, the watchdog or the pod's sandbox. */
function isOurs(pid: number, { self, peer }: ProcessTable): boolean {
  return pid === self || pid === peer || pid === SANDBOX;
}

/** Compares two processes so that the older one sorts first. */
function byAge(a: ProcessInfo, b: ProcessInfo): number {
  return a.startTime - b.startTime || a.pid - b.pid;
}
