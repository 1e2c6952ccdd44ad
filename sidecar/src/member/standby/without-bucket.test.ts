import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { makeOld } from "../../../sim/outage/old-standby.ts";
import { codeOf } from "../../base/testing/error-code.ts";
import { World, type Machine } from "../testing/member-world.ts";

// The scenario `LongOutage` of the simulator has the table of all further faults.

const { signal } = new AbortController();
let world: World;
let a: Machine;
let b: Machine;
let c: Machine;

beforeEach(async () => {
  world = new World(15_000);
  a = world.machine("a");
  b = world.machine("b");
  c = world.machine("c");
});

afterEach(() => world.close());

function cutOff(...machines: Machine[]): void {
  for (const { name } of machines) world.log.cutOff.add(name);
}

/** Writes a row, and expects its acknowledgement within a second. */
async function write(row: string): Promise<void> {
  a.write(row);
  await world.settle(a.member.barrier(signal), 1000);
}

test("a primary that has had no write yet takes its first one without the bucket", async () => {
  await world.startPair(a, b);
  cutOff(a, b);
  await world.pass(600_000);
  await write("first");
  world.log.cutOff.clear();
  await world.until(() => world.rows.length === 1);
  expect([world.rows, a.member.status.fencedTotal]).toEqual([["first"], 0]);
});

test.each([
  ["crashes", (machine: Machine) => machine.crash()],
  ["is stopped", (machine: Machine) => machine.stop.abort()],
])("a successor that %s in an outage continues after its restart", async (_, end) => {
  await world.startPair(a, b);
  cutOff(a, b);
  await write("first");
  await world.pass(3000);
  end(b);
  await world.pass(60_000);
  expect(a.master.isPaused).toBe(true);

  b.crash();
  b.start();
  await world.until(() => !a.master.isPaused, 1000);
  await write("second");
  a.crash();
  world.log.cutOff.clear();
  await world.until(() => b.role === "Primary");
  expect(b.disk.rows).toEqual(["first", "second"]);
});

test("a successor that has sent its release never grants again, even after a restart", async () => {
  await world.startPair(a, b);
  cutOff(a);
  await write("first");
  await world.pass(3000);
  b.peer.partition("both");
  await world.until(() => world.log.last?.header.by !== undefined);

  b.crash();
  cutOff(b);
  b.peer.partition("none");
  b.start();
  await world.pass(60_000);
  expect([a.role, a.master.isPaused]).toEqual(["Primary", true]);
});

test.each([
  [true, "the successor takes over after the detection time"],
  [false, "it keeps trying to upload"],
])(
  "a primary that alone lacks the bucket is stopped (protected: %s), and %s",
  async (isProtected) => {
    a.start({}, { hooks: { protectsWrites: () => isProtected } });
    await world.until(() => a.role === "Primary");
    b.start();
    await world.until(() => a.member.status.successor?.hasTails === true);
    await world.pass(1000);
    cutOff(a);
    await write("first");
    await world.pass(6000);

    a.stop.abort();
    await world.pass(7000);
    expect([a.end !== undefined, b.role]).toEqual(
      isProtected ? [true, "Primary"] : [false, "Standby"],
    );
    await world.until(() => b.role === "Primary", 120_000);
    expect(b.disk.rows).toEqual(["first"]);
  },
);

test("accept-loss is refused beside a pair that serves, and not advised", async () => {
  await world.startPair(a, b);
  cutOff(a, b);
  c.start();
  await world.pass(120_000);
  await write("first");
  expect(c.member.status.successor?.waitsFor).toBeUndefined();
  const accepted = c.member.acceptLoss(world.log.entries.length - 1, signal);
  expect(await codeOf(accepted)).toBe("AcceptLossRefused");

  a.crash();
  b.crash();
  await world.until(() => c.member.status.successor?.waitsFor !== undefined, 10_000);
});

test("a standby of version 0.4.0 becomes the successor only without a tail", async () => {
  makeOld(b);
  await world.startPair(a, b);
  expect(a.member.status.successor).toMatchObject({ member: "b", hasTails: false });
});

test("beside such a standby, a primary doesn't lead without the bucket, even after it has left", async () => {
  await world.startPair(a, b);
  makeOld(c);
  c.start();
  await world.pass(10_000);
  cutOff(a, b, c);
  await world.pass(6000);
  c.crash();
  await world.pass(10_000);
  expect(a.master.isPaused).toBe(true);

  world.log.cutOff.clear();
  await world.pass(20_000);
  cutOff(a, b);
  await world.pass(60_000);
  await write("after the upgrade");
});
