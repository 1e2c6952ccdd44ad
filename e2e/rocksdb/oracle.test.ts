import { execFile, spawn } from "node:child_process";
import { mkdtemp, open, rm, truncate, type FileHandle } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { afterAll, beforeAll, describe, expect, test } from "@jest/globals";
import { buildTestMaster } from "./build-program.ts";
import {
  LiveTail,
  classifyAll,
  databaseFiles,
  ldbManifest,
  ldbWal,
  ourManifest,
  ourWal,
} from "./oracle.ts";
import { requireRocksdbTools } from "./rocksdb-tools.ts";
import { writeWithNativeBinding, writeWithNxteditionBinding } from "./bindings.ts";

const execute = promisify(execFile);
const tools = requireRocksdbTools();
const { ldb, dbBench } = tools ?? { ldb: "", dbBench: "" };
const TIMEOUT_MS = 120_000;
const PROGRAM_MS_MAX = 60_000;

async function run(program: string, flags: readonly string[]): Promise<void> {
  await execute(program, flags, { timeout: PROGRAM_MS_MAX, killSignal: "SIGKILL" });
}

let base = "";
let master = "";

beforeAll(async () => {
  base = await mkdtemp(join(tmpdir(), "metamaster-oracle-"));
  master = await buildTestMaster(tools);
}, TIMEOUT_MS);

afterAll(async () => {
  await rm(base, { recursive: true, force: true });
});

/** Compares our reading of every WAL and the MANIFEST with that of ldb. */
async function compare(
  directory: string,
  walDirectory: string = directory,
): Promise<{ records: number; recycled: boolean; compressed: boolean }> {
  const { manifest, wals } = await databaseFiles(directory, walDirectory);
  expect(await ourManifest(manifest, 3001)).toEqual(await ldbManifest(ldb, manifest));
  const seen = { records: 0, recycled: false, compressed: false };
  for (const wal of wals) {
    const ours = await ourWal(wal, 50_000);
    expect({ wal, lines: ours.lines }).toEqual({ wal, lines: await ldbWal(ldb, wal) });
    expect(ours.cursor.problem()).toBeUndefined();
    seen.records += ours.lines.length;
    seen.recycled ||= ours.cursor.recycled;
    seen.compressed ||= ours.cursor.compression === "zstd";
  }
  return seen;
}

/** Removes old records of recycled files, which a standby never writes. */
async function removeOldRecords(directory: string): Promise<void> {
  for (const wal of (await databaseFiles(directory, directory)).wals) {
    await truncate(wal, (await ourWal(wal, 50_000)).cursor.wholeEnd);
  }
}

