/** Table and blob files from real RocksDBs: none is called damaged, and damage to each is found. */
import { mkdtemp, readFile, readdir, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../sidecar/src/base/system/node-file-system.ts";
import { usesOnlyBlockBasedTables } from "../../sidecar/src/rocksdb/options-file.ts";
import { Seeded } from "../../sidecar/src/rocksdb/testing/seeded.ts";
import { flipped, isNoticed } from "../../sidecar/src/rocksdb/testing/table-source.ts";
import { findTableDamage, type TableDamage } from "../../sidecar/src/replica/disk/table-damage.ts";
import { installMariadb } from "../failover/mariadb.ts";
import {
  openWithNxteditionBinding,
  writeWithNativeBinding,
  writeWithNxteditionBinding,
} from "./bindings.ts";
import { installBinding, rocksdbjni, rocksdict } from "./other-languages.ts";
import { requireRocksdbTools } from "./rocksdb-tools.ts";
import { TABLE_OPTIONS, type TableOptions } from "./table-options.ts";
import {
  dbBenchFlags,
  ingestWithLdb,
  run,
  writeWithDbBench,
  writeWithJava,
  writeWithMariadb,
  writeWithPython,
} from "./table-writers.ts";

const classPath = await installBinding(rocksdbjni);
const pythonPath = await installBinding(rocksdict);
const mariadb = await installMariadb();
const { ldb, dbBench, sstDump } = requireRocksdbTools();

const SAMPLES = 24;
const FOOTER_BYTES = 53;
const fs = new NodeFileSystem();
const base = await mkdtemp(join(tmpdir(), "metamaster-tables-"));
let directories = 0;
const newDirectory = (): string => join(base, String(directories++));

afterAll(() => rm(base, { recursive: true, force: true }));

function casesOf(major: number): (readonly [string, TableOptions, string])[] {
  return TABLE_OPTIONS.filter(
    ({ since = 0, before = Infinity }) => since <= major && major < before,
  ).map((options) => [
    `${options.family ?? ""} ${options.table ?? ""}`.trim(),
    options,
    newDirectory(),
  ]);
}

async function filesOf(directory: string, pattern: RegExp = /\.(sst|blob)$/): Promise<string[]> {
  const names = (await readdir(directory)).filter((name) => pattern.test(name)).toSorted();
  expect(names).not.toEqual([]);
  return names;
}

async function isBlockBased(directory: string): Promise<boolean> {
  const newest = (await filesOf(directory, /^OPTIONS-\d+$/)).at(-1)!;
  return usesOnlyBlockBasedTables(await readFile(join(directory, newest)));
}

function damageOf(directory: string, name: string): Promise<TableDamage> {
  return findTableDamage(
    fs,
    join(directory, name),
    { name, isBlockBased: true },
    new AbortController().signal,
  );
}

/** Bytes that no checksum covers. */
function isUncovered(
  file: Buffer,
  type: "table" | "blob",
  at: number,
  isAligned: boolean,
): boolean {
  // The column family, the flags and the compression type.
  if (type === "blob") return at >= 8 && at < 14;
  const isLegacy = file.at(-1) === 0xdb;
  const version = file.length - 12;
  if (at < file.length - FOOTER_BYTES) {
    const sequence = file.indexOf("global_seqno") + "global_seqno".length;
    return (isAligned && file[at] === 0) || (at >= sequence && at < sequence + 7);
  }
  return (isLegacy || file[version]! < 6) && (file[at] === 0 || (!isLegacy && at === version));
}

/** Flips bits, zeroes ranges and cuts the file. Returns the changes that were not noticed. */
async function missedDamage(
  file: Buffer,
  type: "table" | "blob",
  isAligned: boolean,
): Promise<string[]> {
  const random = new Seeded(file.length);
  const missed: string[] = [];
  for (let sample = 0; sample < SAMPLES; sample++) {
    // The footer and the meta blocks are a small part of the file.
    const reach = Math.min(file.length, [FOOTER_BYTES, 1500, 6000, Infinity][sample % 4]!);
    const at = file.length - 1 - random.below(reach);
    const end = Math.min(file.length, at + 1 + random.below(2 ** random.below(13)));
    const bit = random.below(8);
    const matters = (offset: number): boolean => !isUncovered(file, type, offset, isAligned);
    if (matters(at) && !(await isNoticed(flipped(file, at, bit), type))) {
      missed.push(`bit ${bit} of ${at}`);
    }
    const changes = file.subarray(at, end).some((byte, index) => byte !== 0 && matters(at + index));
    if (changes && !(await isNoticed(Buffer.from(file).fill(0, at, end), type))) {
      missed.push(`zeros from ${at} to ${end}`);
    }
    if (!(await isNoticed(file.subarray(0, at), type))) missed.push(`cut at ${at}`);
  }
  return missed;
}

async function expectVerified(
  directory: string,
  { family = "", table = "", unchecked }: TableOptions = {},
): Promise<void> {
  expect(await isBlockBased(directory)).toBe(true);
  const names = await filesOf(directory);
  expect(names.some((name) => name.endsWith(".blob"))).toBe(family.includes("blob"));
  if (unchecked !== undefined) {
    expect(await damageOf(directory, names[0]!)).toEqual({
      unchecked: expect.stringMatching(unchecked),
    });
    return;
  }
  for (const name of names) {
    expect({ name, ...(await damageOf(directory, name)) }).toEqual({ name });
    const file = await readFile(join(directory, name));
    const missed = await missedDamage(
      file,
      name.endsWith(".blob") ? "blob" : "table",
      table.includes("align"),
    );
    expect({ name, missed }).toEqual({ name, missed: [] });
  }
}

async function passesSstDump(path: string): Promise<boolean> {
  const output = await run(sstDump, [
    `--file=${path}`,
    "--command=verify",
    "--verify_checksum",
  ]).catch(() => "");
  return output.includes("The file is ok");
}

describe("RocksDB 7.8", () => {
  test.each(casesOf(7))("%s", async (_name, options, directory) => {
    await writeWithDbBench(dbBench, directory, await dbBenchFlags(`${directory}.ini`, options));
    await expectVerified(directory, options);
  });

  test("sst_dump agrees on a table before and after a bit flips", async () => {
    const directory = newDirectory();
    await writeWithDbBench(dbBench, directory, ["--bloom_bits=10"]);
    const name = (await filesOf(directory))[0]!;
    const path = join(directory, name);
    const file = await readFile(path);
    expect(await passesSstDump(path)).toBe(true);
    // Data, filter, index, properties, metaindex, checksum type, padding, magic number.
    for (const fromEnd of [file.length, 2000, 1200, 500, 70, FOOTER_BYTES, 20, 1]) {
      await writeFile(path, flipped(file, file.length - fromEnd, 0));
      const isIntact = (await damageOf(directory, name)).damage === undefined;
      expect({ fromEnd, isIntact }).toEqual({ fromEnd, isIntact: await passesSstDump(path) });
    }
  });

  test("an ingested table is intact after RocksDB has written its sequence number", async () => {
    const directory = newDirectory();
    await ingestWithLdb(ldb, directory);
    const ingested = await readFile(join(directory, (await filesOf(directory)).at(-1)!));
    const original = await readFile(`${directory}.external`);
    expect([ingested.length, ingested.equals(original)]).toEqual([original.length, false]);
    await expectVerified(directory);
  });

  test.each([
    ["crc32c", "--checksum_type=1"],
    ["xxHash", "--checksum_type=2"],
    ["xxHash64", "--checksum_type=3"],
    ["XXH3", "--checksum_type=4"],
    ["a blob file", "--enable_blob_files"],
  ])("values of several reads are intact with %s", async (_name, flag) => {
    const directory = newDirectory();
    const values = ["--num=3", "--value_size=2500000", "--compression_type=none"];
    await writeWithDbBench(dbBench, directory, [...values, flag]);
    for (const name of await filesOf(directory)) {
      expect(await damageOf(directory, name)).toEqual({});
    }
  });

  test.each([
    ["plain", ["--use_plain_table", "--prefix_size=8"]],
    ["cuckoo", ["--use_cuckoo_table"]],
  ])("a %s table is unchecked", async (format, flags) => {
    const directory = newDirectory();
    await writeWithDbBench(dbBench, directory, [
      ...flags,
      "--mmap_read",
      "--compression_type=none",
    ]);
    expect(await isBlockBased(directory)).toBe(false);
    const unchecked = `a ${format} table has no checksums`;
    expect(await damageOf(directory, (await filesOf(directory))[0]!)).toEqual({ unchecked });
  });
});

describe("RocksDB 11.1", () => {
  const cases = casesOf(11);

  beforeAll(() =>
    writeWithJava(classPath, new Map(cases.map(([, options, directory]) => [directory, options]))),
  );

  test.each(cases)("%s", (_name, options, directory) => expectVerified(directory, options));
});

const otherWriters: readonly (readonly [string, (directory: string) => Promise<void>])[] = [
  ["6.29 in MariaDB", (directory) => writeWithMariadb(mariadb, directory)],
  [
    "9.7 in Node.js",
    async (directory) => {
      await writeWithNxteditionBinding(directory, 1000);
      // The recovery flushes the WAL.
      await (await openWithNxteditionBinding(directory)).close();
    },
  ],
  ["9.8 in Python", (directory) => writeWithPython(pythonPath, directory)],
  ["10.5 in Node.js", (directory) => writeWithNativeBinding(directory, 1000)],
];

for (const [name, write] of otherWriters) {
  describe(`RocksDB ${name}`, () => {
    test("with the default options", async () => {
      const directory = newDirectory();
      await write(directory);
      await expectVerified(directory);
    });
  });
}
