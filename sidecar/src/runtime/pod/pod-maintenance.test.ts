import { setImmediate } from "node:timers/promises";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { untilAborted } from "../../base/concurrency/scope.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import type { Problems } from "../../base/problems.ts";
import { RoleBoard } from "../../member/role-board.ts";
import { Gate } from "./gate.ts";
import type { PodView } from "./own-pod.ts";
import { maintainPod } from "./pod-maintenance.ts";
import { testProblems } from "../../base/testing/test-problems.ts";

let clock: ManualClock;
let roles: RoleBoard;
let over: AbortController;
let maintaining: Promise<void>;
let deletions: number;
let isCordoned: boolean;
let terminating: PromiseWithResolvers<void>;
let isStopped: boolean;
let master: { isRunning: boolean; isReachable: boolean };
let view: Partial<PodView>;
let hold: { hasHeld: boolean };
let status: { ineligibleReason: string | undefined; primary?: { member: string } };
let holdsBacklog: boolean;
let problems: Problems;
/** What the watch yields first, if a test needs more than annotations. */
let watched: Partial<PodView>;

beforeEach(() => {
  clock = new ManualClock();
  roles = new RoleBoard(clock);
  over = new AbortController();
  deletions = 0;
  isCordoned = true;
  terminating = Promise.withResolvers();
  isStopped = false;
  master = { isRunning: false, isReachable: true };
  view = { backOff: { cause: "Exited", code: "137", reason: "it exited with code 137" } };
  hold = { hasHeld: false };
  status = { ineligibleReason: "MasterNotHeld" };
  holdsBacklog = false;
  watched = {};
  maintain();
});

function maintain(): void {
  problems = testProblems();
  const gate = new Gate();
  gate.open();
  const deps = {
    member: {
      roles,
      status,
      setContainerBackOff: () => undefined,
      holdsBacklog: () => holdsBacklog,
    },
    hold,
    stopMember: () => void (isStopped = true),
    gate,
    isDatabaseOpen: () => master.isRunning,
    areProxiesOpen: () => master.isReachable,
    pod: { delete: async () => void deletions++, isOnCordonedNode: async () => isCordoned },
    watch: {
      get view() {
        return view;
      },
      async *views(signal: AbortSignal) {
        yield { annotations: {}, ...watched };
        await untilAborted(terminating.promise, signal);
        yield { annotations: {}, isTerminating: true };
      },
    },
    gateType: "HoldProcess",
    clock,
    logger: silent,
    problems,
  };
  maintaining = maintainPod(deps as never, over.signal);
}

afterEach(async () => {
  over.abort(new Error("over"));
  await maintaining;
});

async function pass(ms: number): Promise<void> {
  for (let left = ms; left > 0; left -= 100) {
    clock.advance(100);
    for (let turns = 0; turns < 5; turns++) await setImmediate();
  }
}

test("a member that leads again replaces its pod if the kubelet delays the master's restart", async () => {
  roles.enter("Primary", "serving");
  roles.enter("Fencing", "the lease could not be renewed in time");
  await pass(2000);
  expect(deletions).toBe(0);
  roles.enter("Promoting", "claiming its own epoch");
  await pass(2000);
  expect(deletions).toBe(1);
});

test("a master that was never healthy doesn't cause a new pod, or there would be no end", async () => {
  roles.enter("Promoting", "claiming an epoch");
  await pass(5000);
  expect(deletions).toBe(0);
});

test("a standby in back-off keeps its pod while its node is cordoned", async () => {
  roles.enter("Standby", "handed over");
  await pass(15_000);
  expect(deletions).toBe(0);
  isCordoned = false;
  await pass(11_000);
  expect(deletions).toBe(1);
});

test.each(["Promoting", "Primary"] as const)(
  "in a deleted pod, a standby keeps running, and stops once it is %s",
  async (role) => {
    roles.enter("Standby", "following");
    terminating.resolve();
    await pass(200);
    expect(isStopped).toBe(false);
    roles.enter(role, "the primary has left");
    await pass(200);
    expect(isStopped).toBe(true);
  },
);

test.each([
  ["its master has exited", { isRunning: false }],
  ["the preStop hook has closed its proxy", { isReachable: false }],
])("the primary of a deleted pod serves until %s", async (_, change) => {
  master.isRunning = true;
  roles.enter("Primary", "serving");
  terminating.resolve();
  await pass(60_000);
  expect(isStopped).toBe(false);
  Object.assign(master, change);
  await pass(200);
  expect(isStopped).toBe(true);
});

test.each([
  ["a process has waited in it", true, false, 1],
  ["its sidecar has restarted", false, true, 1],
  ["it is new, and its entry point can't be held", false, false, 0],
])(
  "a pod is replaced after a minute of MasterNotHeld only if that can help: %s",
  async (_, hasHeld, anySidecarRestarted, expected) => {
    isCordoned = false;
    view = { anySidecarRestarted };
    hold.hasHeld = hasHeld;
    roles.enter("Standby", "following");
    await pass(40_000);
    status.ineligibleReason = undefined;
    await pass(2000);
    status.ineligibleReason = "MasterNotHeld";
    await pass(55_000);
    expect(deletions).toBe(0);
    await pass(10_000);
    expect(deletions).toBe(expected);
  },
);

const backOff = { cause: "Exited", reason: "it exited with code 137" } as const;

test.each<[string, "Primary" | "Standby", Partial<PodView>, string | undefined]>([
  ["a primary's master is in back-off", "Primary", { backOff }, undefined],
  ["a successor's master is in back-off", "Standby", { backOff }, "MasterNotHeld"],
  [
    "a successor's master doesn't restart",
    "Standby",
    { anySidecarRestarted: true },
    "MasterNotHeld",
  ],
  [
    "a successor's sidecar and watchdog have restarted",
    "Standby",
    { sidecarsRestarted: true },
    undefined,
  ],
])("a pod is replaced only after its backlog is gone, if %s", async (_, role, shown, reason) => {
  over.abort(new Error("over"));
  await maintaining;
  over = new AbortController();
  isCordoned = false;
  holdsBacklog = true;
  view = shown;
  watched = shown;
  status = { ineligibleReason: reason, primary: { member: "other" } };
  roles.enter(role, "the bucket is unavailable");
  maintain();
  await pass(90_000);
  expect([deletions, problems.list().map(({ code }) => code)]).toEqual([0, ["KubePodNeeded"]]);

  holdsBacklog = false;
  await pass(12_000);
  expect([deletions, problems.list()]).toEqual([1, []]);
});
