import { appendFileSync, rmSync } from "node:fs";
import { ModelDatabase } from "../testing/model-database.ts";
import { Bench, type BenchOptions } from "../testing/harness.ts";
import {
  appendFile,
  cp,
  mkdir,
  open,
  readdir,
  readFile,
  rename,
  rm,
  truncate,
  unlink,
  writeFile,
} from "node:fs/promises";
import { afterEach, describe, expect, test } from "@jest/globals";

let bench: Bench;
let database: ModelDatabase;
afterEach(() => bench.close());

/** Rows 1 to 5 are in a table, 6 to 10 in the WAL, and all are durable. */
async function start(options: BenchOptions = {}): Promise<void> {
  bench = await Bench.open(options);
  await mkdir(`${bench.directory}/db`);
  await writeFile(`${bench.directory}/db/LOCK`, "");
  database = await bench.create();
  bench.start();
  bench.shipper.recordMasterStart();
  await database.put(5);
  await database.flush();
  await bench.checkpoint();
  for (let row = 0; row < 5; row++) await database.put(1);
  await bench.barrier();
}

async function flip(path: string, fromEnd: number): Promise<void> {
  const bytes = await readFile(path);
  const file = await open(path, "r+");
  await file.write(Buffer.from([bytes.at(-fromEnd)! ^ 1]), 0, 1, bytes.length - fromEnd);
  await file.close();
}

async function swapForCopy(): Promise<void> {
  await cp(database.path, `${database.path}.copy`, { recursive: true });
  await database.put(1);
  await bench.barrier();
  await rename(database.path, `${database.path}.old`);
  await rename(`${database.path}.copy`, database.path);
}

const faultsOfNewRecord: Readonly<Record<string, (record: Buffer) => Buffer>> = {
  "turns into zeros": (record) => record.fill(0),
  "gets zeros in its header": (record) => record.fill(0, 0, 7),
  "gets a wrong checksum": (record) => record.fill(record[0]! ^ 1, 0, 1),
};

const goingBack: readonly (readonly [string, () => Promise<unknown>, RegExp])[] = [
  [
    "the master opens without the last row",
    () => database.reopen(1),
    /without writes that the log has/,
  ],
  [
    "the master opens without any row of the WAL",
    () => database.reopen(5),
    /without writes that the log has/,
  ],
  [
    "the WAL is removed, and the master continues to write",
    async () => {
      const file = await open(database.walFile, "a");
      await unlink(database.walFile);
      await file.write(database.batch());
      await file.close();
    },
    /\.log is missing/,
  ],
  ...[["IDENTITY"], ["LOCK"], ["IDENTITY", "LOCK"]].flatMap((others) => [
    [
      `the WAL is removed with ${others.join(" and ")}`,
      async () => {
        for (const name of others) await unlink(`${database.path}/${name}`);
        await unlink(database.walFile);
      },
      /\.log is missing/,
    ] as const,
  ]),
  ["RepairDB drops a table", () => database.repair(1), /is older than the one before it/],
  ["the WAL is cut short", () => truncate(database.walFile, 10), /\.log was replaced or cut short/],
  [
    "the MANIFEST is cut short",
    () => truncate(database.manifestFile, 10),
    /MANIFEST-\d+ was replaced/,
  ],
  ...(["walFile", "manifestFile"] as const).flatMap((file) =>
    Object.entries(faultsOfNewRecord).map(
      ([fault, damage]) =>
        [
          `a new record of the ${file === "walFile" ? "WAL" : "MANIFEST"} ${fault} before it is read`,
          () => appendFile(database[file], damage(Buffer.from(database.batch()))),
          /is damaged at offset/,
        ] as const,
    ),
  ),
  ...Object.entries(faultsOfNewRecord).map(
    ([fault, damage]) =>
      [
        `the last record of a WAL ${fault}, and the next WAL has begun before it is read`,
        async () => {
          const { walFile } = database;
          const record = damage(Buffer.from(database.batch()));
          await database.switchWal();
          // Without an await between these two writes, one cut sees both.
          appendFileSync(walFile, record);
          appendFileSync(database.walFile, database.batch());
        },
        /with a later WAL after it/,
      ] as const,
  ),
  ["CURRENT is removed", () => unlink(`${database.path}/CURRENT`), /CURRENT is missing/],
  ["CURRENT has a wrong bit", () => flip(`${database.path}/CURRENT`, 1), /CURRENT is damaged/],
  [
    "a copy is put in the place of the open database",
    async () => {
      bench.isLocked = true;
      await swapForCopy();
    },
    /was replaced or cut short/,
  ],
];

