import { mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { codeOf } from "../../base/testing/error-code.ts";
import { rowCount, World } from "../testing/replica-world.ts";

let world: World;
beforeEach(async () => {
  world = await World.open();
});
afterEach(() => world.close());

describe("a database without a state", () => {
  test("is repaired if it belongs to the bucket, and its other data is in quarantine", async () => {
    const { member, database } = await world.primary();
    await member.die();
    await database.put(7);
    await rm(`${member.directory}/.metamaster`, { recursive: true });
    await member.restart();
    const result = await member.reconcile();
    expect(result).toMatchObject({
      state: "Following",
      how: "Repaired",
      quarantine: { databases: [{ records: 7 }] },
    });
    expect(await world.differencesFromLog(member)).toEqual([]);
  });

  test("goes to quarantine if it is another one, but beside one that belongs to the bucket", async () => {
    const { member } = await world.primary();
    const shard = await member.create("shard");
    await shard.put(3);
    await member.checkpoint();
    await member.die();
    const identity = await readFile(`${shard.path}/IDENTITY`);
    await writeFile(`${shard.path}/IDENTITY`, "another");
    await shard.put(4);
    await rm(`${member.directory}/.metamaster`, { recursive: true });
    await member.restart();
    expect(await member.reconcile()).toMatchObject({
      state: "Following",
      how: "Repaired",
      quarantine: { databases: [{ records: 4 }] },
    });
    expect(await readFile(`${shard.path}/IDENTITY`)).toEqual(identity);
  });

  test("is refused if it is another database", async () => {
    await world.primary();
    const stranger = world.member("s");
    const database = await stranger.create();
    await database.put(3);
    await writeFile(`${stranger.directory}/db/IDENTITY`, "another");
    expect(await codeOf(stranger.reconcile())).toBe("ForeignDatabase");
    expect(rowCount(await stranger.disk())).toBe(3n);
  });
});

describe("a directory without a database", () => {
  test.each([false, true])(
    "is refused if it has other files (log in the bucket: %s)",
    async (history) => {
      if (history) await world.primary();
      const member = world.member("x");
      await mkdir(`${member.directory}/db`, { recursive: true });
      await writeFile(`${member.directory}/db/important.doc`, "mine");
      expect(await codeOf(member.reconcile())).toBe(history ? "ForeignFiles" : "AdoptionRefused");
      expect(await readFile(`${member.directory}/db/important.doc`, "utf8")).toBe("mine");
    },
  );

  test("is refused although one of its files has a name that the log has", async () => {
    const { member: primary } = await world.primary();
    await writeFile(`${primary.directory}/config.json`, "{}");
    await primary.barrier();
    const member = world.member("x");
    await mkdir(member.directory);
    for (const name of ["config.json", "thesis.odt"]) {
      await writeFile(`${member.directory}/${name}`, "mine");
    }
    expect(await codeOf(member.reconcile())).toBe("ForeignFiles");
  });

  test("is repaired if it has only RocksDB's files in the place of a database", async () => {
    await world.primary();
    const member = world.member("x");
    await mkdir(`${member.directory}/db`, { recursive: true });
    await writeFile(`${member.directory}/db/OPTIONS-000999`, "what a power failure has left");
    expect(await member.reconcile()).toMatchObject({ state: "Following", how: "Repaired" });
    expect(await world.differencesFromLog(member)).toEqual([]);
  });

  test("is refused if it is a file", async () => {
    await world.primary();
    const member = world.member("x");
    await mkdir(member.directory, { recursive: true });
    await writeFile(`${member.directory}/db`, "mine");
    expect(await codeOf(member.reconcile())).toBe("ForeignFiles");
  });

  test("counts as empty if it has only files of the file system or RocksDB", async () => {
    const member = world.member("x");
    await mkdir(`${member.directory}/lost+found/1`, { recursive: true });
    await writeFile(`${member.directory}/lost+found/2`, "");
    await mkdir(`${member.directory}/db`);
    await writeFile(`${member.directory}/db/LOCK`, "");
    expect(await member.reconcile()).toEqual({ state: "Empty" });
  });
});
