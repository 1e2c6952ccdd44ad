import { expect, test } from "@jest/globals";
import { downtimeMs, phasesOf } from "../../../../api/src/takeover.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { FailoverTimer } from "./failover-record.ts";

// The steps are a second apart. The label comes before the health check with `gate: RoleAware`,
// and a master can write before any client reaches it.
test.each([
  [["recordOpened", "recordInService", "recordFirstWrite"], 1000, 1000, 1000],
  [["recordOpened", "recordFirstWrite", "recordInService"], 1000, 2000, 0],
  [["recordInService", "recordOpened", "recordFirstWrite"], 2000, 0, 1000],
  [["recordOpened", "recordInService", "recordInService"], 1000, 1000, undefined],
  [["recordOpened", "recordFirstWrite"], 1000, undefined, 1000],
] as const)("the phases don't overlap after %j", (steps, open, service, firstWrite) => {
  const clock = new ManualClock();
  const timer = new FailoverTimer(clock, {
    reason: "Released",
    stopMs: 7,
    detectMs: 0,
    leaseMs: 0,
  });
  for (const step of steps) {
    clock.advance(1000);
    timer[step]();
  }

  const phases = phasesOf(timer.toRecord({ from: "a", to: "b", epoch: 2, slot: 9 }));
  const early = { stop: 7, detect: 0, lease: 0, drain: 0, claim: 0 };
  expect(phases).toEqual({ ...early, open, service, firstWrite });
  expect(downtimeMs(phases)).toBe(7 + open + (service ?? 0));
});

// The master is healthy after 1 s, and in the Service after 2 s. The barrier returns after 5 s.
test.each([
  { waitedMs: 0, firstWrite: 3000, firstReply: 0 },
  { waitedMs: 2500, firstWrite: 500, firstReply: 2500 },
  { waitedMs: 3500, firstWrite: 0, firstReply: 3000 },
])("a first reply that has waited $waitedMs ms counts as downtime", ({ waitedMs, ...expected }) => {
  const clock = new ManualClock();
  const timer = new FailoverTimer(clock, { reason: "Released", detectMs: 0, leaseMs: 0 });
  expect(timer.recordFirstReply(0)).toBe(false);
  clock.advance(1000);
  timer.recordOpened();
  clock.advance(1000);
  timer.recordInService();
  clock.advance(3000);
  timer.recordFirstWrite();
  expect(timer.recordFirstReply(waitedMs)).toBe(true);
  expect(timer.recordFirstReply(9000)).toBe(false);

  const phases = phasesOf(timer.toRecord({ from: "a", to: "b", epoch: 2, slot: 9 }));
  expect(phases).toMatchObject(expected);
  expect(downtimeMs(phases)).toBe(2000 + expected.firstReply);
});
