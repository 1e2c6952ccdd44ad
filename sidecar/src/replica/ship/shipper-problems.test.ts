import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { shipDefaults } from "./ship-config.ts";
import { afterBarrier, bench } from "./testing/bench-fixture.ts";

afterEach(() => bench.close());

const refused = new MetaMasterError("BucketAccessDenied", "no right to write snapshots");

test("a snapshot that fails is a warning, and is stored at the next interval without a write", async () => {
  const checkpoint = { ...shipDefaults.checkpoint, intervalMs: 300 };
  const database = await afterBarrier(1, { config: { checkpoint } });
  await bench.checkpoint();
  bench.snapshotError = refused;
  await database.flush();
  await expect(bench.checkpoint()).rejects.toMatchObject({ code: "BucketAccessDenied" });
  expect(bench.problems.list()).toMatchObject([
    {
      source: "Retention",
      severity: "Warning",
      code: "BucketAccessDenied",
      message: expect.stringContaining("snapshot of a checkpoint: no right to write snapshots"),
    },
  ]);
  const { position } = bench.writer;
  expect(bench.snapshots.at(-1)?.position).not.toEqual(position);
  // The shipper is idle by then, and has made its last checkpoint for a change.
  await sleep(1000);
  bench.snapshotError = undefined;
  await bench.untilNoProblem();
  expect([bench.snapshots.at(-1)?.position, bench.writer.position]).toEqual([position, position]);
});

test("a state that can't be saved is listed beside another problem, and ends without a write", async () => {
  let isFull = true;
  const save = async (): Promise<void> => {
    if (isFull) throw new MetaMasterError("DiskFull", "no space is left");
  };
  const database = await afterBarrier(1, { state: { save, saveCovered: async () => undefined } });
  bench.snapshotError = refused;
  await expect(bench.checkpoint()).rejects.toThrow("Can't store the snapshot");
  await bench.until(() =>
    bench.hasProblem("Disk", "DiskFull", "Can't save the state of this disk"),
  );
  expect(bench.problems.list()).toMatchObject([
    { source: "Disk", severity: "Error" },
    { source: "Retention" },
  ]);
  isFull = false;
  await bench.until(() => bench.problems.list().length === 1);
  expect(bench.problems.list()).toMatchObject([{ source: "Retention" }]);
  await database.put(1);
  await bench.barrier();
});
