import { afterEach, expect, test } from "@jest/globals";
import { silent } from "../../base/testing/silent-logger.ts";
import { World, type Machine } from "../../member/testing/member-world.ts";
import { podView } from "./own-pod.ts";
import { ServingCheck } from "./serving-check.ts";
import { testProblems } from "../../base/testing/test-problems.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { FailureCause } from "../../../../api/src/failure-causes.ts";

// The rule: however and whenever a canary fails, its fallback serves again within 10 s, and reports
// why. No operator takes part.

const never = new AbortController().signal;
const canary = JSON.stringify({
  fallback: "spare",
  timeoutSeconds: 5,
  ports: [8080],
});
let world: World;
let over: AbortController;

afterEach(() => {
  over.abort();
  world.close();
});

/** What the sidecar finds in the canary's pod. */
interface Pod {
  annotation: string | undefined;
  ports: number[];
  unaccepted?: () => [string, number][];
  probeFailure: string | undefined;
  ready: boolean;
  cpuMs?: () => number;
  /** What a request finds, if the watch is dead. */
  fresh?: Partial<Pod> | "NoAnswer";
  terminated: object | undefined;
  deletionTimestamp: string | undefined;
}

function viewOf({ annotation, ready, terminated, deletionTimestamp }: Pod): object {
  const annotations = {
    "kubectl.kubernetes.io/default-container": "master",
    "metamaster.io/canary": annotation,
  };
  return {
    metadata: { annotations, deletionTimestamp },
    spec: { containers: [{ name: "master", ports: [{ containerPort: 8080 }] }] },
    status: { containerStatuses: [{ name: "master", ready, state: { terminated } }] },
  };
}

async function start(): Promise<
  Record<"old" | "next" | "spare", Machine> & { pod: Pod; check: ServingCheck }
> {
  world = new World(15_000);
  over = new AbortController();
  const config = { failover: { restartGraceMs: 30_000, openTimeoutMs: 120_000 } };
  const old = world.machine("old").start(config);
  await world.until(() => old.role === "Primary");
  const next = world.machine("next").start(config);
  const spare = world.machine("spare").start(config);
  await world.until(() => next.member.status.canTakeOver && spare.member.status.canTakeOver);
  const pod: Pod = {
    annotation: canary,
    ports: [8080],
    probeFailure: undefined,
    ready: true,
    terminated: undefined,
    deletionTimestamp: undefined,
  };
  const check = new ServingCheck({
    member: next.member,
    master: { usage: () => ({ cpuMs: pod.cpuMs?.() ?? 0, diskBytes: 0, readBytes: 0 }) },
    startupTimeoutMs: 120_000,
    pod: {
      get: async () => {
        if (pod.fresh === "NoAnswer") throw new Error("the API server is away");
        return podView(viewOf({ ...pod, ...pod.fresh }));
      },
    },
    watch: {
      get view() {
        return podView(viewOf(pod));
      },
    },
    gate: {
      get isOpen() {
        return next.master.running;
      },
    },
    sockets: async () => ({
      ports: pod.ports,
      unaccepted: new Map(pod.unaccepted?.()),
      used: [8080],
    }),
    probeFailure: async () => pod.probeFailure,
    clock: next.clock,
    logger: silent,
    problems: testProblems(),
  });
  void check.run(over.signal);
  return { old, next, spare, pod, check };
}

const faults: Readonly<Record<string, (pod: Pod, machine: Machine) => void>> = {
  "it exited with code 1": (_pod, { master }) => master.crash({ code: 1, signal: undefined }),
  'it exited with code 2. Its last lines: "a mistake"': (pod, { clock }) => {
    pod.terminated = {
      exitCode: 2,
      message: "a mistake\n",
      finishedAt: new Date(clock.wallMs()).toISOString(),
    };
  },
  "nothing listens on port 8080": (pod) => void (pod.ports = [8081]),
  "its readiness probe fails": (pod) => void (pod.probeFailure = "its readiness probe fails: 404"),
  "its container is not ready": (pod) => void (pod.ready = false),
  "its files can't be shipped": (_pod, { shipper }) => {
    shipper?.problems.set(
      "Shipping",
      new MetaMasterError("FileSystemFailure", "Can't read a file"),
    );
  },
};

