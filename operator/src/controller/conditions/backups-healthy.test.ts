import { expect, test } from "@jest/globals";
import { findCondition, type RunStatus } from "../../../../crds/src/index.ts";
import { member, status } from "../../testing/test-status.ts";

const members = [member(0, "Primary"), member(1, "Standby")];
const spec = { backup: { bucket: { url: "s3://backups/meta" }, schedule: "@daily" } };
const lastSuccess = { job: "j", startTime: "", time: "" };
const pending: RunStatus = { state: "Pending", store: "s", schedule: "@daily" };
const good: RunStatus = { ...pending, state: "Succeeded", lastSuccess };
const bad = (state: RunStatus["state"]): RunStatus => ({ ...good, state, message: "The cause." });

test.each([
  ["no run yet", { backup: pending }, "Unknown", "Healthy"],
  ["only a drill", { backup: pending, drill: good }, "Unknown", "Healthy"],
  ["a backup", { backup: good, drill: pending }, "True", "Healthy"],
  ...(["Failed", "Blocked", "Missed", "Invalid"] as const).flatMap((state) => [
    [
      `a backup that is ${state}`,
      { backup: bad(state), drill: good },
      "False",
      "BackupsFailing",
    ] as const,
    [
      `a drill that is ${state}`,
      { backup: good, drill: bad(state) },
      "False",
      "BackupsFailing",
    ] as const,
  ]),
] as const)("BackupsHealthy with %s", (_what, runs, expected, phase) => {
  const result = status(members, { spec, runs });
  const condition = findCondition(result, "BackupsHealthy");
  expect([condition?.status, result.phase]).toEqual([expected, phase]);
  expect(condition?.message.startsWith("The cause.")).toBe(expected === "False");
  expect(findCondition(result, "Ready")?.status).toBe("True");
});

test("a cluster without spec.backup doesn't have the condition", () => {
  expect(findCondition(status(members), "BackupsHealthy")).toBeUndefined();
});
