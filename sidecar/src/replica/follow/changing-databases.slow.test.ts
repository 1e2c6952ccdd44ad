import { existsSync, rmSync, statSync } from "node:fs";
import { chmod, cp, mkdir, readFile, readdir, rename, rm, writeFile } from "node:fs/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { databaseNames } from "../../log/format/file-set.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { ModelDatabase } from "../ship/testing/model-database.ts";
import { deadline, rowCount, World, type Member } from "../testing/replica-world.ts";

let world: World;
let primary: Member;
let standby: Member;
let database: ModelDatabase;
beforeEach(async () => {
  world = await World.open();
  ({ member: primary, database } = await world.primary());
  primary.shipper?.recordMasterStart();
  await database.reopen();
  await primary.barrier();
});
afterEach(() => world.close());

const remove = (path: string): Promise<void> => rm(path, { recursive: true });
const names = (): string[] => databaseNames(primary.shipper!.fileSet);

/** Everything but MetaMaster's own files, and the empty WALs that no log has. */
async function treeOf({ directory }: Member): Promise<Record<string, string>> {
  const tree: Record<string, string> = {};
  for (const path of await readdir(directory, { recursive: true })) {
    const stat = path.startsWith(".metamaster") ? undefined : statSync(`${directory}/${path}`);
    if (stat?.isDirectory() === true) {
      tree[path] = "directory";
    } else if (stat !== undefined && stat.size > 0) {
      tree[path] = await readFile(`${directory}/${path}`, "hex");
    }
  }
  return tree;
}

async function shard(name: string): Promise<ModelDatabase> {
  const created = await primary.create(name);
  await created.put(2);
  await created.flush();
  await created.put(1);
  await primary.barrier();
  return created;
}

const changes: Readonly<Record<string, () => Promise<readonly string[]>>> = {
  "creates a database": async () => {
    await shard("shards/7");
    return ["db", "shards:7"];
  },
  "creates one with a WAL directory": async () => {
    const path = `${primary.directory}/s`;
    const walPath = `${primary.directory}/a/wal`;
    await (await ModelDatabase.create(new NodeFileSystem(), { path, walPath })).put(1);
    return ["db", "s"];
  },
  "removes one": async () => {
    await remove((await shard("s")).path);
    return ["db"];
  },
  "removes one and creates it again": async () => {
    await remove((await shard("s")).path);
    await primary.barrier();
    await (await primary.create("s")).put(1);
    return ["db", "s"];
  },
  "puts a file in the place of one": async () => {
    const { path } = await shard("s");
    await remove(path);
    await writeFile(path, "a file");
    return ["db"];
  },
  "renames one": async () => {
    await rename((await shard("s")).path, `${primary.directory}/t`);
    return ["db", "t"];
  },
  "renames one, and creates another with the same names and sizes in its place": async () => {
    const { path } = await shard("s");
    await primary.checkpoint();
    await standby.catchUp();
    await standby.follower?.save();
    await rename(path, `${primary.directory}/t`);
    const other = await primary.create("s");
    await other.put(2);
    await other.flush();
    const [table = ""] = other.tableFiles;
    await writeFile(table, (await readFile(table, "latin1")).replace("1", "7"), "latin1");
    return ["db", "s", "t"];
  },
  "opens a checkpoint as a database": async () => {
    const { path } = await shard("s");
    await primary.checkpoint();
    await cp(path, `${primary.directory}/t`, {
      recursive: true,
      filter: (source) => !source.endsWith("IDENTITY"),
    });
    await primary.barrier();
    expect(names()).toEqual(["db", "s"]);
    await writeFile(`${primary.directory}/t/IDENTITY`, "opened");
    return ["db", "s", "t"];
  },
};

const standbys: Readonly<Record<string, () => Promise<unknown>>> = {
  follows: async () => {
    await standby.catchUp();
    await standby.follower?.save();
  },
  "crashes before it has saved its state": async () => {
    await standby.catchUp();
    await standby.restart();
    await standby.follow();
  },
  "has lost its state": async () => {
    await standby.catchUp();
    await standby.restart();
    await remove(`${standby.directory}/.metamaster`);
    await standby.follow();
  },
  "is new": async () => {
    await standby.restart();
    await remove(standby.directory);
    await standby.follow();
  },
};

