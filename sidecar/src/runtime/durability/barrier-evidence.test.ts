import { expect, test } from "@jest/globals";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { BarrierEvidence } from "./barrier-evidence.ts";

type Step = "recordShippedWal" | "recordBarrier" | "recordMasterStart" | number;

test.each<[Step[], string]>([
  [[600], "NoWriteYet"],
  [["recordShippedWal"], "NoWriteYet"],
  [["recordShippedWal", 2], "Async"],
  [["recordShippedWal", "recordBarrier", 600], "Barrier"],
  [["recordBarrier", "recordShippedWal", 30, "recordShippedWal", 600], "Barrier"],
  [["recordBarrier", "recordShippedWal", 60, "recordShippedWal"], "Async"],
  [["recordBarrier", "recordMasterStart"], "NoWriteYet"],
])("%j, with pauses in seconds, shows %s", (steps, reason) => {
  const clock = new ManualClock();
  const evidence = new BarrierEvidence(clock);
  for (const step of steps) {
    if (typeof step === "number") clock.advance(step * 1000);
    else evidence[step]();
  }
  expect(evidence.verdict.reason).toBe(reason);
});