/** All other faults are `NotServing`. */
const causes: Readonly<Record<string, FailureCause>> = {
  "it exited with code 1": "Exited",
  'it exited with code 2. Its last lines: "a mistake"': "Exited",
};

test.each(
  Object.entries(faults).flatMap(([reason, inject]) =>
    [0, 1000, 25_000, 600_000].map((afterMs) => [reason, afterMs, inject] as const),
  ),
)("a canary hands over if %s, %d ms after its start", async (reason, afterMs, inject) => {
  const { old, next, spare, pod } = await start();
  old.member.switchover({ to: "next" }, never).catch(() => undefined);
  await world.until(() => next.master.running);
  await world.pass(afterMs);
  inject(pod, next);
  const sinceMs = spare.clock.monotonicMs();
  await world.until(() => spare.role === "Primary");
  expect(spare.clock.monotonicMs() - sinceMs).toBeLessThan(10_000);
  expect(spare.member.status.failedRollout).toEqual({
    member: "next",
    epoch: 2,
    cause: causes[reason] ?? "NotServing",
    reason: expect.stringContaining(reason),
  });
});

test.each([[["Checkpoint"]], [["Retention"]], [["Log", "Shipping"]]] as const)(
  "a canary stays with problems of %j, for which its template is not to blame",
  async (sources) => {
    const { old, next } = await start();
    await world.settle(old.member.switchover({ to: "next" }, never));
    const error = new MetaMasterError("BucketUnavailable", "the store is away");
    for (const source of sources) next.shipper?.problems.childUntil().set(source, error);
    await world.pass(60_000);
    expect(next.member.problems.map(({ source }) => source)).toEqual(sources);
    expect([next.role, next.master.epochs]).toEqual(["Primary", [2]]);
  },
);

test("a problem of the log doesn't hide a canary's failure that the bucket doesn't cause", async () => {
  const { old, next, spare, pod } = await start();
  await world.settle(old.member.switchover({ to: "next" }, never));
  const error = new MetaMasterError("BucketUnavailable", "the store is away");
  next.shipper?.problems.childUntil().set("Log", error);
  next.shipper?.problems.childUntil().set("Shipping", error);
  faults["its files can't be shipped"]?.(pod, next);
  await world.until(() => spare.role === "Primary");
  expect(spare.member.status.failedRollout?.reason).toContain("Can't read a file");
});

test.each([{ ready: true }, "NoAnswer"] as const)(
  "a canary stays if only a stale watch calls it unready, and a request finds %j",
  async (fresh) => {
    const { old, next, pod } = await start();
    Object.assign(pod, { ready: false, fresh });
    await world.settle(old.member.switchover({ to: "next" }, never));
    await world.pass(60_000);
    expect([next.role, next.master.epochs]).toEqual(["Primary", [2]]);
  },
);

const fixed = JSON.stringify({ ...(JSON.parse(canary) as object), isFixed: true });
const signsOfStart: Partial<Pod>[] = [{ ports: [] }, { probeFailure: "404" }, { ready: false }];
// The limit is 5 s. The master works for `busyMs` of the `forMs` in which it doesn't serve.
const starts = [
  { busyMs: 0, forMs: 3000, primary: "next" },
  { busyMs: 0, forMs: 7000, primary: "spare" },
  { busyMs: 40_000, forMs: 40_000, primary: "next" },
  { busyMs: 600_000, forMs: 600_000, primary: "next" },
  { busyMs: 40_000, forMs: 48_000, primary: "spare" },
  { busyMs: 7000, forMs: 7000, primary: "spare", annotation: fixed },
  { busyMs: 8000, forMs: 8000, primary: "spare", servedMs: 60_000 },
] as const;

test.each(signsOfStart.flatMap((sign) => starts.map((cell) => ({ sign, ...cell }))))(
  "progress extends only a canary's start, and no time that the user has set: %j",
  async (cell) => {
    const members = await start();
    const { old, next, pod } = members;
    if ("annotation" in cell) pod.annotation = cell.annotation;
    const serving = { ...pod };
    if (!("servedMs" in cell)) Object.assign(pod, cell.sign);
    old.member.switchover({ to: "next" }, never).catch(() => undefined);
    await world.until(() => next.master.running);
    if ("servedMs" in cell) await world.pass(cell.servedMs);
    const sinceMs = next.clock.monotonicMs();
    // A tenth of a core, as on a busy node.
    const cpuMs = (): number => Math.min(cell.busyMs, next.clock.monotonicMs() - sinceMs) / 10;
    Object.assign(pod, cell.sign, { cpuMs });
    await world.pass(cell.forMs);
    Object.assign(pod, serving);
    await world.pass(30_000);
    expect(members[cell.primary].role).toBe("Primary");
  },
);

