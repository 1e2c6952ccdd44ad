import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { GatedBucket } from "../../replica/ship/testing/gated-bucket.ts";
import { Bench } from "../../replica/ship/testing/harness.ts";
import { Adoption } from "./adoption.ts";

let bucket: GatedBucket;
let bench: Bench;
let stop: AbortController;

beforeEach(async () => {
  bucket = new GatedBucket();
  bench = await Bench.open({ bucket });
  stop = new AbortController();
});

afterEach(async () => {
  stop.abort();
  await bench.close();
});

test("writes that are acknowledged during the first upload are durable once the adoption is over", async () => {
  const adoption = new Adoption(new SystemClock(), (signal) => bench.shipper.barrier(signal));
  const database = await bench.create();
  await database.put(1);
  await database.flush();
  bucket.shut();
  const ended = adoption.run(stop.signal);
  bench.start();
  await bench.until(() => bucket.waiting > 0);
  // The first checkpoint lacks all of this.
  bench.shipper.recordMasterStart();
  await database.put(1);
  await database.flush();
  const uploads = bucket.waiting;
  bucket.open();
  bucket.shut();
  await bench.until(() => bench.shipper.status.lastCheckpointSlot !== undefined);
  await bench.until(() => bucket.waiting > uploads);
  expect(adoption.phase).toBe("Uploading");
  await database.put(1);
  bucket.open();
  await bench.until(() => adoption.phase !== "Uploading");
  await ended;
  expect(adoption.phase).toBeUndefined();
  expect(await bench.prefixes()).toBe(3n);
});
