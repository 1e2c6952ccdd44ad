import { expect, test } from "@jest/globals";
import { JumpingClock } from "../base/testing/test-clock.ts";
import { SystemRandom } from "../base/system/system-random.ts";
import { bytesSource } from "./byte-source.ts";
import type { ListedObject } from "./bucket.ts";
import { probeBucket } from "./probe.ts";
import { SplitBucket } from "./split-bucket.ts";
import { bucketContract } from "./testing/bucket-contract.ts";
import { MemoryBucket } from "./testing/memory-bucket.ts";

function stores(): { main: MemoryBucket; log: MemoryBucket; bucket: SplitBucket } {
  const [main, log] = [new MemoryBucket("memory://main"), new MemoryBucket("memory://log")];
  return { main, log, bucket: new SplitBucket(main, log) };
}

bucketContract(
  "two stores",
  async () => {
    const { bucket } = stores();
    return { bucket, other: bucket, dispose: () => bucket.close() };
  },
  { largeBytes: 3_000_000, manyObjects: 1_500 },
);

test("a listing joins both stores in byte order, and hides log keys in the main one", async () => {
  const { main, log, bucket } = stores();
  const keys = ["a/1", "a/2", "log-owner/x", "log/1", "log/2", "log/3", "loh", "snapshots/1"];
  for (const key of keys) await bucket.put(key, bytesSource(Buffer.from("x")), {});
  for (const key of ["log/0", "log/9"]) main.poke(key, Buffer.from("not the log"));
  log.poke("tables/1", Buffer.from("not a table"));
  expect(log.entries().map(([key]) => key)).toEqual([...keys.slice(2, 6), "tables/1"]);
  for (const prefix of ["", "l", "lo", "log", "log/", "a", "s"]) {
    for (const startAfter of [undefined, ...keys, "log", "log/", "log/1x", "z"]) {
      for (const limit of [1, 2, 3, 1000]) {
        const found: ListedObject[] = [];
        for (let from = startAfter, more = true; more; from = found.at(-1)?.key ?? from) {
          const page = await bucket.list(prefix, { startAfter: from, limit });
          expect(page.objects.length).toBeLessThanOrEqual(limit);
          found.push(...page.objects);
          ({ more } = page);
          // Callers take an empty page for the end.
          if (page.objects.length === 0) expect(more).toBe(false);
        }
        expect([prefix, startAfter, found.map(({ key }) => key)]).toEqual([
          prefix,
          startAfter,
          keys.filter((key) => key.startsWith(prefix) && key > (startAfter ?? "")),
        ]);
      }
    }
  }
});

/** Ignores If-None-Match. */
class UnsafeBucket extends MemoryBucket {
  override async putIfAbsent(key: string, body: Uint8Array): Promise<"created"> {
    this.poke(key, new Uint8Array(body));
    return "created";
  }
}

test("the conformance check covers both stores", async () => {
  const deps = { clock: new JumpingClock(), random: new SystemRandom(), onRetry: () => undefined };
  const { signal } = new AbortController();
  const { main, log, bucket } = stores();
  const { safe, steps } = await probeBucket(bucket, deps, signal);
  expect([safe, steps.length]).toEqual([true, 14]);
  expect([main.entries(), log.entries()]).toEqual([[], []]);
  const unsafe = new UnsafeBucket();
  for (const broken of [new SplitBucket(unsafe, log), new SplitBucket(main, unsafe)])
    await expect(probeBucket(broken, deps, signal)).rejects.toMatchObject({ code: "BucketUnsafe" });
});
