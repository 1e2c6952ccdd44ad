import { PassThrough } from "node:stream";
import { expect, test } from "@jest/globals";
import { ManualClock } from "../base/testing/test-clock.ts";
import { download } from "./download.ts";
import { ProgressWatch } from "./progress-watch.ts";

const settle = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
const size = 8 << 20;

test("a large body that stops in the middle is given up after a short silence", async () => {
  const clock = new ManualClock();
  const body = new PassThrough();
  const transfer = { callMs: 10_000, minBytesPerSecond: 256 * 1024 };
  const context = { url: "s3://bucket", operation: "get" as const, key: "table" };
  const got = download(
    { clock, transfer, watch: new ProgressWatch(clock) },
    context,
    { maxBytes: size },
    async () => ({
      body,
      length: size,
    }),
  );
  const failed = expect(got).rejects.toMatchObject({ code: "BucketSlowBody", kind: "transient" });
  for (let second = 0; second < 11; second++) {
    await settle();
    if (second < 3) body.write(new Uint8Array(1000));
    await settle();
    clock.advance(1000);
  }
  await failed;
  expect(body.destroyed).toBe(true);
  expect(clock.sleeping).toBe(0);
});
