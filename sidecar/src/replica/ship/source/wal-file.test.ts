import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { BufferPool } from "../../../base/buffer-pool.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import { NodeFileSystem } from "../../../base/system/node-file-system.ts";
import { SequenceCounter } from "../../../rocksdb/sequence-counter.ts";
import { buildBatch } from "../../../rocksdb/testing/batch-builder.ts";
import { WalWriter } from "../../../rocksdb/testing/wal-writer.ts";
import { WalFile, type WalChunk } from "./wal-file.ts";

const PART_BYTES = 64 * 1024;
const NUMBER = 7;

let directory: string;
let path: string;
let wal: WalWriter;
/** Where each read began, and its length. */
let reads: [offset: number, length: number][];
let readError: MetaMasterError | undefined;

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "metamaster-wal-"));
  path = `${directory}/000007.log`;
  wal = new WalWriter(NUMBER, {});
  reads = [];
  readError = undefined;
});
afterEach(() => rm(directory, { recursive: true, force: true }));

function record(row: number, valueBytes: number): Uint8Array {
  const put = { type: "put", key: `row-${row}`, value: "v".repeat(valueBytes) } as const;
  return wal.append(buildBatch(BigInt(row), [put]));
}

function observed(): FileSystem {
  const fs = new NodeFileSystem();
  const open: NodeFileSystem["open"] = async (name, mode, permissions) => {
    const file = await NodeFileSystem.prototype.open.call(fs, name, mode, permissions);
    const read = file.read.bind(file);
    file.read = async (target, offset) => {
      if (readError !== undefined) throw readError;
      reads.push([offset, target.length]);
      return await read(target, offset);
    };
    return file;
  };
  fs.open = open;
  return fs;
}

function openWal(shipped = 0): WalFile {
  const start = { number: NUMBER, file: "db/000007.log", path, inode: 1n, shipped };
  return new WalFile(start, {
    fs: observed(),
    buffers: new BufferPool(PART_BYTES, 0),
    partBytesMax: PART_BYTES,
    sequenceCounter: new SequenceCounter(),
    onRecords: () => undefined,
  });
}

async function contentOf(chunk: WalChunk): Promise<Uint8Array> {
  const parts: Uint8Array[] = [];
  for await (const { bytes, release } of chunk.parts()) {
    expect(bytes.length).toBeLessThanOrEqual(PART_BYTES);
    parts.push(bytes.slice());
    release();
  }
  return Buffer.concat(parts);
}

/** Ships everything up to `limit`, and returns it with the boundaries of the chunks. */
async function shipTo(limit: number, file: WalFile): Promise<{ content: Buffer; ends: number[] }> {
  const content: Uint8Array[] = [];
  const ends: number[] = [];
  for (let chunk = await file.next(limit); chunk !== undefined; chunk = await file.next(limit)) {
    expect(chunk.start).toBe(file.shipped);
    content.push(await contentOf(chunk));
    ends.push(chunk.end);
    file.markChunkShipped();
  }
  return { content: Buffer.concat(content), ends };
}

test("every byte is read once, and chunks end where records end", async () => {
  const ends: number[] = [];
  const records: Uint8Array[] = [];
  for (let row = 1; row <= 400; row++) {
    records.push(record(row, 1_000));
    ends.push((ends.at(-1) ?? 0) + records.at(-1)!.length);
  }
  const whole = Buffer.concat(records);
  await writeFile(path, whole);
  const file = openWal();
  const shipped = await shipTo(whole.length, file);
  expect(shipped.content.equals(whole)).toBe(true);
  expect(shipped.ends.length).toBeGreaterThan(5);
  for (const end of shipped.ends) expect(ends).toContain(end);
  let readTo = 0;
  for (const [offset, length] of reads) {
    expect(offset).toBe(readTo);
    readTo += length;
  }
  expect(readTo).toBe(whole.length);
  await file.close();
});

