import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { BufferPool } from "../../../base/buffer-pool.ts";
import { NodeFileSystem } from "../../../base/system/node-file-system.ts";
import { SystemClock } from "../../../base/system/system-clock.ts";
import { EMPTY_FILE_SET } from "../../../log/format/file-set.ts";
import { SequenceCounter } from "../../../rocksdb/sequence-counter.ts";
import { Listings } from "../../disk/files/listing.ts";
import { ModelDatabase } from "../testing/model-database.ts";
import { Links } from "./links.ts";
import { ShippedFileSet } from "./shipped-file-set.ts";
import { WalSet } from "./wal-set.ts";

const PART_BYTES = 64 * 1024;

let directory: string;
beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), "metamaster-wals-"));
});
afterEach(() => rm(directory, { recursive: true, force: true }));

test("WALs that only links retain are not given up while a group is open", async () => {
  const fs = new NodeFileSystem();
  const location = { name: "db", path: `${directory}/db` };
  const database = await ModelDatabase.create(fs, location);
  const links = new Links(fs, { dataDirectory: directory, databases: [], exclude: [] });
  await links.addFolder("db");
  const gaps: string[] = [];
  const wals = new WalSet(location, {
    fs,
    root: "db",
    links,
    listings: new Listings(fs, new SystemClock()),
    shipped: new ShippedFileSet(EMPTY_FILE_SET),
    buffers: new BufferPool(PART_BYTES, 0),
    partBytesMax: PART_BYTES,
    sequenceCounter: new SequenceCounter(),
    onRecords: () => undefined,
    onGap: (message) => void gaps.push(message),
    onSeen: () => undefined,
    onObsolete: () => undefined,
  });
  try {
    await database.put(1);
    const retained = database.walNumber;
    await wals.peek();
    await database.flush();
    await wals.peek();
    await wals.dropUnshipped(() => true);
    expect(gaps).toEqual([]);
    expect(wals.get(retained)).toBeDefined();
    await wals.dropUnshipped(() => false);
    expect(gaps).toHaveLength(1);
    expect(wals.get(retained)).toBeUndefined();
  } finally {
    await wals.close();
  }
});
