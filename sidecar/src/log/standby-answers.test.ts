import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { SystemClock } from "../base/system/system-clock.ts";
import { SystemRandom } from "../base/system/system-random.ts";
import type { Bucket } from "../bucket/bucket.ts";
import { openBucket } from "../bucket/open.ts";
import { STANDBY_PREFIX } from "./format/entry.ts";
import { BucketStandbyAnswers } from "./standby-answers.ts";

const never = new AbortController().signal;
let folder: string;
let bucket: Bucket;

beforeEach(async () => {
  folder = mkdtempSync(join(tmpdir(), "metamaster-standby-answers-"));
  const parts = {
    clock: new SystemClock(),
    random: new SystemRandom(),
    onRetry: () => undefined,
    onRejected: () => undefined,
  };
  bucket = await openBucket({ url: `file://${folder}` }, parts);
});

afterEach(async () => {
  await bucket.close();
  rmSync(folder, { recursive: true, force: true });
});

test("present returns each member once, for one entry only", async () => {
  const answers = new BucketStandbyAnswers(bucket);
  expect(await answers.present(7, never)).toEqual([]);
  for (const name of ["gamma", "beta-1.x", "gamma"]) await answers.answer(7, name, never);
  await answers.answer(70, "other", never);
  expect(await answers.present(7, never)).toEqual(["beta-1.x", "gamma"]);
  expect(await answers.present(70, never)).toEqual(["other"]);
});

test("a refusal is no answer, and belongs to one entry", async () => {
  const answers = new BucketStandbyAnswers(bucket);
  const refusal = { member: "beta-1.x", code: "DiskFull" };
  expect(await answers.refusals("Newest", never)).toEqual([]);
  await answers.prove(3, "c0ffee", never);
  await answers.refuse(7, refusal, never);
  expect(await answers.present(7, never)).toEqual([]);
  expect(await answers.refusals("Newest", never)).toEqual([refusal]);
  await answers.answer(70, "gamma", never);
  expect(await answers.refusals("Newest", never)).toEqual([]);
  expect(await answers.refusals(7, never)).toEqual([refusal]);
});

test("clearBefore keeps the answers to the current entry", async () => {
  const answers = new BucketStandbyAnswers(bucket);
  for (const slot of [7, 9, 100]) await answers.answer(slot, "beta", never);
  await answers.clearBefore(100, never);
  const { objects } = await bucket.list(STANDBY_PREFIX, {});
  expect(objects.map(({ key }) => key)).toEqual([
    `${STANDBY_PREFIX}${"100".padStart(20, "0")}/beta`,
  ]);
});