describe("our readers agree with ldb on a database", () => {
  const small = ["--write-buffer=65536", "--cfs=3"];
  test.each<[string, string[]]>([
    ["with default options", []],
    [
      "with four column families, small write buffers and small MANIFESTs",
      ["--cfs=4", "--write-buffer=65536", "--max-manifest=2000"],
    ],
    ["with large rows", ["--value-bytes=200000", "--rows=200"]],
    ["with a compressed WAL", ["--wal-compression", "--value-bytes=5000"]],
    [
      "with large rows in a compressed WAL",
      ["--wal-compression", "--value-bytes=400000", "--rows=100"],
    ],
    // RocksDB 7.8 crashes when it recycles WALs with several column families.
    ["with recycled WALs", ["--recycle=3", "--write-buffer=65536"]],
    [
      "with recycled, compressed WALs",
      ["--recycle=3", "--wal-compression", "--value-bytes=2000", "--write-buffer=65536"],
    ],
    ["with blob files", ["--blob", ...small]],
    ["with two-phase commit", ["--2pc", ...small]],
    ["with atomic flush", ["--atomic-flush", "--flush=400", "--cfs=3"]],
    ["without a WAL", ["--disable-wal", "--flush=400", "--cfs=3"]],
    ["with some writes outside the WAL", ["--mixed-wal=200", "--cfs=2"]],
    [
      "with merges, range deletions, single deletions and log data",
      ["--merge", "--delete-range", "--log-data", ...small],
    ],
    ["with ingested tables", ["--ingest=200", "--cfs=2"]],
    ["with created and dropped column families", ["--add-cf=200", "--drop-cf"]],
    ["with archived WALs", ["--wal-ttl=1000", ...small]],
    ["with WALs tracked in the MANIFEST", ["--track-wals", ...small]],
  ])(
    "%s",
    async (name, flags) => {
      const directory = join(base, name.replaceAll(/\W+/g, "-"));
      const rows = flags.some((flag) => flag.startsWith("--rows")) ? [] : ["--rows=2950"];
      await run(master, ["write", directory, "--crash", ...rows, ...flags]);
      const seen = await compare(directory);
      expect(seen.records > 0).toBe(!flags.includes("--disable-wal"));
      expect(seen.recycled).toBe(flags.some((flag) => flag.startsWith("--recycle")));
      expect(seen.compressed).toBe(flags.includes("--wal-compression"));
      // RocksDB 7.8 loops forever at old records in a recycled WAL.
      if (seen.recycled) await removeOldRecords(directory);
      // Another run creates a new MANIFEST and recovers the WAL.
      const again = flags.filter((flag) => !flag.startsWith("--rows"));
      await run(master, ["write", directory, "--rows=50", ...again]);
      await compare(directory);
      if (seen.recycled) await run(master, ["verify", directory, "--to=3000", ...again]);
    },
    TIMEOUT_MS,
  );

  test("with a separate WAL directory", async () => {
    const directory = join(base, "separate");
    const walDirectory = join(base, "separate-wal");
    await run(master, ["write", directory, "--crash", "--rows=3000", `--wal-dir=${walDirectory}`]);
    expect((await compare(directory, walDirectory)).records).toBe(3000);
  });
});

describe("MANIFEST edits", () => {
  test.each<[string, string[], RegExp | undefined]>([
    ["of flushes and compactions may wait", ["--cfs=3", "--write-buffer=65536"], undefined],
    ["of flushes with blob files may wait", ["--blob", "--write-buffer=65536"], undefined],
    ["of atomic flushes may wait", ["--atomic-flush", "--flush=400", "--cfs=3"], undefined],
    ["of flushes with two-phase commit may wait", ["--2pc", "--write-buffer=65536"], undefined],
    ["of ingestions depend on the WAL", ["--ingest=200"], /ingestion or import/],
    [
      "of flushes with rows outside the WAL depend on it",
      ["--mixed-wal=200", "--cfs=2"],
      /not all are in WALs|the same log number/,
    ],
    [
      "of flushes that merge a row outside the WAL into a later one depend on the WAL",
      ["--merge", "--mixed-merge=200"],
      /not all are in WALs/,
    ],
    [
      "of flushes without a WAL depend on the log position",
      ["--disable-wal", "--flush=400"],
      /not all are in WALs|the same log number/,
    ],
    [
      "that create or drop a column family depend on the WAL",
      ["--add-cf=200", "--drop-cf"],
      /column family .* is (added|dropped)/,
    ],
  ])("%s", async (name, flags, dependent) => {
    const directory = join(base, `classify-${name.replaceAll(/\W+/g, "-")}`);
    await run(master, ["write", directory, "--crash", "--rows=3000", "--wal-ttl=1000", ...flags]);
    const { deferrable, reasons } = await classifyAll(directory);
    if (dependent === undefined) {
      expect({ deferrable: deferrable > 3, reasons }).toEqual({ deferrable: true, reasons: [] });
    } else {
      expect(reasons.length).toBeGreaterThan(3);
      for (const reason of reasons) expect(reason).toMatch(dependent);
    }
  });
});

describe("our readers agree with ldb on files of", () => {
  test("RocksDB 10.5 (rocksdb-native)", async () => {
    const directory = join(base, "native");
    await writeWithNativeBinding(directory, 2000);
    expect((await compare(directory)).records).toBeGreaterThan(0);
  });

  test("RocksDB 9.7 (@nxtedition/rocksdb)", async () => {
    const directory = join(base, "nxtedition");
    await writeWithNxteditionBinding(directory, 2000);
    expect((await compare(directory)).records).toBeGreaterThan(0);
  });
});

