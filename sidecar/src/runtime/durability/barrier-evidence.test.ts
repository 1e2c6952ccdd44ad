import { expect, test } from "@jest/globals";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { BarrierEvidence } from "./barrier-evidence.ts";

type Step = "walShipped" | "barrierServed" | "masterStarting" | number;

test.each<[Step[], string]>([
  [[600], "NoWriteYet"],
  [["walShipped"], "NoWriteYet"],
  [["walShipped", 2], "Async"],
  [["walShipped", "barrierServed", 600], "Barrier"],
  [["barrierServed", "walShipped", 30, "walShipped", 600], "Barrier"],
  [["barrierServed", "walShipped", 60, "walShipped"], "Async"],
  [["barrierServed", "masterStarting"], "NoWriteYet"],
])("%j, with pauses in seconds, shows %s", (steps, reason) => {
  const clock = new ManualClock();
  const evidence = new BarrierEvidence(clock);
  for (const step of steps)
    if (typeof step === "number") clock.advance(step * 1000);
    else evidence[step]();
  expect(evidence.verdict.reason).toBe(reason);
});
