import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { beforeEach, expect, test } from "@jest/globals";
import { SystemRandom } from "../base/system/system-random.ts";
import { ManualClock } from "../base/testing/test-clock.ts";
import { FileBucket } from "./file/file-bucket.ts";
import { ProgressWatch } from "./progress-watch.ts";
import { transferDefaults } from "./transfer.ts";

const settle = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
let clock: ManualClock;
let watch: ProgressWatch;

beforeEach(() => {
  clock = new ManualClock();
  watch = new ProgressWatch(clock);
});

/** A transfer that moves for some time and then shows nothing until it ends. */
async function outcomeOf(key: string, movesMs: number, endsMs: number): Promise<string> {
  const startMs = clock.monotonicMs();
  const ageMs = (): number => clock.monotonicMs() - startMs;
  const ended = Promise.withResolvers<string>();
  let move: (() => void) | undefined;
  let outcome: string | undefined;
  const context = { url: "s3://bucket", operation: "put", key } as const;
  void watch
    .run({ context, signal: undefined }, (_, onProgress) => ((move = onProgress), ended.promise))
    .catch(() => `aborted after ${ageMs()}`)
    .then((found) => (outcome = found));
  for (;;) {
    if (ageMs() < movesMs) move?.();
    if (ageMs() >= endsMs) ended.resolve("done");
    await settle();
    if (outcome !== undefined) return outcome;
    clock.advance(500);
  }
}

test("a transfer is aborted 3 s after its last progress, however long it has taken", async () => {
  expect(await outcomeOf("a", 0, Infinity)).toBe("aborted after 3000");
  expect(await outcomeOf("b", 60_000, Infinity)).toBe("aborted after 63000");
  expect(await outcomeOf("c", 60_000, 61_000)).toBe("done");
  expect(clock.sleeping).toBe(0);
});

test("an upload whose progress is hidden succeeds in the end, and the next ones at once", async () => {
  expect(await outcomeOf("slow", 0, 10_000)).toBe("aborted after 3000");
  expect(await outcomeOf("fast", 0, 0)).toBe("done");
  expect(await outcomeOf("slow", 0, 10_000)).toBe("aborted after 6000");
  expect(await outcomeOf("slow", 0, 10_000)).toBe("done");
  expect(await outcomeOf("next", 0, 10_000)).toBe("done");
  for (let fast = 0; fast < 30; fast++) await outcomeOf("fast", 0, 0);
  expect(await outcomeOf("hung", 0, Infinity)).toBe("aborted after 3000");
});

test("a folder gives up a copy that hangs, and doesn't wait for a FIFO", async () => {
  const root = mkdtempSync(join(tmpdir(), "mm-hung-"));
  try {
    const config = { root, prefix: "", temporaryMaxAgeMs: 1e9, ...transferDefaults };
    const bucket = await FileBucket.open(config, { clock, random: new SystemRandom() });
    execFileSync("mkfifo", [join(root, "fifo")]);
    expect(await bucket.get("fifo", { maxBytes: 9 })).toBeUndefined();
    const reading = Promise.withResolvers<void>();
    const hung = Promise.withResolvers<never>();
    const read = (): Promise<never> => (reading.resolve(), hung.promise);
    const failed = expect(bucket.put("table", { size: 4 << 20, read }, {})).rejects.toThrow(
      "no progress for 3500 ms",
    );
    await reading.promise;
    for (let check = 0; check < 7; check++) clock.advance(500);
    await failed;
    hung.reject(new Error("the test has ended"));
  } finally {
    rmSync(root, { recursive: true, maxRetries: 5 });
  }
});
