import { expect, test } from "@jest/globals";
import { SystemRandom } from "../../base/system/system-random.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { LogElection } from "./log-election.ts";
import { electionContract } from "./testing/election-contract.ts";
import { SimulatedContender, SimulatedElections } from "./testing/contender.ts";
import { silent } from "../../base/testing/silent-logger.ts";

class LogWorld extends SimulatedElections {
  override contender(name: string, onBucketLoss: "Fence" | "Hold" = "Fence"): SimulatedContender {
    const place = this.place(name);
    const election = new LogElection(
      { member: name, leaseMs: this.leaseMs, onBucketLoss },
      { clock: place.clock, random: this.random.stream(name), logger: silent },
    );
    return this.keep(new SimulatedContender(this, name, place, election));
  }
}

test("a durable entry extends leadership at once, so that a waiting barrier can succeed", async () => {
  const world = new LogWorld();
  const contender = world.contender("a");
  contender.stand();
  await world.until(() => contender.leads);
  await world.pass(world.leaseMs / 6);
  const before = contender.provenUntilMs ?? Infinity;
  contender.appended(5);
  expect(contender.provenUntilMs).toBe(world.nowMs - 5 + (world.leaseMs * 2) / 3);
  expect(contender.provenUntilMs).toBeGreaterThan(before);
  world.close();
});

test("with Hold the watchdog keeps getting the same short lease while the bucket is away", async () => {
  const world = new LogWorld();
  const contender = world.contender("a", "Hold");
  contender.stand();
  await world.until(() => contender.leads);
  contender.cutOff(true);
  for (let leases = 0; leases < 100; leases++) {
    await world.pass(world.leaseMs);
    expect(contender.deadMs).toBeGreaterThan(world.nowMs + world.leaseMs / 2);
  }
  expect(contender.leads).toBe(true);
  expect(contender.provenUntilMs).toBeLessThan(world.leaseMs * 2);
  expect(contender.longestMs).toBeLessThanOrEqual(world.leaseMs);
  world.close();
});

async function withSuccessor(onBucketLoss: "Fence" | "Hold") {
  const world = new LogWorld();
  const contender = world.contender("a", onBucketLoss);
  contender.stand();
  await world.until(() => contender.leads);
  for (let pings = 0; pings < 200; pings++) {
    await world.pass(20);
    contender.granted(300);
    expect(contender.provenUntilMs).toBeCloseTo(world.nowMs + 200);
    expect(contender.deadMs).toBeCloseTo(world.nowMs + 250);
  }
  return { world, contender };
}

test("a grant shortens the deadlines at once, and without the next one the term ends", async () => {
  const { world, contender } = await withSuccessor("Fence");
  const grantedMs = world.nowMs;
  await world.pass(100);
  contender.appended(0);
  await world.until(() => !contender.leads);
  expect(contender.ended?.reason).toBe("GrantExpired");
  expect(world.nowMs).toBeLessThan(grantedMs + 250);
  expect(contender.deadMs).toBeCloseTo(grantedMs + 250);
  world.close();
});

test("after the successor is dropped, the lease counts again", async () => {
  const { world, contender } = await withSuccessor("Fence");
  await world.pass(150);
  contender.granted(undefined);
  expect(contender.deadMs).toBeGreaterThan(world.nowMs + world.leaseMs / 3);
  await world.pass(2 * world.leaseMs);
  expect(contender.leads).toBe(true);
  world.close();
});

test("with Hold an expired grant ends the barriers, and no entry takes the excuse back", async () => {
  const { world, contender } = await withSuccessor("Hold");
  const grantedMs = world.nowMs;
  for (let entries = 0; entries < 20; entries++) {
    await world.pass(240);
    expect(contender.deadMs).toBeGreaterThan(world.nowMs + 240);
    contender.appended(0);
    expect(contender.deadMs).toBeGreaterThan(world.nowMs + 240);
  }
  expect(contender.leads).toBe(true);
  expect(contender.provenUntilMs).toBeCloseTo(grantedMs + 200);
  world.close();
});

test("an idle log is polled ten times in a lease, so a longer lease costs less", () => {
  const clock = new ManualClock();
  const delayMs = (leaseMs: number): number => {
    const config = { member: "a", leaseMs, onBucketLoss: "Fence" } as const;
    const election = new LogElection(config, { clock, random: new SystemRandom(), logger: silent });
    return election.pollDelayMs(clock.monotonicMs() + 2000);
  };
  expect([delayMs(4000), delayMs(15_000)]).toEqual([400, 1500]);
});

electionContract("through the log", () => new LogWorld());
