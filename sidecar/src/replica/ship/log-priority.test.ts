import { setTimeout as sleep } from "node:timers/promises";
import { expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { Lag } from "./lag.ts";
import { GatedBucket } from "./testing/gated-bucket.ts";
import { Bench } from "./testing/harness.ts";
import { LogPriority } from "./log-priority.ts";

const CONFIG = { wal: { maxDelayMs: 500 }, backlogBytesMax: 1000 };

test.each([
  { log: "is behind", bytes: 5000, ageMs: 1001, isUploading: true, sentBytes: 800 },
  { log: "catches up sooner", bytes: 1300, ageMs: 1001, isUploading: true, sentBytes: 300 },
  { log: "is busy but on time", bytes: 5000, ageMs: 1000, isUploading: true, sentBytes: 0 },
  { log: "is late with little to send", bytes: 1000, ageMs: 9000, isUploading: true, sentBytes: 0 },
  { log: "waits for a table", bytes: 5000, ageMs: 9000, isUploading: false, sentBytes: 0 },
])(
  "if the log $log, it sends $sentBytes bytes before 100 bytes of a table",
  async ({ bytes, ageMs, isUploading, sentBytes }) => {
    const lag = new Lag();
    lag.recordSeen(bytes, 0);
    const clock = Object.assign(new SystemClock(), {
      monotonicMs: () => ageMs,
      sleep: async () => lag.recordSettled(100),
    });
    const priority = new LogPriority(CONFIG, { clock, lag, appendQueue: { isUploading } });
    await priority.waitForTurn(100, AbortSignal.timeout(5000));
    expect(lag.settledBytes).toBe(sentBytes);
  },
);

test("a new table is not read for its upload until the log has caught up", async () => {
  const bucket = new GatedBucket();
  const bench = await Bench.open({ bucket, config: { backlogBytesMax: 0 } });
  try {
    const database = await bench.create();
    bench.start();
    await bench.barrier();
    const before = bench.shipper.status.uploadedBytes;

    bench.writer.away();
    await database.put(5);
    await bench.until(() => bench.shipper.status.durableLagSeconds > 0.6);
    await database.flush();
    await bench.until(() => bucket.waiting > 0);
    await sleep(200);
    expect(bench.shipper.status.uploadedBytes).toBe(before);

    bench.writer.back();
    await bench.until(() => bench.shipper.status.uploadedBytes > before);
  } finally {
    await bench.close();
  }
});
