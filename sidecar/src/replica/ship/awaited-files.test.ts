import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { afterEach, expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { eventually } from "../testing/replica-world.ts";
import { AwaitedFiles } from "./checkpoint/awaited-files.ts";
import { GatedBucket } from "./testing/gated-bucket.ts";
import { Bench } from "./testing/harness.ts";

const MIB = 1024 ** 2;

let bench: Bench | undefined;
afterEach(async () => {
  await bench?.close();
  bench = undefined;
});

test.each([
  { what: "a large file", path: "export.tar", others: [] },
  { what: "the largest of several files", path: "b.tar", others: ["a.tar", "c.tar"] },
  { what: "a copy of a table", path: "000099.sst", others: [] },
])("the status reports $what while a barrier waits for it", async ({ path, others }) => {
  const bucket = new GatedBucket();
  bench = await Bench.open({ bucket });
  await bench.create();
  bench.start();
  await bench.barrier();
  const earlierPuts = bucket.waiting;

  bucket.shut();
  writeFileSync(`${bench.directory}/${path}`, randomBytes(3 * MIB));
  for (const other of others) writeFileSync(`${bench.directory}/${other}`, randomBytes(2 * MIB));
  const barrier = bench.barrier();
  await eventually(() => bucket.waiting > earlierPuts);
  const expected = { path, bytes: 3 * MIB, otherFiles: others.length };
  expect(bench.shipper.status.awaitedFile).toMatchObject(expected);

  bucket.open();
  await barrier;
  await eventually(() => bench?.shipper.status.awaitedFile === undefined);
});

test.each([
  { what: "a large file", sizes: [MIB], ms: 2001, isProblem: true },
  { what: "a large file", sizes: [MIB], ms: 2000, isProblem: false },
  { what: "the last of several small files", sizes: [MIB / 2, MIB / 2], ms: 3000, isProblem: true },
  { what: "a small file", sizes: [MIB - 1], ms: 60_000, isProblem: false },
])("a wait of $ms ms for $what is a problem: $isProblem", ({ sizes, ms, isProblem }) => {
  let nowMs = 0;
  const clock = Object.assign(new SystemClock(), { monotonicMs: () => nowMs });
  const awaited = new AwaitedFiles(clock, { isBehind: false });
  for (const [index, size] of sizes.entries()) awaited.add(`${index}.tar`, size);
  awaited.remove("1.tar");
  nowMs = ms;
  expect(awaited.problem !== undefined).toBe(isProblem);
  awaited.endRound();
  expect(awaited.problem).toBeUndefined();
});

test.each([
  { roundMs: 1500, pauseMs: 0, isProblem: true },
  { roundMs: 1500, pauseMs: 1000, isProblem: false },
  { roundMs: 900, pauseMs: 0, isProblem: false },
])(
  "rounds of $roundMs ms for a growing file, $pauseMs ms apart, are a problem: $isProblem",
  ({ roundMs, pauseMs, isProblem }) => {
    let nowMs = 0;
    const clock = Object.assign(new SystemClock(), { monotonicMs: () => nowMs });
    const awaited = new AwaitedFiles(clock, { isBehind: false });
    for (let round = 0; round < 5; round++) {
      awaited.endRound();
      nowMs += pauseMs;
      awaited.add("export.tar", MIB);
      nowMs += roundMs;
    }
    expect(awaited.problem !== undefined).toBe(isProblem);
  },
);
