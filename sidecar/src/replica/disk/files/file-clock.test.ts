import { expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../../base/system/node-file-system.ts";
import { FileClock, isSettledAt } from "./file-clock.ts";

test("a disk that can't be written doesn't keep the last writes from the bucket", async () => {
  const now = await new FileClock(new NodeFileSystem(), "/proc/clock").now();
  expect(now).toBeUndefined();
  expect(isSettledAt({ device: 1, modifiedNs: 1n } as never, now)).toBe(false);
});