describe("nothing is acknowledged or shipped, and the damage is reported, if", () => {
  test.each(goingBack)("%s", async (_, damage, message) => {
    await start();
    await damage();
    await expect(bench.barrier()).rejects.toMatchObject({ code: "BarrierFailed" });
    await bench.ended();
    expect(bench.damage.error?.message).toMatch(message);
    expect(await bench.prefixes()).toBeGreaterThanOrEqual(10n);
  });
});

test("a master that has removed its database may put another one in its place", async () => {
  await start();
  await swapForCopy();
  await rm(`${database.path}.old`, { recursive: true });
  await bench.barrier();
  expect(bench.damage.error).toBeUndefined();
  expect(await bench.rows()).toHaveProperty("size", 10);
});

test("a master may call RepairDB if that keeps all tables", async () => {
  await start();
  await database.repair(0);
  await bench.barrier();
  expect(await bench.rows()).toHaveProperty("size", 10);
});

test("no other database may be there when the master starts, unless other files can have the rows", async () => {
  await start();
  await cp(database.path, `${database.path}.copy`, { recursive: true });
  bench.shipper.recordMasterStart();
  await rename(database.path, `${database.path}.old`);
  await rename(`${database.path}.copy`, database.path);
  await bench.ended();
  expect(bench.damage.error?.message).toMatch(/was replaced when the master started/);
});

test("MANIFEST edits that are damaged after their check stay out of the log", async () => {
  await start();
  await database.flush({ walFirst: true });
  await bench.checkpoint();
  await database.compact();
  await bench.barrier();
  await flip(database.manifestFile, 3);
  await expect(bench.checkpoint()).rejects.toBeDefined();
  await bench.ended();
  expect(bench.damage.error?.message).toMatch(/MANIFEST-\d+ has changed/);
  expect(await bench.prefixes()).toBe(10n);
});

test("a damaged WAL doesn't become a base", async () => {
  await start({ config: { baseAfterSlots: 0 } });
  await flip(database.walFile, 3);
  await bench.checkpoint();
  const wal = `db/${database.walFile.split("/").at(-1)!}`;
  expect(bench.differing).toEqual([wal]);
  expect(bench.snapshots.at(-1)?.files.get(wal)).not.toHaveProperty("base");
});

async function expectDamage(): Promise<void> {
  expect(await bench.ended()).toMatchObject({ code: "LocalDamaged" });
  expect(await bench.prefixes()).toBe(10n);
}

describe("a database that another program removes stays in the log, if", () => {
  test("the whole data directory is emptied under the running master", async () => {
    await start();
    await database.reopen();
    await bench.barrier();
    // No lock can be found without its file.
    for (const name of await readdir(bench.directory)) {
      rmSync(`${bench.directory}/${name}`, { recursive: true });
    }
    await expectDamage();
  });

  test("the master closes it a little later", async () => {
    await start();
    await database.reopen();
    await bench.barrier();
    bench.isLocked = true;
    rmSync(database.path, { recursive: true });
    for (let round = 0; round < 3; round++) await expect(bench.barrier()).rejects.toBeDefined();
    bench.isLocked = false;
    await expectDamage();
  });
});
