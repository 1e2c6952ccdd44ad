import { expect, test } from "@jest/globals";
import { ManualClock } from "../testing/test-clock.ts";
import { FairQueue } from "./fair-queue.ts";

test("jobs take a fourth of the time, and an address waits for one job of each other one", () => {
  const clock = new ManualClock();
  const queue = new FairQueue(clock);
  const done: string[] = [];
  const add = (address: string): void =>
    queue.add(address, () => (done.push(address), clock.advance(2), true));
  for (let job = 0; job < 1000; job++) for (const address of ["a", "b"]) add(address);
  const before = done.length;
  add("kubelet");
  while (clock.monotonicMs() < 1000) clock.advance(1);
  expect(done.indexOf("kubelet")).toBe(before + 2);
  expect(Math.abs(2 * done.length - 250)).toBeLessThan(10);
});
