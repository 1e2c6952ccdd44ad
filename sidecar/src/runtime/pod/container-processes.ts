import type { ProcessInfo, ProcessTable } from "./process-table.ts";

// Decides which processes of a pod are the master's, and so may get a signal (docs/decisions/0048).

/** The pod's sandbox, which adopts the orphans of all containers. */
const SANDBOX = 1;
/** The parent of a container's first process, and of each command of `kubectl exec`. */
const RUNTIME = 0;

/**
 * The master's processes: those of `known` that still run, those that `findLockers` returns, and
 * all their descendants. A locker that is new, and a known first process of a container, also bring
 * the rest of their container. Sidecar, watchdog and sandbox are never among them.
 */
export function containerProcesses(
  known: readonly ProcessInfo[],
  findLockers: () => readonly number[],
  table: ProcessTable,
): ProcessInfo[] {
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
  // A process that was moved doesn't bring the processes of its new cgroup.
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

/** All processes outside of the containers of sidecar, watchdog and sandbox. Not for signals. */
export function inOtherContainers(table: ProcessTable): ProcessInfo[] {
  const all = table.all();
  const ours = new Set(all.filter(({ pid }) => isOurs(pid, table)).map(({ cgroup }) => cgroup));
  return all.filter(({ cgroup }) => !ours.has(cgroup));
}

/** Compares start times too, because the kernel reuses process IDs. */
export function stillRunning(
  processes: readonly ProcessInfo[],
  all: readonly ProcessInfo[],
): ProcessInfo[] {
  return processes.filter((each) => all.some((now) => isSame(each, now)));
}

/** Processes whose parent is not in the list: a container runtime signals these. */
export function rootProcesses(processes: readonly ProcessInfo[]): ProcessInfo[] {
  return processes.filter((each) => !processes.some((parent) => isParent(parent, each)));
}

/**
 * Whether the process belongs to `kubectl exec` or an exec probe and not to its container's own
 * command. False if containers can't be told apart.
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

/** Undefined: the cgroup is unknown, is one of ours, or has no process that a runtime started. */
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

/** If a process is listed twice, its first description counts. */
function withDescendants(
  processes: readonly ProcessInfo[],
  all: readonly ProcessInfo[],
): ProcessInfo[] {
  const found = new Map<number, ProcessInfo>();
  const add = (each: ProcessInfo): void => void (found.has(each.pid) || found.set(each.pid, each));
  for (const each of processes) add(each);
  const children = Map.groupBy(all, ({ parent }) => parent);
  // A map visits what is added on the way.
  for (const parent of found.values())
    for (const child of children.get(parent.pid) ?? []) if (isParent(parent, child)) add(child);
  return [...found.values()];
}

/** The table is not read at one moment: a younger process may have got the parent's PID. */
function isParent(parent: ProcessInfo, child: ProcessInfo): boolean {
  return child.parent === parent.pid && parent.startTime <= child.startTime;
}

function isSame(a: ProcessInfo, b: ProcessInfo): boolean {
  return a.pid === b.pid && a.startTime === b.startTime;
}

function isOurs(pid: number, { self, peer }: ProcessTable): boolean {
  return pid === self || pid === peer || pid === SANDBOX;
}

function byAge(a: ProcessInfo, b: ProcessInfo): number {
  return a.startTime - b.startTime || a.pid - b.pid;
}