/** Keeps files open, because RocksDB archives them or recycles them under another name. */
class OpenFiles {
  readonly #directory: string;
  readonly #handles = new Map<string, FileHandle>();
  readonly #buffer = new Uint8Array(256 * 1024);

  constructor(directory: string) {
    this.#directory = directory;
  }

  async read(name: string, offset: number): Promise<Uint8Array> {
    const path = join(this.#directory, name);
    const handle =
      this.#handles.get(name) ??
      (await open(path).catch(() =>
        open(join(this.#directory, "archive", name)).catch(() => undefined),
      ));
    if (handle === undefined) return new Uint8Array(0); // deleted before it was opened
    this.#handles.set(name, handle);
    const { bytesRead } = await handle.read(this.#buffer, 0, this.#buffer.length, offset);
    return this.#buffer.subarray(0, bytesRead);
  }

  async close(): Promise<void> {
    for (const handle of this.#handles.values()) await handle.close();
  }
}

describe("a live WAL", () => {
  test(
    "of db_bench is read completely and in order",
    async () => {
      const directory = join(base, "bench");
      const handles = new OpenFiles(directory);
      const lines = new Map<string, string[]>();
      const tail = new LiveTail(
        directory,
        (name, offset) => handles.read(name, offset),
        (name, { records, wentBackAt }) => {
          expect(wentBackAt).toBeUndefined();
          const found = lines.get(name) ?? [];
          for (let index = 0; index < records.length; index++) {
            found.push(`${records.sequence(index)},${records.count(index)}`);
          }
          lines.set(name, found);
        },
      );
      const flags = [
        "--benchmarks=overwrite",
        "--num=60000",
        "--value_size=300",
        "--batch_size=3",
        "--threads=2",
        "--benchmark_write_rate_limit=15000000",
      ];
      const child = spawn(
        dbBench,
        [...flags, `--db=${directory}`, "--write_buffer_size=4000000", "--wal_ttl_seconds=1000"],
        { stdio: "ignore" },
      );
      const writing = { ended: false };
      const exit = new Promise<number | null>((resolve) => child.once("exit", resolve)).finally(
        () => (writing.ended = true),
      );
      while (!writing.ended) {
        await tail.read();
        for (const cursor of tail.cursors.values()) {
          expect(["clean", "torn"]).toContain(cursor.state.kind);
        }
        await sleep(5);
      }
      expect(await exit).toBe(0);
      await tail.read();
      await handles.close();
      const { wals } = await databaseFiles(directory);
      expect(wals.length).toBeGreaterThan(2);
      for (const wal of wals) {
        const theirs = (await ldbWal(ldb, wal)).map((line) => line.split(",", 2).join(","));
        expect({ wal, lines: lines.get(basename(wal)) ?? [] }).toEqual({ wal, lines: theirs });
      }
      await compare(directory);
    },
    TIMEOUT_MS,
  );

  test(
    "in a recycled file is never read as old records, and apparent damage disappears with the next read",
    async () => {
      const directory = join(base, "live-recycled");
      const handles = new OpenFiles(directory);
      const damaged = new Set<string>();
      let records = 0;
      let recycled = false;
      const tail = new LiveTail(
        directory,
        (name, offset) => handles.read(name, offset),
        (name, feed) => {
          expect(feed.wentBackAt).toBeUndefined();
          records += feed.records.length;
          const cursor = tail.cursors.get(name);
          recycled ||= cursor?.recycled === true;
          if (cursor?.state.kind !== "corrupt") return;
          // The next read may meet the writer again, but only at a later record.
          const place = `${name} ${cursor.state.offset}`;
          expect(damaged).not.toContain(place);
          damaged.add(place);
        },
      );
      const child = spawn(
        master,
        ["write", directory, "--rows=60000", "--recycle=2", "--write-buffer=200000"],
        {
          stdio: "ignore",
        },
      );
      const writing = { ended: false };
      const exit = new Promise<number | null>((resolve) => child.once("exit", resolve)).finally(
        () => (writing.ended = true),
      );
      while (!writing.ended) {
        await tail.read();
        await sleep(1);
      }
      expect(await exit).toBe(0);
      await handles.close();
      expect([records > 1000, recycled]).toEqual([true, true]);
    },
    TIMEOUT_MS,
  );
});
