import { existsSync } from "node:fs";
import { chmod, mkdir, readdir, readFile, writeFile } from "node:fs/promises";
import { dirname } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { logKey, SNAPSHOT_PREFIX } from "../../log/format/entry.ts";
import { QuarantineFolder } from "../disk/files/quarantine-folder.ts";
import { deadline, rowCount, World } from "../testing/replica-world.ts";

let world: World;
beforeEach(async () => {
  world = await World.open();
});
afterEach(() => world.close());

describe("a primary's disk", () => {
  test("that diverged is repaired, and its tail is in quarantine", async () => {
    const { member, database } = await world.primary();
    const standby = world.member("b");
    await standby.follow();
    await member.die();
    // Rows 31 to 40 never reach the bucket: 31 to 37 are in a table, 38 to 40 in a WAL.
    await database.put(7);
    await database.flush();
    await database.put(3);
    await standby.lead();
    const other = database.clone();
    await other.forget(10);
    await member.restart();
    const result = await member.reconcile();
    expect(result).toMatchObject({ state: "Following", how: "Rewound" });
    if (result.state !== "Following" || result.quarantine === undefined) {
      throw new Error("no quarantine");
    }
    const { directory, epoch, databases, forkedAt } = result.quarantine;
    expect(epoch).toBe(1);
    expect(databases).toEqual([
      {
        database: "db",
        walBytes: expect.any(Number),
        records: 3,
        firstSequence: "38",
        lastSequence: "40",
      },
    ]);
    expect(await world.differencesFromLog(member)).toEqual([]);
    expect(rowCount(await member.disk())).toBe(30n);
    expect(JSON.parse(await readFile(`${directory}/report.json`, "utf8"))).toMatchObject({
      epoch: 1,
      forkedAt,
    });
    // Together with the files at the fork it is the diverged database.
    const files = await world.files(forkedAt.slot);
    for (const name of await readdir(`${directory}/files/db`)) {
      files.set(`db/${name}`, await readFile(`${directory}/files/db/${name}`));
    }
    expect(rowCount(files)).toBe(40n);
    expect(
      member.logged.lines.findLast(({ message }) => message.startsWith("restored to"))?.fields,
    ).toMatchObject({
      fetchedBytes: 0,
    });
  });

  test("with only obsolete files beyond the log needs no quarantine", async () => {
    const { member, database } = await world.primary();
    const standby = world.member("b");
    await standby.follow();
    await member.die();
    const history = await world.files();
    // Old OPTIONS, a flushed WAL and its copy in the archive, a compacted table, and an old
    // MANIFEST.
    const directory = `${member.directory}/db`;
    const wal = await readFile(database.walFile);
    await mkdir(`${directory}/archive`);
    for (const name of [
      "000001.log",
      "archive/000001.log",
      "000001.sst",
      "OPTIONS-000001",
      "MANIFEST-000001",
    ]) {
      expect(history.has(`db/${name}`)).toBe(false);
      await writeFile(`${directory}/${name}`, wal);
    }
    await standby.lead();
    await member.restart();
    const result = await member.reconcile();
    expect(result).toMatchObject({ state: "Following", how: "Rewound" });
    expect(result).not.toHaveProperty("quarantine");
    expect(await world.differencesFromLog(member)).toEqual([]);
    expect(rowCount(await member.disk())).toBe(30n);
  });

  test("that diverged and flushed its WAL has the operations of the WAL in the report", async () => {
    const { member, database } = await world.primary();
    const standby = world.member("b");
    await standby.follow();
    await member.die();
    await database.flush();
    await database.put(7);
    const wal = database.walFile;
    const bytes = await readFile(wal);
    await database.flush();
    await writeFile(wal, bytes);
    await standby.lead();
    await member.restart();
    const result = await member.reconcile();
    expect(result).toMatchObject({
      quarantine: { databases: [{ records: 7, firstSequence: "31", lastSequence: "37" }] },
    });
  });

  test("that was repaired follows the log after a restart", async () => {
    const { member, database } = await world.primary();
    const standby = world.member("b");
    await standby.follow();
    await member.die();
    await database.put(7);
    await standby.lead();
    await member.restart();
    const first = await member.reconcile();
    await member.restart();
    expect(await member.reconcile()).toMatchObject({ how: "Followed" });
    expect(await readdir(`${member.directory}/.metamaster/quarantine`)).toHaveLength(1);
    expect(first).toMatchObject({ how: "Rewound" });
  });

  test("that diverged before the log was trimmed keeps more than necessary", async () => {
    const { member, database } = await world.primary();
    const standby = world.member("b");
    await standby.follow();
    await member.die();
    await database.put(7);
    await standby.lead();
    const fork = (await world.entries()).at(-1)!.position.slot;
    await world.snapshots.list(deadline());
    await standby.checkpoint();
    for (const { header } of await world.entries()) {
      if (header.kind !== "claim" && header.slot < fork) {
        await world.bucket.delete(logKey(header.slot), {});
      }
    }
    for (const slot of await world.snapshots.list(deadline())) {
      if (slot < fork) {
        await world.bucket.delete(`${SNAPSHOT_PREFIX}${String(slot).padStart(20, "0")}.json`, {});
      }
    }
    await member.restart();
    expect(await member.reconcile()).toMatchObject({ how: "Rewound" });
    const [name] = await readdir(`${member.directory}/.metamaster/quarantine`);
    const report: unknown = JSON.parse(
      await readFile(`${member.directory}/.metamaster/quarantine/${name!}/report.json`, "utf8"),
    );
    expect(report).toMatchObject({ epoch: 1, forkedAt: { slot: fork - 1 } });
    const files = await readdir(`${member.directory}/.metamaster/quarantine/${name!}/files/db`);
    expect(files).toContain(database.walFile.slice(database.walFile.lastIndexOf("/") + 1));
  });

  test("that diverges repeatedly keeps each quarantine and logs an error", async () => {
    const { member, database } = await world.primary();
    const root = member.replica.folders.quarantine;
    for (let index = 0; index < 9; index++) {
      await mkdir(`${root}/earlier-${index}`, { recursive: true });
      await writeFile(`${root}/earlier-${index}/report.json`, "{}");
    }
    const again = world.member("again", { directory: member.directory });
    const standby = world.member("b");
    await standby.follow();
    await member.die();
    await database.put(7);
    await standby.lead();
    await standby.die();
    await again.reconcile();
    expect(again.logged.has("error", "quarantines")).toBe(false);
    await again.lead();
    await again.die();
    await database.reopen(7);
    await database.put(3);
    await standby.restart();
    await standby.lead();
    await standby.die();
    await again.restart();
    await again.reconcile();
    expect(again.logged.has("error", "11 quarantines")).toBe(true);
    expect(await readdir(root)).toHaveLength(11);
  });

  test("that diverged is repaired although a person has put files into the quarantine", async () => {
    const { member, database } = await world.primary();
    const { fs, folders } = member.replica;
    const root = folders.quarantine;
    const mine = ["notes.txt", "file-epoch1", "copy-epoch1/report.json", "29990101T-mine/rows.txt"];
    for (const name of mine) {
      await mkdir(dirname(`${root}/${name}`), { recursive: true });
      await writeFile(`${root}/${name}`, "mine");
    }
    const standby = world.member("b");
    await standby.follow();
    await member.die();
    await database.put(7);
    await standby.lead();
    await member.restart();
    expect(await member.reconcile()).toMatchObject({
      state: "Following",
      quarantine: { databases: [{ records: 7 }] },
    });
    for (const name of mine) expect(await readFile(`${root}/${name}`, "utf8")).toBe("mine");
    const folder = new QuarantineFolder(fs, root);
    const found = await folder.find("epoch1");
    expect(found).toEqual([expect.stringMatching(/Z-epoch1$/)]);
    expect(await folder.summary()).toEqual({ count: 5, newest: found[0] });
  });

  test.each([
    ["an old OPTIONS file", "OPTIONS-000002", "[Version]", false],
    ["a table that no MANIFEST names", "000099.sst", "half a table", false],
    ["an empty WAL", "000098.log", "", false],
    ["another MANIFEST", "MANIFEST-000097", "x", true],
    ["a WAL with bytes", "000098.log", "x", true],
  ])(
    "with %s beyond the log has a quarantine only if that may hold data",
    async (_what, name, text, isKept) => {
      const { member } = await world.primary();
      const standby = world.member("b");
      await standby.follow();
      await member.die();
      await writeFile(`${member.directory}/db/${name}`, text);
      await standby.lead();
      await member.restart();
      const result = await member.reconcile();
      expect(result).toMatchObject({ how: "Rewound" });
      expect("quarantine" in result).toBe(isKept);
      expect(existsSync(`${member.directory}/.metamaster/quarantine`)).toBe(isKept);
      expect(await world.differencesFromLog(member)).toEqual([]);
    },
  );

  test("whose permissions a kubelet changed needs no quarantine", async () => {
    const { member } = await world.primary();
    const standby = world.member("b");
    await standby.follow();
    await member.die();
    await standby.lead();
    for (const name of await readdir(`${member.directory}/db`)) {
      await chmod(`${member.directory}/db/${name}`, 0o664);
    }
    await member.restart();
    const result = await member.reconcile();
    expect(result).toMatchObject({ state: "Following" });
    expect(result).not.toHaveProperty("quarantine");
    expect(await world.differencesFromLog(member)).toEqual([]);
  });

  test("with no data beyond the log needs no quarantine", async () => {
    const { member } = await world.primary();
    const standby = world.member("b");
    await standby.follow();
    await member.die();
    await standby.lead();
    await member.restart();
    const result = await member.reconcile();
    expect(result).toMatchObject({ state: "Following", how: "Rewound" });
    expect(result).not.toHaveProperty("quarantine");
    expect(await world.differencesFromLog(member)).toEqual([]);
  });
});
