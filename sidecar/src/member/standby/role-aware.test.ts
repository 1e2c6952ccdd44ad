import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { World, type Machine } from "../testing/member-world.ts";

const never = new AbortController().signal;
const roleAware = { gate: "RoleAware" } as const;
const MINUTE_MS = 60_000;
const loading = { canTakeOver: false, ineligibleReason: "MasterLoading" };
const failed = { canTakeOver: false, ineligibleReason: "MasterLoadFailed" };

let world: World;
let a: Machine;
let b: Machine;
let c: Machine;
/** What each master says once a second. */
let says: Map<Machine, "Loading" | "Loaded">;

beforeEach(async () => {
  world = new World(15_000);
  a = world.machine("a");
  b = world.machine("b");
  c = world.machine("c");
  says = new Map();
  void keepAsking();
  // A founder has nothing to load as a standby, and has not asked yet.
  a.start(roleAware);
  await world.until(() => a.role === "Primary");
  a.write("row");
  await world.settle(a.member.barrier(never));
});

afterEach(() => {
  world.close();
  for (const { failure } of [a, b, c]) expect(failure).toBeUndefined();
});

async function keepAsking(): Promise<void> {
  for (;;) {
    await world.log.clock.sleep(1000);
    for (const [{ member }, what] of says) member.recordRoleRequest(what === "Loading")();
  }
}

/** In a pod the kubelet runs the master of a standby, so the sidecar sees only its requests. */
async function startStandby(machine: Machine, place = "a machine"): Promise<void> {
  const { master } = machine.start(roleAware);
  const start = master.start.bind(master);
  if (place === "a pod") {
    master.start = async (epoch, ms) => (ms === Infinity ? undefined : await start(epoch, ms));
  }
  await world.until(() => machine.member.status.ineligibleReason === "MasterLoading");
}

async function load(machine: Machine): Promise<void> {
  says.set(machine, "Loaded");
  await world.until(() => machine.member.status.canTakeOver, 1100);
}

const places = ["a machine", "a pod"];

test.each([
  ...places.map((place) => [place, "says that it loads"]),
  ["a machine", "computes and doesn't ask"],
])("on %s, a master that %s for ten minutes is no error and no candidate", async (place, how) => {
  await startStandby(b, place);
  if (how === "says that it loads") says.set(b, "Loading");
  else b.master.busyMs = Infinity;
  await expect(world.settle(a.member.switchover({ to: "b" }, never))).rejects.toMatchObject({
    code: "SwitchoverRefused",
    message: expect.stringMatching(/b can't take over \(MasterLoading\): .* is still loading/),
  });
  expect(a.master.ends).toEqual([]);
  a.crash();
  await world.pass(10 * MINUTE_MS);
  expect(b.member.status).toMatchObject(loading);
  expect(b.member.status.masterStart?.elapsedMs).toBeGreaterThan(9 * MINUTE_MS);
  expect(b.lines.filter((line) => /^(warn|error)/.test(line))).toEqual([]);
  expect(b.roles).not.toContain("Promoting");
  says.set(b, "Loaded");
  await world.until(() => b.role === "Primary", 1500);
  expect(b.master.starts).toBe(1);
});

test("if all members start at once, the first one that has loaded takes over", async () => {
  a.stop.abort();
  await world.until(() => a.end !== undefined);
  for (const each of [b, c]) {
    await startStandby(each);
    says.set(each, "Loading");
  }
  await world.pass(MINUTE_MS);
  expect(world.primaries).toEqual([]);
  says.set(c, "Loaded");
  await world.until(() => c.role === "Primary", 1500);
});

test("a member with writes that the log lacks takes over before it has loaded", async () => {
  world.log.cutOff.add("a");
  a.write("tail");
  a.crash();
  world.log.cutOff.delete("a");
  a.start(roleAware);
  says.set(a, "Loading");
  await world.until(() => world.rows.includes("tail"), world.leaseMs);
});

test("a master that the sidecar restarts must load again, which is no error", async () => {
  await startStandby(b);
  await load(b);
  says.clear();
  b.master.crash({ code: 1, signal: undefined });
  expect(b.member.status).toMatchObject(loading);
  await world.until(() => b.master.running || b.member.status.canTakeOver);
  expect(b.member.status).toMatchObject(loading);
  await world.pass(5000);
  expect([b.member.status.canTakeOver, b.problems]).toEqual([false, undefined]);
  await load(b);
});

test("a master that the kubelet restarts shows that by its request or by its silence", async () => {
  await startStandby(b, "a pod");
  await load(b);
  b.member.recordRoleRequest(true)();
  expect(b.member.status).toMatchObject(loading);
  await load(b);
  says.clear();
  await world.pass(10_001);
  expect(b.member.status).toMatchObject(loading);
});

test("a long poll is no silence", async () => {
  await startStandby(b, "a pod");
  b.member.recordRoleRequest(false);
  await world.pass(MINUTE_MS);
  expect(b.member.status.canTakeOver).toBe(true);
});

test("a restarted sidecar learns from the next request that its master has loaded", async () => {
  await startStandby(b, "a pod");
  await load(b);
  says.clear();
  b.crash();
  await startStandby(b, "a pod");
  await load(b);
});

test("the requests of its term as primary don't count for a standby", async () => {
  await startStandby(b);
  await load(b);
  a.member.recordRoleRequest(false);
  await world.settle(a.member.switchover({ to: "b" }, never));
  await world.until(() => a.role === "Standby");
  await world.pass(1000);
  expect(a.member.status).toMatchObject(loading);
});

test.each<[string, number, () => void]>([
  ["never asks", 2 * MINUTE_MS, () => {}],
  ["ends while it loads", 0, () => b.master.crash({ code: 1, signal: undefined })],
  ["loads forever", 62 * MINUTE_MS, () => void says.set(b, "Loading")],
])("a master that %s is an error, and the last to take over", async (_name, ms, fault) => {
  await startStandby(b);
  await world.until(() => b.master.running);
  fault();
  await world.pass(ms + 5000);
  expect(b.member.status).toMatchObject(failed);
  expect(b.problems).toContain("has not said that it has loaded");
  a.crash();
  await world.pass(1.5 * world.leaseMs);
  expect(b.roles).not.toContain("Promoting");
  await world.until(() => b.role === "Primary", world.leaseMs);
});

test("the error ends once the master has loaded", async () => {
  await startStandby(b, "a pod");
  await world.until(() => b.problems !== undefined, 3 * MINUTE_MS);
  await load(b);
  expect(b.problems).toBeUndefined();
});

test("a master that loads as primary is starting, until it says that it has loaded", async () => {
  says.set(a, "Loading");
  await world.pass(10 * MINUTE_MS);
  expect(a.member.status.masterStart?.elapsedMs).toBeGreaterThan(9 * MINUTE_MS);
  says.set(a, "Loaded");
  await world.pass(1100);
  expect([a.member.status.masterStart?.elapsedMs, a.master.starts]).toEqual([undefined, 1]);
});

test("an idle restart of a former hot standby gets all of `startupTimeout`", async () => {
  await startStandby(b);
  await load(b);
  a.crash();
  await world.until(() => b.role === "Primary", 30_000);
  await world.pass(60_000);
  b.master.openMs = 100_000;
  b.master.crash({ code: 1, signal: undefined });
  await world.pass(120_000);
  expect([b.role, b.master.starts, b.problems]).toEqual(["Primary", 2, undefined]);
});