test("the same chunk is next until it is taken; it names its sequence numbers", async () => {
  const bytes = Buffer.concat([record(3, 10), record(4, 10)]);
  await writeFile(path, bytes);
  const file = openWal();
  const chunk = await file.next(bytes.length);
  expect(chunk).toMatchObject({ start: 0, end: bytes.length, first: 3n, last: 4n });
  expect(await file.next(bytes.length)).toBe(chunk);
  file.markChunkShipped();
  expect(await file.next(bytes.length)).toBeUndefined();
  await file.close();
});

test("half a record is not read again when its other half is there", async () => {
  const first = record(1, 100);
  const second = record(2, 3_000);
  const whole = Buffer.concat([first, second]);
  await writeFile(path, whole);
  const file = openWal();
  const half = first.length + 1_000;
  expect((await shipTo(half, file)).ends).toEqual([first.length]);
  expect((await shipTo(whole.length, file)).content.equals(second)).toBe(true);
  expect(reads).toEqual([
    [0, half],
    [half, whole.length - half],
  ]);
  await file.close();
});

test("a record larger than an entry is shipped in parts once its end is there", async () => {
  const first = record(1, 10);
  const large = record(2, 300_000);
  const last = record(3, 10);
  const whole = Buffer.concat([first, large, last]);
  await writeFile(path, whole);
  const file = openWal();
  expect((await shipTo(first.length + 200_000, file)).ends).toEqual([first.length]);
  const rest = await shipTo(whole.length, file);
  expect(rest.content.equals(Buffer.concat([large, last]))).toBe(true);
  await file.close();
});

test("what an earlier epoch shipped is checked, and not shipped again", async () => {
  const records = Array.from({ length: 200 }, (_, index) => record(index + 1, 1_000));
  const whole = Buffer.concat(records);
  const shipped = Buffer.concat(records.slice(0, 150)).length;
  await writeFile(path, whole);
  const file = openWal(shipped);
  const chunk = await file.next(whole.length);
  expect(chunk).toMatchObject({ start: shipped, first: 151n });
  expect((await shipTo(whole.length, file)).content.equals(whole.subarray(shipped))).toBe(true);
  expect(file.cursor.batches).toBe(200);
  await file.close();
});

test("records that were checked ahead are shipped as they are", async () => {
  const whole = Buffer.concat(
    Array.from({ length: 1_000 }, (_, index) => record(index + 1, 1_000)),
  );
  await writeFile(path, whole);
  const file = openWal();
  await file.checkTo(whole.length);
  expect(file.unread).toBe(0);
  expect((await shipTo(whole.length, file)).content.equals(whole)).toBe(true);
  await file.close();
});

test("damage ends the file; what is before it is shipped", async () => {
  const good = record(1, 1_000);
  const bad = record(2, 1_000);
  const behind = record(3, 1_000);
  bad[100] = (bad[100] ?? 0) ^ 1;
  const whole = Buffer.concat([good, bad, behind]);
  await writeFile(path, whole);
  const file = openWal();
  expect((await shipTo(whole.length, file)).content.equals(good)).toBe(true);
  expect(file.problem).toMatchObject({ code: "WalCorrupt" });
  await file.close();
});

test("a read that fails is a problem until one succeeds", async () => {
  const bytes = record(1, 10);
  await writeFile(path, bytes);
  const file = openWal();
  readError = new MetaMasterError("FileSystemFailure", "bad sector");
  expect(await file.next(bytes.length)).toBeUndefined();
  expect(file.problem).toBe(readError);
  readError = undefined;
  expect((await shipTo(bytes.length, file)).content.equals(bytes)).toBe(true);
  expect(file.problem).toBeUndefined();
  await file.close();
});

test("a read that fails behind a record larger than an entry leaves no gap in the next record", async () => {
  const large = record(1, 200_000);
  const next = record(2, 5_000);
  const whole = Buffer.concat([large, next]);
  await writeFile(path, whole);
  const file = openWal();
  // The beginning of the next record is read together with the end of the large one.
  const shipped = await shipTo(large.length + 2_000, file);
  expect(shipped.content.equals(large)).toBe(true);
  readError = new MetaMasterError("FileSystemFailure", "too many open files");
  expect(await file.next(whole.length)).toBeUndefined();
  readError = undefined;
  expect((await shipTo(whole.length, file)).content.equals(next)).toBe(true);
  await file.close();
});
