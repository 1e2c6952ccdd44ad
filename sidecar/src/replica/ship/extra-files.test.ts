import { renameSync, rmSync, writeFileSync } from "node:fs";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { HookedFileSystem } from "./testing/hooked-file-system.ts";
import { mkdir, rename, rm, writeFile } from "node:fs/promises";
import { afterEach, describe, expect, test } from "@jest/globals";
import { Bench, type BenchOptions } from "./testing/harness.ts";
import { rowsOf } from "./testing/recover.ts";

let bench: Bench;

async function open(options: BenchOptions = {}): Promise<Bench> {
  bench = await Bench.open(options);
  return bench;
}

afterEach(async () => {
  await bench.close();
});

describe("extra files", () => {
  test("commit together with the WAL that was written after them", async () => {
    await open();
    const database = await bench.create();
    bench.start();
    await bench.barrier();
    await mkdir(`${bench.directory}/ck`);
    for (let round = 1; round <= 3; round++) {
      // A round may begin at any moment, so the directories appear and disappear as a whole.
      const created = `${bench.directory}/new`;
      const removed = `${bench.directory}/old`;
      await mkdir(created);
      await writeFile(`${created}/a`, `a${round}`);
      await writeFile(`${created}/b`, "b".repeat(300_000));
      await rename(created, `${bench.directory}/ck/${round}`);
      await new NodeFileSystem().writeFileAtomic(
        `${bench.directory}/VERSION`,
        Buffer.from(`${round}`),
      );
      if (round > 1) await rename(`${bench.directory}/ck/${round - 1}`, removed);
      await rm(removed, { recursive: true, force: true });
      await database.put(1);
      await bench.barrier();
    }
    await bench.replay((files) => {
      const rows = rowsOf(files, "db")?.size ?? 0;
      const version = files.get("@extra/VERSION");
      if (rows > 0) {
        expect(Number(Buffer.from(version ?? []).toString())).toBeGreaterThanOrEqual(rows);
      }
      for (let round = 1; round <= 3; round++) {
        const there = [`@extra/ck/${round}`, `@extra/ck/${round}/a`, `@extra/ck/${round}/b`].map(
          (file) => files.has(file),
        );
        expect(new Set(there).size).toBe(1);
      }
    });
    const files = [...(await bench.replay()).keys()].filter((file) => file.startsWith("@extra/"));
    expect(files.toSorted()).toEqual([
      "@extra/",
      "@extra/VERSION",
      "@extra/ck",
      "@extra/ck/3",
      "@extra/ck/3/a",
      "@extra/ck/3/b",
      "@extra/db",
    ]);
  });

  test("include neither RocksDB's files nor ours, and a file may become a directory", async () => {
    await open();
    const database = await bench.create();
    await database.put(1);
    await writeFile(`${bench.directory}/x`, "file");
    await writeFile(`${bench.directory}/db/VERSION`, "2");
    bench.start();
    await bench.barrier();
    await rm(`${bench.directory}/x`);
    await mkdir(`${bench.directory}/x`);
    await writeFile(`${bench.directory}/x/y`, "inside");
    await bench.barrier();
    const files = [...(await bench.replay()).keys()].filter((file) => file.startsWith("@extra/"));
    expect(files.toSorted()).toEqual([
      "@extra/",
      "@extra/db",
      "@extra/db/VERSION",
      "@extra/x",
      "@extra/x/y",
    ]);
    expect(await bench.prefixes()).toBe(1n);
  });
});

test("files that come and go all the time stop no barrier, hide no other change, and are named", async () => {
  const fs = new HookedFileSystem(new NodeFileSystem());
  await open({ fs });
  const database = await bench.create();
  const tmp = `${bench.directory}/tmp`;
  const state = `${bench.directory}/tmp/state`;
  await mkdir(tmp);
  let calls = 0;
  fs.before = (call, path) => {
    if (!path.startsWith(tmp) || (call !== "list" && call !== "readFile")) return;
    writeFileSync(`${tmp}/${++calls}`, "x");
    rmSync(`${tmp}/${calls - 1}`, { force: true });
  };
  bench.start();
  for (const text of ["1", "2", "3"]) {
    writeFileSync(`${state}.new`, text);
    renameSync(`${state}.new`, state);
    await database.put(1);
    await bench.barrier();
    expect(Buffer.from((await bench.replay()).get("@extra/tmp/state") ?? []).toString()).toBe(text);
  }
  expect(bench.shipper.status.unprotectedFiles).toEqual([{ path: "tmp/", reason: "Restless" }]);
  fs.before = () => undefined;
  await bench.until(async () => {
    await database.put(1);
    await bench.barrier();
    return bench.shipper.status.unprotectedFiles.length === 0;
  });
  const files = [...(await bench.replay()).keys()].filter((file) => file.startsWith("@extra/tmp/"));
  expect(files.toSorted()).toEqual([`@extra/tmp/${calls}`, "@extra/tmp/state"]);
});

// ext4 gives a new file the inode of the one that was removed last. A rename does it anywhere.
test.each([
  ["nothing", undefined],
  ["a small file", "small"],
  ["another table", "b".repeat(300_000)],
])("a table's inode may come back after %s had its name while it was linked", async (_, other) => {
  const fs = new HookedFileSystem(new NodeFileSystem());
  await open({ fs });
  await (await bench.create()).put(1);
  const table = `${bench.directory}/000007.sst`;
  const aside = `${bench.directory}/.metamaster/aside`;
  bench.start();
  await bench.barrier();
  fs.before = (call, path) => {
    if (call !== "link" || path !== table) return;
    fs.before = () => undefined;
    renameSync(table, aside);
    if (other !== undefined) writeFileSync(table, other);
  };
  writeFileSync(table, "a".repeat(300_000));
  await bench.barrier();
  renameSync(aside, table);
  await bench.barrier();
  const shipped = (await bench.replay()).get("@extra/000007.sst");
  expect(Buffer.from(shipped ?? []).toString()).toBe("a".repeat(300_000));
});
