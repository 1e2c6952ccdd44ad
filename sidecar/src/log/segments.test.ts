import { randomBytes } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "@jest/globals";
import { Problems } from "../base/problems.ts";
import { codeOf } from "../base/testing/error-code.ts";
import { silent } from "../base/testing/silent-logger.ts";
import { JumpingClock } from "../base/testing/test-clock.ts";
import type { Bucket } from "../bucket/bucket.ts";
import { EncryptedBucket } from "../bucket/encryption/encrypted-bucket.ts";
import { EncryptionKeys } from "../bucket/encryption/encryption-keys.ts";
import { MemoryBucket } from "../bucket/testing/memory-bucket.ts";
import { makeClaim } from "./claim.ts";
import { decodeEntry, encodeEntry, splitEntries } from "./format/entry-codec.ts";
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
  type TestMember,
} from "./testing/log-harness.ts";

const SLOTS = 16;

/** A log whose primary stores segments, and a reader that uses them. */
class SegmentedLog {
  readonly store = new MemoryBucket();
  readonly clock = new JumpingClock();
  readonly side: TestMember;
  readonly warnings: string[] = [];
  readonly reader: SegmentReader;
  readonly #bucket: Bucket;
  readonly #segments = new SegmentWriter(SLOTS);

  constructor(wrap = (store: Bucket): Bucket => store) {
    const { clock } = this;
    this.#bucket = wrap(this.store);
    this.side = testMember(this.#bucket, clock, "reader");
    const logger = { ...silent, warn: (_: object, text: string) => void this.warnings.push(text) };
    this.reader = new SegmentReader({ ...this.side, clock, compression, logger }, SLOTS);
  }

  async readUpTo(slot: number): Promise<Position> {
    let position = START;
    while (position.slot < slot) position = (await this.reader.next(position, never))!.position;
    await settle();
    return position;
  }

  /** One epoch after `end`, up to `last`. */
  async write(
    last: number,
    { end = START, epoch = 1, text = "row" } = {},
    append = (writer: LogWriter): Promise<unknown> => writer.append(wal(text), never),
  ): Promise<Position> {
    const bucket = this.#bucket;
    const clock = this.clock;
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

test("no entry is taken from a segment whose last entry doesn't cover it", async () => {
  const log = new SegmentedLog();
  await log.write(50);
  const key = segmentKey(16);
  const entries = splitEntries((await log.store.get(key, { maxBytes: MIB }))!, key, SLOTS);
  const other = { ...(await decodeEntry(entries[3]!, key, compression)), ...wal("another row") };
  entries[3] = (await encodeEntry(other, compression)).bytes;
  log.store.poke(key, Buffer.concat(entries));
  await log.expectSameEntries();
  expect(log.warnings).toEqual([expect.stringContaining(key)]);
});

test("after a pause a reader returns no entries that the store has lost since", async () => {
  const log = new SegmentedLog();
  await log.write(100);
  const position = await log.readUpTo(40);
  for (let slot = 41; slot <= 100; slot++) await log.store.delete(logKey(slot), {});
  log.clock.spend(6000);
  expect(await readAll(log.reader, position)).toHaveLength(0);
});

test("a large segment is not read ahead, but is used", async () => {
  const log = new SegmentedLog();
  const bytes = randomBytes(MIB);
  const large = draft("wal", [{ type: "append", file: "db/000001.log", offset: 0, bytes }]);
  await log.write(70, {}, (writer) =>
    writer.append(writer.position.slot === 50 ? large : wal("row"), never),
  );
  const { calls } = log.side.bucket;
  const position = await log.readUpTo(20);
  expect(calls).not.toContain(`get ${logKey(63)}`);
  expect(await readAll(log.reader, position)).toHaveLength(50);
  expect(calls).not.toContain(`get ${logKey(60)}`);
  expect(log.warnings).toEqual([]);
});

test("segments are encrypted like entries, and a reader uses them", async () => {
  const directory = mkdtempSync(join(tmpdir(), "mm-keys-"));
  try {
    writeFileSync(join(directory, "1"), randomBytes(32).toString("base64"));
    const deps = { keys: await EncryptionKeys.open(directory), onRejected: () => undefined };
    const log = new SegmentedLog((store) => new EncryptedBucket(store, deps));
    await log.write(70);
    const stored = await log.store.get(segmentKey(32), { maxBytes: MIB });
    expect(Buffer.from(stored!).includes(header().writer.nonce)).toBe(false);
    await readAll(log.reader);
    expect(log.side.bucket.calls).not.toContain(`get ${logKey(40)}`);
    await log.expectSameEntries();
  } finally {
    rmSync(directory, { recursive: true });
  }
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
  for (const first of [3, 9, 12]) store.poke(segmentKey(first), Buffer.from("copies"));
  const collector = primary.collector({ segmentSlots: 3 });
  await collector.runRound(never);
  expect(keys(store, "segments/")).toHaveLength(3);
  clock.spend(graceMs);
  await collector.runRound(never);
  expect(keys(store, "log/")[1]).toBe(logKey(10));
  expect(keys(store, "segments/")).toEqual([segmentKey(12)]);
});
