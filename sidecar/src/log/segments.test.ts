import { randomBytes } from "node:crypto";
import { expect, test } from "@jest/globals";
import { Problems } from "../base/problems.ts";
import { codeOf } from "../base/testing/error-code.ts";
import { silent } from "../base/testing/silent-logger.ts";
import { JumpingClock } from "../base/testing/test-clock.ts";
import { MemoryBucket } from "../bucket/testing/memory-bucket.ts";
import { makeClaim } from "./claim.ts";
import { MIB, logKey, segmentKey, type Position } from "./format/entry.ts";
import type { LogWriter } from "./log-types.ts";
import { SegmentReader, SegmentWriter } from "./segments.ts";
import { graceMs, grow, keys, setUp } from "./testing/collector-harness.ts";
import {
  CLUSTER,
  START,
  SmallRandom,
  compression,
  draft,
  header,
  never,
  readAll,
  settle,
  testMember,
  wal,
  won,
} from "./testing/log-harness.ts";

const SLOTS = 16;

/** A log whose primary stores segments, and a reader that uses them. */
class SegmentedLog {
  readonly store = new MemoryBucket();
  readonly clock = new JumpingClock();
  readonly side = testMember(this.store, this.clock, "reader");
  readonly warnings: string[] = [];
  readonly reader = new SegmentReader(
    {
      ...this.side,
      compression,
      logger: { ...silent, warn: (_, message) => void this.warnings.push(message) },
    },
    SLOTS,
  );

  readonly #segments = new SegmentWriter(SLOTS);

  /** One epoch after `end`, up to `last`. */
  async write(
    last: number,
    { end = START, epoch = 1, text = "row" } = {},
    append = (writer: LogWriter): Promise<unknown> => writer.append(wal(text), never),
  ): Promise<Position> {
    const { store: bucket, clock } = this;
    const claim = makeClaim(
      { cluster: CLUSTER, writer: header().writer },
      {
        bucket,
        clock,
        compression,
        random: new SmallRandom(1),
        onError: () => undefined,
        onDurable: (appended, bytes) => this.#segments.add(appended, bytes),
      },
    );
    const term = new AbortController();
    const problems = new Problems({ clock, logger: silent });
    const running = this.#segments.run({ bucket, clock, logger: silent, problems }, term.signal);
    const writer = await won(claim, end, epoch);
    while (writer.position.slot < last) await append(writer).then(settle);
    term.abort();
    await running;
    return writer.position;
  }

  async expectSameEntries(): Promise<void> {
    expect(await readAll(this.reader)).toEqual(await readAll(this.side.reader));
  }
}

test("a reader that catches up gets a segment and its last entry instead of all entries", async () => {
  const log = new SegmentedLog();
  await log.write(100);
  expect(keys(log.store, "segments/")).toEqual([16, 32, 48, 64, 80].map(segmentKey));
  await readAll(log.reader);
  const old = log.side.bucket.calls.filter(
    (call) => call >= `get ${logKey(32)}` && call < `get ${logKey(96)}`,
  );
  expect(old).toEqual([47, 63, 79, 95].map((slot) => `get ${logKey(slot)}`));
  await log.expectSameEntries();
});

test("a reader at the end of the log asks once for the segment that doesn't exist yet", async () => {
  const log = new SegmentedLog();
  await log.write(14);
  for (let pass = 0; pass < 3; pass++) await readAll(log.reader);
  expect(log.side.bucket.calls.filter((call) => call.includes("segments/"))).toHaveLength(1);
});

test("slots with a claim or with large entries have no segment", async () => {
  const log = new SegmentedLog();
  const bytes = randomBytes(5 * MIB);
  const large = draft("wal", [{ type: "append", file: "db/000001.log", offset: 0, bytes }]);
  await log.write(80, { end: await log.write(40), epoch: 2 }, (writer) =>
    writer.append([50, 51].includes(writer.position.slot) ? large : wal("row"), never),
  );
  expect(keys(log.store, "segments/")).toEqual([16, 64].map(segmentKey));
});

test("the segment of entries that the store has lost neither continues the log nor replaces it", async () => {
  const log = new SegmentedLog();
  await log.write(50);
  expect(await readAll(log.reader)).toHaveLength(51);
  for (let slot = 25; slot <= 50; slot++) await log.store.delete(logKey(slot), {});
  expect(await readAll(log.reader)).toHaveLength(25);
  const end = (await log.reader.read(24, never))!.position;
  await log.write(50, { end, epoch: 2, text: "another row" });
  await log.expectSameEntries();
});

test.each([
  ["has a wrong bit", (bytes: Buffer) => bytes.fill(bytes[1000]! ^ 1, 1000, 1001)],
  ["is cut", (bytes: Buffer) => bytes.subarray(0, -1)],
  ["is empty", () => Buffer.alloc(0)],
])("a segment that %s is reported, and its entries are read one by one", async (_, damage) => {
  const log = new SegmentedLog();
  await log.write(50);
  const bytes = await log.store.get(segmentKey(16), { maxBytes: MIB });
  log.store.poke(segmentKey(16), damage(Buffer.from(bytes!)));
  await log.expectSameEntries();
  expect(log.warnings).toEqual([expect.stringContaining(segmentKey(16))]);
});

test("`read` shows a damaged entry although a segment has a copy", async () => {
  const log = new SegmentedLog();
  await log.write(50);
  log.store.poke(logKey(20), Buffer.from("damaged"));
  for (let slot = 0; slot < 20; slot++) await log.reader.read(slot, never);
  expect(await codeOf(log.reader.read(20, never))).toBe("EntryCorrupt");
});

test("a trim deletes each segment that has a copy of one of its slots", async () => {
  const { store, clock, primary } = setUp();
  await primary.claim();
  await grow(primary);
  for (const first of [2, 9, 10]) store.poke(segmentKey(first), Buffer.from("copies"));
  const collector = primary.collector();
  await collector.round(never);
  expect(keys(store, "segments/")).toHaveLength(3);
  clock.spend(graceMs);
  await collector.round(never);
  expect(keys(store, "log/")[1]).toBe(logKey(10));
  expect(keys(store, "segments/")).toEqual([segmentKey(10)]);
});
