import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../base/errors.ts";
import { defaultMemberConfig } from "./testing/default-config.ts";
import { World, type Machine } from "./testing/member-world.ts";

const never = new AbortController().signal;
const denied = new MetaMasterError("BucketAccessDenied", "The key is wrong.");

let world: World;
let primary: Machine;
let successor: Machine;
let third: Machine;

beforeEach(async () => {
  world = new World();
  primary = world.machine("a");
  successor = world.machine("b");
  third = world.machine("c");
  const { settings } = defaultMemberConfig({ member: "a", nonce: "" }, world.leaseMs);
  await world.startPair(primary, successor, { settings: { ...settings, durability: "OnSync" } });
  await world.until(() => primary.member.status.successor?.hasTails === true);
  third.start();
  await world.until(() => third.role === "Standby");
});

afterEach(() => world.close());

async function beginOutage(): Promise<void> {
  for (const name of world.machines.keys()) world.log.cutOff.add(name);
  primary.shipper?.problems.childUntil().set("Log", denied);
  await world.pass(20_000);
}

async function write(row = "row"): Promise<void> {
  primary.write(row);
  await world.settle(primary.member.barrier(never), 5000);
}

/** Ends an outage whose backlog is small, but takes several leases to upload. */
async function beginUpload(): Promise<void> {
  await beginOutage();
  for (let count = 0; count < 60; count++) {
    await write();
    await world.pass(11_000);
  }
  world.log.latencyMs = 200;
  world.log.cutOff.clear();
  await world.pass(1000);
}

function restartSuccessor(error: Error): void {
  successor.crash();
  successor.connectError = error;
  successor.start();
}

const holders = () => [primary, successor, third].map(({ member }) => member.holdsBacklog());

test("the primary and its successor hold a backlog only because of an outage", async () => {
  await write();
  expect(holders()).toEqual([false, false, false]);

  await beginOutage();
  expect(holders()).toEqual([true, true, false]);

  world.log.cutOff.clear();
  await world.pass(20_000);
  expect(holders()).toEqual([false, false, false]);
});

test("both hold the backlog until its upload has ended, however long that takes", async () => {
  await beginUpload();
  const sinceMs = world.scheduler.nowMs;
  while (primary.member.holdsBacklog()) {
    expect(successor.member.holdsBacklog()).toBe(true);
    await world.pass(100);
  }
  expect(world.scheduler.nowMs - sinceMs).toBeGreaterThan(2 * world.leaseMs);
});

test("a successor that is stopped during the upload stays until it is dropped", async () => {
  await beginUpload();
  successor.stop.abort();
  while (world.successor === successor) {
    expect(primary.master.isPaused).toBe(false);
    await world.pass(100);
  }
  await world.until(() => successor.end !== undefined, 1000);
});

test.each([
  ["an outage", beginOutage],
  ["the upload after it", beginUpload],
])("a switchover is refused at once during %s", async (_, begin) => {
  await begin();
  const refused = primary.member.switchover({}, never).catch((error: Error) => error.message);
  expect(await world.settle(refused, 10)).toMatch(/^The bucket is unavailable, or still lacks/);
});

test("an outage doesn't excuse the master while the tails acknowledge its writes", async () => {
  await beginOutage();
  const sinceMs = primary.member.masterClock.monotonicMs();
  await write();
  expect(primary.member.isHeld(sinceMs)).toBe(false);

  primary.master.isFrozen = true;
  await world.until(() => primary.master.ends.length > 0, 120_000);
});

test("an outage excuses the master while its barrier waits for the bucket", async () => {
  await beginOutage();
  primary.write("too large for a piece".repeat(2000));
  primary.member.barrier(never).catch(() => undefined);
  primary.master.isFrozen = true;
  await world.pass(120_000);
  expect(primary.member.isHeld(primary.member.masterClock.monotonicMs())).toBe(true);
  expect(primary.master.ends).toEqual([]);
});

test("a successor that restarts while access to the bucket is denied keeps the writes going", async () => {
  await beginOutage();
  restartSuccessor(denied);
  await world.pass(60_000);
  expect(successor.failure).toBeUndefined();
  expect(successor.member.problems).toMatchObject([{ source: "Sync", code: denied.code }]);
  expect(holders()).toEqual([true, true, false]);
  await write();
});

test("a restarted successor exits on denied access once the primary no longer needs it", async () => {
  await beginOutage();
  restartSuccessor(denied);
  await world.pass(5000);
  world.log.cutOff.clear();
  await world.until(() => successor.failure !== undefined);
  expect(successor.failure).toBe(denied);
});

test("a successor that can't take over from a lost primary is free once the bucket is back", async () => {
  await beginOutage();
  successor.master.ineligibleReason = new MetaMasterError("MasterNotHeld", "It doesn't wait.");
  primary.crash();
  await world.pass(20_000);
  expect(successor.member.holdsBacklog()).toBe(true);

  world.log.cutOff.clear();
  await world.pass(5000);
  expect(successor.member.holdsBacklog()).toBe(false);
});
