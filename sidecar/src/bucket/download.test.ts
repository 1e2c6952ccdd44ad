import { PassThrough } from "node:stream";
import { expect, test } from "@jest/globals";
import { ManualClock } from "../base/testing/test-clock.ts";
import { download } from "./download.ts";
import { ProgressWatch } from "./progress-watch.ts";
import { transferDefaults } from "./transfer.ts";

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

test("a body that shares a slow link with seven others arrives, and shows its progress", async () => {
  const clock = new ManualClock();
  const body = new PassThrough();
  const bytesPerSecond = (256 * 1024) / 8;
  let received = 0;
  const got = download(
    { clock, transfer: transferDefaults, watch: new ProgressWatch(clock) },
    { url: "s3://bucket", operation: "get", key: "table" },
    { maxBytes: size, onReceived: (bytes) => (received += bytes) },
    async () => ({ body, length: size }),
  );
  for (let sent = bytesPerSecond; sent <= size; sent += bytesPerSecond) {
    await settle();
    body.write(new Uint8Array(bytesPerSecond));
    await settle();
    expect(received).toBe(sent);
    clock.advance(1000);
  }
  body.end();
  expect(await got).toHaveLength(size);
});
