/** e2e/rocksdb/tables.test.ts has the tables of real RocksDBs, with all checksums and codecs. */
import { deflateRawSync, zstdCompressSync } from "node:zlib";
import { describe, expect, test } from "@jest/globals";
import { Seeded } from "../testing/seeded.ts";
import {
  checkBytes,
  flipped,
  missedCutsAndZeros,
  missedFlips,
  sourceOf,
} from "../testing/table-source.ts";
import { fixed32, varint, writeTable, type TableLayout } from "../testing/table-writer.ts";
import { inContext } from "./block-checksum.ts";
import { checkTable } from "./check-table.ts";
import { BLOCKS_PER_READ_MAX, PARSED_BYTES_MAX } from "./table-blocks.ts";
import { READ_BYTES_MAX } from "./table-check.ts";

const { signal } = new AbortController();
const INTACT = { kind: "intact" };
const recorded = (version: number): TableLayout => ({
  version,
  properties: { "rocksdb.format.version": varint(version) },
});

describe.each<[string, TableLayout]>([
  ["LevelDB's format", { version: 0, properties: null }],
  ["format_version 2", recorded(2)],
  ["format_version 5, partitioned", { ...recorded(5), isPartitioned: true }],
  ["format_version 6, partitioned", { version: 6, isPartitioned: true }],
  ["format_version 7 and no rows", { version: 7, blocks: [] }],
])("a table with %s", (_name, layout) => {
  const file = writeTable(layout);

  test("is intact", async () => {
    expect(await checkBytes(file)).toEqual(INTACT);
  });

  test("has no bit that can flip unnoticed, except in the padding of an old footer", async () => {
    const isPadding = (at: number): boolean =>
      layout.version! < 6 && at > file.length - 48 && at < file.length - 8 && file[at] === 0;
    expect((await missedFlips(file)).filter((at) => !isPadding(at))).toEqual([]);
  });

  test("can't be cut or zeroed unnoticed", async () => {
    expect(await missedCutsAndZeros(file)).toEqual([]);
  });
});

test("a flipped format_version that no property records is found, unless RocksDB ignores it", async () => {
  const file = writeTable({ version: 5 });
  const kinds = [];
  for (let bit = 0; bit < 8; bit++) {
    kinds.push((await checkBytes(flipped(file, file.length - 12, bit))).kind);
  }
  expect(kinds).toEqual(["intact", ...Array.from({ length: 7 }, () => "damaged")]);
});

test("the result names the block and its offset", async () => {
  const reason = "the data block at byte 45 fails its checksum";
  expect(await checkBytes(flipped(writeTable(), 50, 0))).toEqual({ kind: "damaged", reason });
});

test("only the global sequence number of an ingested table may change", async () => {
  const name = "rocksdb.external_sst_file.global_seqno";
  const file = writeTable({ version: 6, properties: { [name]: new Uint8Array(8) } });
  const value = file.indexOf(name) + name.length;
  file.writeBigUInt64LE(2n ** 56n - 2n, value);
  expect(await checkBytes(file)).toEqual(INTACT);
  expect(await missedFlips(file)).toEqual([0, 1, 2, 3, 4, 5, 6].map((at) => value + at));
});

const bomb = new Uint8Array(100_000);

