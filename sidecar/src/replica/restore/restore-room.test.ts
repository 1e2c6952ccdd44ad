import { readdir } from "node:fs/promises";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { codeOf } from "../../base/testing/error-code.ts";
import { TABLE_PREFIX } from "../../log/format/entry.ts";
import { deadline, World, type Member } from "../testing/replica-world.ts";
import { restore } from "./restore.ts";

class SmallDisk extends NodeFileSystem {
  freeBytes = 1e12;
  hasQuota = false;

  override async space(path: string): ReturnType<NodeFileSystem["space"]> {
    return { ...(await super.space(path)), freeBytes: this.freeBytes };
  }

  override async rename(from: string, to: string): Promise<void> {
    if (this.hasQuota && to.endsWith(".sst")) throw new MetaMasterError("DiskFull", "no quota");
    await super.rename(from, to);
  }
}

let world: World;
let standby: Member;
let fs: SmallDisk;
/** The standby's WAL and table, whose rows the primary has moved into `table`. */
let replaced: string[];
let table: readonly [key: string, bytes: Uint8Array];

const rowFiles = async (): Promise<string[]> =>
  (await readdir(`${standby.directory}/db`)).filter((name) => /\.(log|sst)$/.test(name));
const left = async (): Promise<string[]> =>
  (await rowFiles()).filter((name) => replaced.includes(name));
const restoreStandby = (): Promise<unknown> => restore(standby.deps, { kind: "end" }, deadline());

beforeEach(async () => {
  world = await World.open();
  const { member, database } = await world.primary();
  fs = new SmallDisk();
  standby = world.member("b", { fs });
  await restoreStandby();
  replaced = await rowFiles();
  await database.flush();
  await database.compact();
  await member.checkpoint();
  await member.die();
  table = world.bucket
    .entries()
    .findLast(([key]) => key.startsWith(TABLE_PREFIX) && key.includes(".sst"))!;
});
afterEach(() => world.close());

test("WALs and tables stay until the table with their rows is on the disk", async () => {
  const [key, bytes] = table;
  expect(replaced).toHaveLength(2);
  world.bucket.poke(key, Buffer.alloc(bytes.length));
  for (let attempt = 0; attempt < 2; attempt++) {
    await expect(restoreStandby()).rejects.toMatchObject({ kind: "corrupt" });
    expect(await left()).toEqual(replaced);
  }
  world.bucket.poke(key, bytes);
  await restoreStandby();
  expect(await left()).toEqual([]);
  expect(await world.differencesFromLog(standby)).toEqual([]);
  expect(standby.logged.has("warn", "Moved")).toBe(false);
});

test.each([
  ["free space", () => (fs.freeBytes = 1)],
  ["quota", () => (fs.hasQuota = true)],
])("they go first if the download lacks %s", async (_, limit) => {
  limit();
  expect(await codeOf(restoreStandby())).toBe("DiskFull");
  expect(await left()).toEqual([]);
});
