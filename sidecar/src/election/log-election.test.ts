import { expect, test } from "@jest/globals";
import { SystemRandom } from "../base/system/system-random.ts";
import { ManualClock } from "../base/testing/test-clock.ts";
import { LogElection } from "./log-election.ts";
import { electionContract } from "./testing/election-contract.ts";
import { SimulatedContender, SimulatedElections } from "./testing/contender.ts";
import { silent } from "../base/testing/silent-logger.ts";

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
  // A watchdog leaves out extensions that are a small part of its lease: of one that began long ago
  // that would be too much.
  expect(contender.longestMs).toBeLessThanOrEqual(world.leaseMs);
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