test("progress doesn't excuse a canary whose files can't be shipped", async () => {
  const { old, next, spare, pod } = await start();
  Object.assign(pod, { ready: false, cpuMs: () => next.clock.monotonicMs() });
  await world.settle(old.member.switchover({ to: "next" }, never));
  faults["its files can't be shipped"]?.(pod, next);
  await world.pass(10_000);
  expect(spare.role).toBe("Primary");
});

test("a short failure of shipping doesn't end a long start", async () => {
  const { old, next, pod } = await start();
  Object.assign(pod, { ready: false, cpuMs: () => next.clock.monotonicMs() });
  await world.settle(old.member.switchover({ to: "next" }, never));
  await world.pass(40_000);
  faults["its files can't be shipped"]?.(pod, next);
  await world.pass(2000);
  next.shipper?.problems.clear("Shipping");
  await world.pass(20_000);
  expect([next.role, next.master.epochs]).toEqual(["Primary", [2]]);
});

test("a canary that wins an unplanned failover hands over in the same way", async () => {
  const { old, next, spare, pod } = await start();
  pod.ports = [];
  world.log.cutOff.add("spare");
  old.crash();
  await world.until(() => next.master.running);
  world.log.cutOff.delete("spare");
  await world.until(() => spare.role === "Primary");
  expect(spare.member.status.failedRollout?.member).toBe("next");
});

test.each<[string, Partial<Pod>]>([
  ["that is no canary", { annotation: undefined }],
  ["whose annotation is damaged", { annotation: "{" }],
  ["that is being deleted", { deletionTimestamp: "2026-01-01T00:00:00Z" }],
])("a pod %s measures a slow start, and restarts its master in place", async (_what, change) => {
  const { old, next, pod, check } = await start();
  Object.assign(pod, change, { ports: [] });
  await world.settle(old.member.switchover({ to: "next" }, never));
  await world.pass(60_000);
  pod.ports = [8080];
  await world.pass(2000);
  expect(check.serving?.startMs).toBeGreaterThan(60_000);
  next.master.crash({ code: 1, signal: undefined });
  await world.pass(5000);
  expect([next.role, next.master.epochs]).toEqual(["Primary", [2, 2]]);
});

test("a port hangs while the same connection waits, and not while the master is only busy", async () => {
  const { old, next, pod, check } = await start();
  pod.annotation = undefined;
  let connection = 0;
  pod.unaccepted = () => [[`client:${connection++}`, 8080]];
  old.member.switchover({ to: "next" }, never).catch(() => undefined);
  await world.until(() => next.role === "Primary");
  const hungAfter = async (ms: number) => {
    await world.pass(ms);
    return check.serving?.hungPorts;
  };
  expect(await hungAfter(20_000)).toEqual([]);
  pod.unaccepted = () => [["client:stuck", 8080]];
  expect(await hungAfter(7000)).toEqual([8080]);
  pod.unaccepted = () => [];
  expect(await hungAfter(4000)).toEqual([]);
  // In the first minute, a closed connection may be of the run before.
  expect(check.serving?.usedPorts).toBeUndefined();
  await world.pass(35_000);
  expect(check.serving?.usedPorts).toEqual([8080]);
});

test.each(["serves", "stops working"])(
  "a start that only a probe shows lasts until the master %s",
  async (end) => {
    const { old, next, pod, check } = await start();
    const cpuMs = (): number => next.clock.monotonicMs();
    Object.assign(pod, { annotation: undefined, ready: false, cpuMs });
    await world.settle(old.member.switchover({ to: "next" }, never));
    await world.pass(600_000);
    expect(check.startingMs).toBeGreaterThan(599_000);
    Object.assign(pod, end === "serves" ? { ready: true } : { cpuMs: () => 0 });
    await world.pass(end === "serves" ? 2000 : 125_000);
    expect(check.startingMs).toBeUndefined();
  },
);