test.each<[string, TableLayout, RegExp]>([
  ["kNoChecksum", { checksumType: 0 }, /kNoChecksum/],
  ["kNoChecksum in format_version 6", { checksumType: 0, version: 6 }, /kNoChecksum/],
  ...[8, 9, 14, 15, 100].map((version): [string, TableLayout, RegExp] => [
    `format_version ${version}`,
    { version },
    /unknown format_version/,
  ]),
  ["a new checksum type", { checksumType: 5, isNewChecksum: true }, /checksum type/],
  [
    "a new checksum type in format_version 7",
    { checksumType: 5, isNewChecksum: true, version: 7 },
    /checksum type/,
  ],
  [
    "a new index type",
    { properties: { "rocksdb.block.based.table.index.type": fixed32(4) } },
    /unknown layout/,
  ],
  [
    "a new flag in the index",
    { storeIndex: (index) => [index.with(index.length - 1, 0x10), 0] },
    /unknown layout/,
  ],
  [
    "an index with another encoding",
    { properties: { "rocksdb.index.value.is.delta.encoded": varint(0) } },
    /unknown layout/,
  ],
  [
    "an index that leaves out a block",
    { version: 2, listed: (all) => all.toSpliced(1, 1) },
    /unknown layout/,
  ],
  [
    "an index that leaves out the last block",
    { listed: (all) => all.slice(0, -1) },
    /unknown layout/,
  ],
  [
    "an index in another order",
    { version: 2, listed: (all) => all.toReversed() },
    /unknown layout/,
  ],
  [
    "sizes that mean something else",
    { version: 2, listed: (all) => all.map((each) => ({ ...each, size: each.size - 2 })) },
    /unknown layout/,
  ],
  [
    "data in another file",
    {
      listed: () => [{ offset: 0, size: 2 ** 40 - 5 }],
      properties: { "rocksdb.data.size": varint(2 ** 40) },
    },
    /unknown layout/,
  ],
  ["bytes outside of all blocks", { strayBytes: 10 }, /don't fill the file/],
  [
    "thousands of properties",
    {
      properties: Object.fromEntries(
        Array.from({ length: 5000 }, (_, at) => [`p${at}`, varint(at)]),
      ),
    },
    /too many entries/,
  ],
  ["a custom codec", { storeIndex: (index) => [index, 0x80] }, /type 128 is not supported/],
  ...[1, 2, 4, 7].map((type): [string, TableLayout, RegExp] => [
    `a huge size for codec ${type}`,
    { storeIndex: () => [Buffer.concat([varint(2 ** 32 - 1), bomb]), type] },
    /exceeds/,
  ]),
  [
    "more zlib than it says",
    { storeIndex: () => [Buffer.concat([varint(9), deflateRawSync(bomb)]), 2] },
    /can't be decompressed/,
  ],
  [
    "more zstd than it says",
    { storeIndex: () => [Buffer.concat([varint(9), zstdCompressSync(bomb)]), 7] },
    /can't be decompressed/,
  ],
])("a table with %s is unchecked, not damaged", async (_name, layout, reason) => {
  expect(await checkBytes(writeTable(layout))).toEqual({
    kind: "unchecked",
    reason: expect.stringMatching(reason),
  });
});

test("an index with a valid checksum and any content never makes a table damaged", async () => {
  const random = new Seeded(1);
  for (let round = 0; round < 2000; round++) {
    const file = writeTable({
      version: [2, 5, 6][round % 3]!,
      isPartitioned: round % 2 === 0,
      storeIndex: (index) => [
        index.with(random.below(index.length), random.below(256)),
        [0, 0, 0, 1, 2, 4, 7][round % 7]!,
      ],
    });
    expect({ round, kind: (await checkBytes(file)).kind }).not.toEqual({ round, kind: "damaged" });
  }
});

test.each([-6, -5, -4, -1, 0, 1, READ_BYTES_MAX])(
  "a block that is %i bytes larger than a read is verified",
  async (more) => {
    const size = READ_BYTES_MAX + more;
    const file = writeTable({ blocks: [10, size, 10] });
    expect(await checkBytes(file)).toEqual(INTACT);
    for (const at of [15, 15 + size - 1, 15 + size + 4]) {
      expect((await checkBytes(flipped(file, at, 3))).kind).toBe("damaged");
    }
  },
);

test("an index that is too large to parse is still verified", async () => {
  const file = writeTable({ storeIndex: () => [new Uint8Array(PARSED_BYTES_MAX + 1), 0] });
  expect(await checkBytes(file)).toEqual({
    kind: "unchecked",
    reason: expect.stringMatching(/exceeds/),
  });
  expect((await checkBytes(file.fill(1, 5000, 5001))).kind).toBe("damaged");
});

test("a file is read once, in large pieces", async () => {
  const source = sourceOf(writeTable({ blocks: Array.from({ length: 1000 }, () => 4000) }));
  expect(await checkTable(source, signal)).toEqual(INTACT);
  expect(source.reads.reduce((sum, length) => sum + length)).toBe(source.size);
  expect(source.reads.length).toBeLessThan(12);
});

test("tiny blocks are verified in several steps, with a read between them", async () => {
  const source = sourceOf(
    writeTable({ blocks: Array.from({ length: 20 * BLOCKS_PER_READ_MAX }, () => 1) }),
  );
  expect(await checkTable(source, signal)).toEqual(INTACT);
  expect(source.reads.length).toBeGreaterThan(20);
});

test("the upper half of an offset above 4 GiB changes the checksum", () => {
  expect(inContext(0xffffffff, 0x80000010, 3 * 2 ** 32 + 0xffffffff)).toBe(0x80000011);
});

test("a failed read and an aborted signal are errors, not results", async () => {
  const error = new Error("stop");
  const file = writeTable({ isPartitioned: true });
  const whole = sourceOf(file);
  await checkTable(whole, signal);
  for (let failing = 0; failing < whole.reads.length; failing++) {
    const source = sourceOf(file);
    const read = (offset: number, length: number): Promise<Uint8Array> =>
      source.reads.length === failing ? Promise.reject(error) : source.read(offset, length);
    await expect(checkTable({ size: file.length, read }, signal)).rejects.toBe(error);
  }
  await expect(checkTable(whole, AbortSignal.abort(error))).rejects.toBe(error);
});
