import { describe, expect, test } from "@jest/globals";
import { containerProcesses, rootProcesses } from "./container-processes.ts";
import type { ProcessInfo } from "./process-table.ts";
import { processInfo as info, processTable } from "./testing/fixed-process-table.ts";

// Which processes get a signal. e2e/cli/bystanders.test.ts runs a sample with real processes.

const FIRST = 20;
const CHILD = 21;
const ORPHAN = 22;
const EXEC = 23;
const MASTER = [FIRST, CHILD, ORPHAN];
const POD = [
  info(1, 0, "sandbox"),
  info(5, 0, undefined),
  info(6, 1, undefined),
  info(10, 0, "sidecar"),
  info(11, 10, "sidecar"),
  info(12, 11, "sidecar"),
  info(15, 0, "logs"),
  info(16, 15, "logs"),
  info(17, 1, "logs"),
  info(FIRST, 0, "master"),
  info(CHILD, FIRST, "master"),
  info(ORPHAN, 1, "master"),
  info(EXEC, 0, "master"),
  info(30, 0, "logs"),
  info(31, 30, "logs"),
];

const pidsOf = (processes: readonly ProcessInfo[]): number[] =>
  processes.map(({ pid }) => pid).toSorted((a, b) => a - b);
const find = (lockers: readonly number[], all = POD, known: readonly ProcessInfo[] = []) =>
  containerProcesses(known, () => lockers, processTable(all));
const changed = (pid: number, change: Partial<ProcessInfo>, all = POD): ProcessInfo[] =>
  all.map((each) => (each.pid === pid ? { ...each, ...change } : each));

test.each([
  ["the first process of a container", FIRST, MASTER],
  ["its child", CHILD, MASTER],
  ["its daemon", ORPHAN, MASTER],
  ["a command of `kubectl exec` in the master's container", EXEC, [EXEC]],
  ["a command of `kubectl exec` in another container", 30, [30, 31]],
  ["a process in our own cgroup", 11, [11, 12]],
  ["a process in the root cgroup", 6, [6]],
  ["the sandbox", 1, []],
  ["this process", 10, []],
  ["a process that has ended", 99, []],
])("a lock of %s (%d) leads to the processes %j", (_name, locker, expected) => {
  expect(pidsOf(find([locker]))).toEqual(expected);
});

test("sidecar and watchdog don't take each other's container for the master's", () => {
  const table = { ...processTable(POD), peer: 15 };
  expect(containerProcesses([], () => [15], table)).toEqual([]);
  expect(pidsOf(containerProcesses([], () => [17], table))).toEqual([17]);
});

test("the first process and the daemons of a container are its roots", () => {
  expect(pidsOf(rootProcesses(find([CHILD])))).toEqual([FIRST, ORPHAN]);
});

test("a first process that was released brings its container before it has a lock", () => {
  expect(pidsOf(find([], POD, [info(FIRST, 0, "master")]))).toEqual(MASTER);
});

describe.each(MASTER)("when process %d of the master", (pid) => {
  const known = find([pid]);
  const cgroups = [undefined, "sandbox", "sidecar", "logs", "new"];

  test.each(cgroups)("shows the cgroup %s later, the same processes get a signal", (cgroup) => {
    const all = changed(pid, { cgroup });
    const found = find([pid], all, known);
    expect(pidsOf(found)).toEqual(MASTER);
    // The new cgroup doesn't count at the next check either, when the parent has ended.
    const later = changed(CHILD, { parent: 1 }, all);
    expect(pidsOf(find([pid], later, found))).toEqual(MASTER);
  });

  // A daemon that begins in another container's cgroup is a process of that container.
  test.each(cgroups.filter((cgroup) => pid !== ORPHAN || cgroup !== "logs"))(
    "shows the cgroup %s from the start, no other process gets a signal",
    (cgroup) => {
      const found = pidsOf(find([pid], changed(pid, { cgroup })));
      expect(found).toContain(pid);
      expect(MASTER).toEqual(expect.arrayContaining(found));
    },
  );

  const reused = changed(pid, { parent: 15, cgroup: "logs", startTime: 99 });

  test("has ended, the next process with its PID gets no signal", () => {
    expect(pidsOf(find([], reused, known))).toEqual(MASTER.filter((each) => each !== pid));
  });

  test("ends while the locks are read, the next process with its PID gets no signal", () => {
    let all = POD;
    const table = { ...processTable([]), all: () => all };
    expect(containerProcesses([], () => ((all = reused), [pid]), table)).toEqual([]);
  });
});

test("a process whose parent's PID has gone to the master is not its child", () => {
  const all = changed(16, { parent: CHILD });
  expect(pidsOf(find([CHILD], all))).toEqual(MASTER);
});
