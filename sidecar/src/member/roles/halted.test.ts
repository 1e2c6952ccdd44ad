import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError, type ErrorCode } from "../../base/errors.ts";
import { modelReconcile } from "../testing/model-replica.ts";
import { memoryReader } from "../testing/memory-log.ts";
import { World, type Machine } from "../testing/member-world.ts";

let world: World;
let a: Machine;
beforeEach(() => {
  world = new World();
  a = world.machine("a");
});
afterEach(() => world.close());

function startWithout(code: ErrorCode, tries: number, details = {}): void {
  let left = tries;
  a.start(
    { haltRetry: { minMs: 5000, maxMs: 60_000 } },
    {
      reconcile: (signal) =>
        left-- > 0
          ? Promise.reject(new MetaMasterError(code, "an object is missing", { details }))
          : modelReconcile(a.disk, memoryReader(world.log, "a", a.clock), signal),
    },
  );
}

test("a halt because of a missing object ends by itself once the object is back", async () => {
  startWithout("LogGap", 3);
  await world.until(() => a.role === "Halted");
  expect(a.records.halt).toMatchObject({ reason: "LogGap" });
  const sinceMs = world.scheduler.nowMs;
  await world.until(() => a.role === "Primary");
  // After 5, 10 and 20 seconds.
  expect(world.scheduler.nowMs - sinceMs).toBeGreaterThan(30_000);
  expect(a.records.halt).toBeUndefined();
});

test("a halt because of an invalid history waits for a person", async () => {
  startWithout("HistoryInvalid", 1);
  await world.until(() => a.role === "Halted");
  await world.pass(24 * 3_600_000);
  expect(a.role).toBe("Halted");
});

test.each([
  ["ends by itself if the log is still there", true, "Primary"],
  ["waits for a person if the prefix was emptied", false, "Halted"],
])("a halt because cluster.json is gone %s", async (_, hasLog, role) => {
  startWithout("ClusterDeleted", 1, { hasLog });
  await world.until(() => a.role === "Halted");
  await world.pass(120_000);
  expect(a.role).toBe(role);
});
