import { appendFile, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { afterEach, beforeEach, expect, jest, test } from "@jest/globals";
import { NodeFileSystem } from "../../../base/system/node-file-system.ts";
import { ManifestCursor } from "../../../rocksdb/manifest-cursor.ts";
import { ManifestState } from "../../../rocksdb/manifest-state.ts";
import { ManifestWriter, type EditSpec } from "../../../rocksdb/testing/manifest-writer.ts";
import { MANIFEST_STEP_BYTES, ParsedManifests, type ParsedManifest } from "./parsed-manifests.ts";

const fs = new NodeFileSystem();
const { signal } = new AbortController();
const applied = jest.spyOn(ManifestState.prototype, "apply");
let directory: string;
let path: string;
let manifests: ParsedManifests;

beforeEach(async () => {
  directory = await mkdtemp(`${tmpdir()}/manifests-`);
  path = `${directory}/MANIFEST-000005`;
  manifests = new ParsedManifests(fs);
});
afterEach(() => rm(directory, { recursive: true }));

function adding(first: number, count = 1): EditSpec {
  const sequences = { smallestSequence: 1n, largestSequence: 1n };
  return {
    addedTables: Array.from({ length: count }, (_, at) => ({ number: first + at, ...sequences })),
  };
}

function bytesOf(...edits: readonly EditSpec[]): Buffer {
  const writer = new ManifestWriter();
  return Buffer.concat(edits.map((edit) => writer.append(edit)));
}

/** `parsed`: how many edits this call had to parse. */
async function read(size?: number): Promise<ParsedManifest & { tables: number[]; parsed: number }> {
  const file = await fs.open(path, "read");
  try {
    applied.mockClear();
    const stat = await file.stat();
    const found = await manifests.read({ path, file, ...stat, size: size ?? stat.size });
    const tables = [...found.state.tables()].map(({ number }) => number);
    return { ...found, tables, parsed: applied.mock.calls.length };
  } finally {
    await file.close();
  }
}

function parseInBackground(): Promise<void> {
  manifests.markGrown(path);
  return manifests.parseGrown(signal);
}

test("each edit is parsed once, wherever the file has ended in between", async () => {
  const bytes = bytesOf(adding(1), adding(2, 9000), adding(9002), adding(9003));
  const ends = [3, 100, MANIFEST_STEP_BYTES + 1, bytes.length - 1];
  for (const [index, end] of ends.entries()) {
    await appendFile(path, bytes.subarray(ends[index - 1] ?? 0, end));
    await parseInBackground();
  }
  await appendFile(path, bytes.subarray(-1));
  const found = await read();
  expect(found).toMatchObject({ parsed: 1, end: bytes.length, problem: undefined });
  expect(found.tables).toHaveLength(9003);
  expect((await read()).parsed).toBe(0);
});

test.each([
  ["other edits", [adding(3), adding(4)], [3, 4]],
  ["fewer edits", [adding(1)], [1]],
  ["other and more edits", [adding(3), adding(4), adding(5)], [3, 4, 5]],
])("a file that was overwritten with %s is parsed again", async (_, edits, tables) => {
  await writeFile(path, bytesOf(adding(1), adding(2)));
  await read();
  await writeFile(path, bytesOf(...edits));
  await parseInBackground();
  expect((await read()).tables).toEqual(tables);
});

test("damage in the part that was parsed is found", async () => {
  const bytes = bytesOf(adding(1), adding(2));
  await writeFile(path, bytes);
  await read();
  await writeFile(path, bytes.fill(0xff, 10, 11));
  expect((await read()).problem).toMatchObject({ code: "ManifestCorrupt" });
});

test("an edit that RocksDB would reject fails each read, and leaves no trace", async () => {
  await writeFile(path, bytesOf(adding(2)));
  await read();
  await writeFile(path, bytesOf(adding(2), adding(1, 2)));
  await parseInBackground();
  await expect(read()).rejects.toMatchObject({ code: "ManifestCorrupt" });
  await writeFile(path, bytesOf(adding(2)));
  expect((await read()).tables).toEqual([2]);
});

test("a caller gets a complete state of its own", async () => {
  const numbers = { logNumber: 4, minLogNumberToKeep: 3, nextFileNumber: 9, lastSequence: 7n };
  const others = { databaseId: "id", previousLogNumber: 2, maxColumnFamily: 5 };
  await writeFile(path, bytesOf({ ...adding(1), ...numbers, ...others }));
  const deletion = { deletedTables: [{ level: 0, number: 1 }], logNumber: 6 };
  const edits = new ManifestCursor(path).feed(bytesOf(deletion));
  (await read()).state.apply(edits[0]!);
  const { state, tables, end } = await read();
  expect(state.lastFlushEnd).toBe(end);
  expect(tables).toEqual([1]);
  expect(state.columnFamilies.get(0)?.logNumber).toBe(4);
  const { previousLogNumber, largestColumnFamily, nextFileNumber, first } = state;
  expect([previousLogNumber, largestColumnFamily]).toEqual([2, 5]);
  expect([state.minLogNumberToKeep, nextFileNumber, state.lastSequence]).toEqual([3, 9, 7n]);
  expect(first).toEqual({
    nextFileNumber: 9,
    minLogNumberToKeep: 3,
    logNumbers: new Map([[0, 4]]),
  });
});

test("a MANIFEST that is gone is forgotten", async () => {
  await writeFile(path, bytesOf(adding(1)));
  await read();
  await rm(path);
  await parseInBackground();
  await writeFile(path, bytesOf(adding(1)));
  expect((await read()).parsed).toBe(1);
});

test("a read of the beginning keeps the result for the whole file", async () => {
  await writeFile(path, bytesOf(adding(1), adding(2)));
  await read();
  expect((await read(bytesOf(adding(1)).length)).tables).toEqual([1]);
  expect(await read()).toMatchObject({ tables: [1, 2], parsed: 0 });
});
