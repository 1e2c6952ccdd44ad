import { expect, test } from "@jest/globals";
import { ManualClock } from "../../../base/testing/test-clock.ts";
import { UploadProgress } from "./upload-progress.ts";

test("a repeated upload is progress only after this member has given up the first one", async () => {
  const progress = new UploadProgress(new ManualClock());
  const send = (end: number): Promise<void> => progress.measure("a", async (onRead) => onRead(end));
  await send(100);
  await send(60);
  expect(progress.bytes).toBe(100);
  progress.startOver();
  await send(60);
  expect(progress.bytes).toBe(160);
});

test("the time left follows from the rate while uploads ran", async () => {
  const clock = new ManualClock();
  const progress = new UploadProgress(clock);
  expect(progress.secondsFor(1000)).toBeUndefined();
  await progress.measure("a", async (onRead) => {
    clock.advance(4000);
    onRead(400);
  });
  clock.advance(60_000);
  expect(progress.secondsFor(1000)).toBe(10);
});