describe.each(Object.entries(changes))("after the master %s", (_, change) => {
  test.each(Object.entries(standbys))(
    "a standby that %s has the same files",
    async (__, catchUp) => {
      standby = world.member("b");
      await standby.follow();
      const expected = await change();
      await primary.barrier();
      expect(names()).toEqual(expected);
      expect(
        [...primary.shipper!.fileSet.sequences.keys()].filter((each) => !expected.includes(each)),
      ).toEqual([]);
      await primary.checkpoint();
      await catchUp();
      const ours = await treeOf(primary);
      const theirs = await treeOf(standby);
      expect(ours).toMatchObject(theirs);
      // The master deletes obsolete files later than the log does.
      const missing = Object.keys(ours).filter((path) => !(path in theirs));
      expect(missing.filter((path) => !/(OPTIONS|MANIFEST)-\d+$/.test(path))).toEqual([]);
      await primary.die();
      await standby.restart();
      await standby.lead();
      await standby.barrier();
      expect(databaseNames(standby.shipper!.fileSet)).toEqual(expected);
    },
  );
});

describe("a database that is gone stays in the log, and counts as damage, if the master", () => {
  test.each<[string, () => Promise<unknown> | undefined]>([
    ["has crashed and starts again", () => primary.shipper?.shipBeforeRestart(deadline())],
    ["has crashed and is given up", () => primary.shipper?.finish(deadline(), false)],
    ["was stopped and has left no other", () => primary.shipper?.finish(deadline(), true)],
  ])("%s", async (_, end) => {
    rmSync(database.path, { recursive: true });
    await expect(end()).rejects.toBeDefined();
    expect(primary.damage.error?.message).toContain("db/ was removed");
    expect(rowCount(await world.files())).toBe(30n);
  });
});

test("a master may remove one of its databases while it is stopped", async () => {
  const { path } = await shard("s");
  rmSync(path, { recursive: true });
  await primary.shipper?.finish(deadline(), true);
  expect(names()).toEqual(["db"]);
});

test("a master that keeps running may remove its last database", async () => {
  await remove(database.path);
  const succeeds = (): Promise<boolean> =>
    primary.barrier().then(
      () => true,
      () => false,
    );
  while (!(await succeeds())) expect(primary.damage.error).toBeUndefined();
  expect(names()).toEqual([]);
});

test("a database that one entry replaces leaves no file beside the next", async () => {
  const old = await shard("s");
  standby = world.member("b");
  await standby.follow();
  await remove(old.path);
  await (await primary.create("s")).put(1);
  await primary.barrier();
  await standby.catchUp();
  expect(await treeOf(primary)).toMatchObject(await treeOf(standby));
});

test("200 databases come and go", async () => {
  standby = world.member("b");
  await standby.follow();
  const shards: ModelDatabase[] = [];
  for (let index = 0; index < 200; index++) shards.push(await primary.create(`shards/${index}`));
  await primary.barrier();
  for (const each of shards) await each.put(1);
  await primary.barrier();
  await standby.catchUp();
  expect(standby.follower?.fileSet.sequences.size).toBe(201);
  for (const each of shards) await remove(each.path);
  await primary.barrier();
  await primary.barrier();
  await standby.catchUp();
  await standby.follower?.save();
  expect(await readdir(`${standby.directory}/shards`)).toEqual([]);
  const links = await readdir(`${primary.directory}/.metamaster/links`);
  expect(links).toEqual(["@extra", "@instances", "db"]);
}, 120_000);

test("a new `exclude` reaches the standby first, and the log when that is primary", async () => {
  await writeFile(`${primary.directory}/trace`, "1");
  await mkdir(`${primary.directory}/cache`);
  await writeFile(`${primary.directory}/cache/file`, "1");
  await primary.barrier();
  standby = world.member("b", { exclude: ["trace", "cache"] });
  await standby.follow();
  expect((await readdir(standby.directory)).toSorted()).toEqual([".metamaster", "db"]);
  expect(standby.logged.has("warn", "This member excludes cache, trace,")).toBe(true);
  await primary.die();
  await standby.restart();
  await standby.lead();
  await standby.barrier();
  const files = [...standby.shipper!.fileSet.files.keys()];
  expect(files.filter((file) => /trace|cache/.test(file))).toEqual([]);
  await standby.restart();
  await standby.lead();
  expect(existsSync(`${standby.directory}/.metamaster/excluded`)).toBe(false);
});

test("the data directory has the primary's permissions", async () => {
  await chmod(primary.directory, 0o700);
  await primary.barrier();
  standby = world.member("b");
  await standby.follow();
  expect(statSync(standby.directory).mode & 0o777).toBe(0o700);
});
