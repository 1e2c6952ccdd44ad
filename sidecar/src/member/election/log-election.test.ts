import { expect, test } from "@jest/globals";
import { SystemRandom } from "../../base/system/system-random.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { LogElection } from "./log-election.ts";
import { electionContract } from "./testing/election-contract.ts";
import { SimulatedContender, SimulatedElections } from "./testing/contender.ts";
import { silent } from "../../base/testing/silent-logger.ts";

class LogWorld extends SimulatedElections {
  override contender(name: string): SimulatedContender {
    const place = this.place(name);
    const election = new LogElection(
      { member: name, leaseMs: this.leaseMs },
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

async function withSuccessor() {
  const world = new LogWorld();
  const contender = world.contender("a");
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

test("a grant shortens the deadlines at once, and without the next one the leader pauses", async () => {
  const { world, contender } = await withSuccessor();
  const grantedMs = world.nowMs;
  await world.pass(100);
  contender.appended(0);
  await world.until(() => !contender.leads);
  expect(contender.ended).toBeUndefined();
  expect(world.nowMs).toBeLessThan(grantedMs + 250);
  expect(contender.deadMs).toBeCloseTo(grantedMs + 250);
  contender.granted(300);
  expect(contender.leads).toBe(true);
  world.close();
});

test("after the successor is dropped, the lease counts again", async () => {
  const { world, contender } = await withSuccessor();
  await world.pass(150);
  contender.granted(undefined);
  expect(contender.deadMs).toBeGreaterThan(world.nowMs + world.leaseMs / 3);
  await world.pass(2 * world.leaseMs);
  expect(contender.leads).toBe(true);
  world.close();
});

test("an idle log is polled ten times in a lease, so a longer lease costs less", () => {
  const clock = new ManualClock();
  const delayMs = (leaseMs: number): number => {
    const config = { member: "a", leaseMs };
    const election = new LogElection(config, { clock, random: new SystemRandom(), logger: silent });
    return election.pollDelayMs(clock.monotonicMs() + 2000);
  };
  expect([delayMs(4000), delayMs(15_000)]).toEqual([400, 1500]);
});

electionContract("through the log", () => new LogWorld());
