import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { World, type Machine } from "../testing/member-world.ts";

const never = new AbortController().signal;
const HOUR_MS = 3_600_000;

let world: World;
let a: Machine;
/** The calls of the hook `turnClientsAway`. */
let turnedAway: boolean[];
let isEvicted: boolean;

beforeEach(async () => {
  world = new World();
  a = world.machine("a");
  turnedAway = [];
  isEvicted = false;
  const turnClientsAway = (isOn: boolean): void => void turnedAway.push(isOn);
  a.start({}, { hooks: { turnClientsAway, isMasterEvicted: () => isEvicted } });
  await world.until(() => a.role === "Primary");
});

afterEach(() => world.close());

async function pauseByOutage(): Promise<void> {
  world.log.cutOff.add("a");
  await world.until(() => a.member.masterClock.isPaused);
}

async function endOutage(): Promise<void> {
  world.log.cutOff.delete("a");
  await world.until(() => !a.member.masterClock.isPaused);
}

test("the status reports a pause, and the same master continues after it", async () => {
  await pauseByOutage();
  await world.pass(20 * world.leaseMs);
  expect(a.master.isPaused).toBe(true);
  expect(a.member.problems[0]).toMatchObject({
    source: "Master",
    code: "MasterPaused",
    message: expect.stringMatching(/paused since 20.*Z, because the primary could not renew/),
  });

  await endOutage();
  await world.pass(20 * world.leaseMs);
  expect([a.master.epochs, a.master.ends, a.member.problems]).toEqual([[1], [], []]);
  expect(a.member.status.pauses).toBe(1);
  expect(a.lines.join("\n")).toContain("The master continues after a pause of");
});

test("a master outlasts a sidecar that is frozen for an hour", async () => {
  a.process.freeze();
  a.clock.after(HOUR_MS + 1, () => undefined);
  await world.pass(HOUR_MS);
  a.process.thaw();
  await world.pass(20 * world.leaseMs);
  expect([a.master.epochs, a.master.ends, a.master.isPaused]).toEqual([[1], [], false]);
  expect(a.lines.join("\n")).toContain("because its sidecar has stalled");
  expect(turnedAway).not.toContain(true);
});

test("clients are turned away after a lease, until the master continues", async () => {
  await pauseByOutage();
  await world.pass(0.9 * world.leaseMs);
  expect(turnedAway).toEqual([]);
  await world.pass(0.2 * world.leaseMs);
  expect(turnedAway).toEqual([true]);
  await endOutage();
  expect(turnedAway).toEqual([true, false]);
});

test("a barrier waits during a pause, even if it has nothing to upload", async () => {
  await pauseByOutage();
  let isAnswered = false;
  const barrier = a.member.barrier(never).finally(() => (isAnswered = true));
  await world.pass(5 * world.leaseMs);
  expect(isAnswered).toBe(false);
  await endOutage();
  await expect(world.settle(barrier)).resolves.toBeDefined();
});

test("a master that exits during a pause is started again only after it", async () => {
  await pauseByOutage();
  a.master.crash({ code: 1, signal: undefined });
  await world.pass(20 * world.leaseMs);
  expect(a.master.starts).toBe(1);
  await endOutage();
  await world.until(() => a.master.running);
  expect(a.master.epochs).toEqual([1, 1]);
});

test("a stop kills a paused master at once, and still ships its writes", async () => {
  await pauseByOutage();
  a.write("row");
  a.stop.abort(new Error("SIGTERM"));
  await world.until(() => !a.master.running, 100);
  expect(a.master.ends[0]?.exit.signal).toBe("SIGKILL");

  world.log.cutOff.delete("a");
  await world.until(() => a.end !== undefined);
  expect([world.rows, world.log.last?.header.kind]).toEqual([["row"], "release"]);
});

test("a paused master is killed when its pod is deleted", async () => {
  await pauseByOutage();
  isEvicted = true;
  await world.until(() => !a.master.running, world.leaseMs / 10);
  expect(a.master.ends[0]?.exit.signal).toBe("SIGKILL");
});

test("the only member ends a term that is stuck, instead of staying paused", async () => {
  a.master.stop = () => Promise.withResolvers<never>().promise;
  a.master.sick = true;
  await world.until(() => !a.master.running, 600_000);
  expect(a.lines.join("\n")).toContain("after too long in the phase Restarting");
});
