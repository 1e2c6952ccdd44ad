import {
  appendFile,
  readdir,
  readFile,
  rename,
  stat,
  symlink,
  truncate,
  writeFile,
} from "node:fs/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { codeOf } from "../../base/testing/error-code.ts";
import { ModelDatabase } from "../ship/testing/model-database.ts";
import { rowsOf } from "../ship/testing/recover.ts";
import { deadline, World, type Member } from "../testing/replica-world.ts";

// The rule: with two-phase commit no master opens a WAL whose first batch is incomplete.
let world: World;
beforeEach(async () => {
  world = await World.open();
});
afterEach(() => world.close());

const tears: Record<string, (wal: string) => Promise<void>> = {
  "in its header": (wal) => truncate(wal, 3),
  "in its data": (wal) => truncate(wal, 50),
  "after a block": (wal) => truncate(wal, 32_768),
  "by a hole": async (wal) => {
    const bytes = await readFile(wal);
    await writeFile(wal, bytes.fill(0, 4096, 8192));
  },
  "and followed by zeros": async (wal) => {
    await truncate(wal, 50);
    await appendFile(wal, Buffer.alloc(200_000));
  },
};

async function tornPrimary(tear: string, twoPhase = true) {
  const member = world.member("a");
  await member.lead();
  const path = `${member.directory}/db`;
  const database = await ModelDatabase.create(new NodeFileSystem(), { path, twoPhase });
  await database.put(10);
  await member.checkpoint();
  const { fileSet } = member.shipper!;
  await member.restart();
  await database.switchWal();
  await database.put(1, 100_000);
  await tears[tear]!(database.walFile);
  const size = async (): Promise<number> => (await stat(database.walFile)).size;
  return { member, fileSet, size };
}

test.each(Object.keys(tears))("a promotion removes a first record that is cut %s", async (tear) => {
  const { member, size } = await tornPrimary(tear);
  await member.lead();
  expect(await size()).toBe(0);
});

test.each(Object.keys(tears))("a restart removes a first record that is cut %s", async (tear) => {
  const { member, fileSet, size } = await tornPrimary(tear);
  const { localReplica } = member;
  expect(await codeOf(localReplica.checkBeforeRestart(fileSet, false, deadline()))).toBe("WalTorn");
  expect(await size()).toBeGreaterThan(0);
  await localReplica.checkBeforeRestart(fileSet, true, deadline());
  expect(await size()).toBe(0);
});

test("a WAL with records behind a hole is copied to quarantine first", async () => {
  const { member, size } = await tornPrimary("by a hole");
  const before = await size();
  await member.lead();
  const folder = `${member.directory}/.metamaster/quarantine`;
  const copy = (await readdir(folder, { recursive: true })).find((name) => name.endsWith(".log"));
  expect((await stat(`${folder}/${copy}`)).size).toBe(before);
});

test("a WAL stays as it is without two-phase commit", async () => {
  const { member, size } = await tornPrimary("in its data", false);
  await member.lead();
  expect(await size()).toBe(50);
});

// The rule: zeros that a power failure may have left at the end of a file are no damage.
describe.each(["walFile", "manifestFile"] as const)("zeros at the end of the %s", (file) => {
  test("don't cost a primary its unshipped writes", async () => {
    const { member, database } = await world.primary();
    await member.die();
    await database.put(3);
    await appendFile(database[file], Buffer.alloc(4096));
    await member.restart();

    expect(await member.reconcile()).toMatchObject({ state: "Ahead" });
    await member.lead();
    member.shipper?.recordMasterStart();
    await expectNoDamage(member, database);
    expect(rowsOf(await world.files(), "db")?.size).toBe(34);
  });

  test("are accepted in a database that appears while the master runs", async () => {
    const { member } = await world.primary();
    member.shipper?.recordMasterStart();
    const path = `${member.directory}/late`;
    const database = await member.create("../late");
    await database.put(3);
    await appendFile(database[file], Buffer.alloc(4096));
    await rename(database.path, path);
    // The model keeps writing to its old path.
    await symlink(path, database.path);

    await expectNoDamage(member, database);
    expect(rowsOf(await world.files(), "late")?.size).toBe(4);
  });
});

/** Expects barriers to succeed while the master recovers the database, and once it writes to it. */
async function expectNoDamage(member: Member, database: ModelDatabase): Promise<void> {
  await member.barrier();
  await database.switchWal();
  await database.put(1);
  await member.barrier();
  expect(member.damage.error).toBeUndefined();
}
