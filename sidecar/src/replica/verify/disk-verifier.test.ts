import { primaryDisk } from "./primary-disk.ts";
import { unlinkSync } from "node:fs";
import { unlink, open, readdir, readFile, stat, truncate, utimes } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { TABLE_PREFIX, type ReplicatedPath } from "../../log/format/entry.ts";
import type { TableFile } from "../../log/format/file-set.ts";
import type { VerifiedDisk } from "../disk/verified-disk.ts";
import type { ModelDatabase } from "../ship/testing/model-database.ts";
import { deadline, World, type Member, eventually } from "../testing/replica-world.ts";
import { DiskVerifier } from "./disk-verifier.ts";
import { testProblems } from "../../base/testing/test-problems.ts";

let world: World;
let primary: Member;
let database: ModelDatabase;
let stop: AbortController;
let running: Promise<unknown>[];
beforeEach(async () => {
  stop = new AbortController();
  running = [];
  world = await World.open();
  ({ member: primary, database } = await world.primary());
});
afterEach(async () => {
  stop.abort();
  await Promise.allSettled(running);
  await world.close();
});

/** Flips a byte as a failing disk does: neither size nor modification time change. */
async function damage(path: string): Promise<void> {
  const { atime, mtime } = await stat(path);
  const file = await open(path, "r+");
  const { buffer } = await file.read(Buffer.alloc(1), 0, 1, 40);
  await file.write(Buffer.from([buffer[0]! ^ 1]), 0, 1, 40);
  await file.close();
  await utimes(path, atime, mtime);
}

function verify(member: Member, disk: VerifiedDisk, passMs = 20, sizesMs = passMs): DiskVerifier {
  const verifier = new DiskVerifier({ passMs, sizesMs, bytesPerSecond: 1e9 }, member.replica);
  verifier.use(disk);
  running.push(verifier.run(testProblems(), stop.signal));
  return verifier;
}

describe("on a standby", () => {
  let standby: Member;
  let table: string;
  beforeEach(async () => {
    standby = world.member("b");
    await standby.follow();
    table = database.tableFiles[0]!.replace("/a/", "/b/");
  });
  const disk = (): VerifiedDisk => standby.follower!;
  const firstTable = (): [ReplicatedPath, TableFile] =>
    [...disk().fileSet.files].find(
      (each): each is [ReplicatedPath, TableFile] => each[1].kind === "table",
    )!;

  async function repair(): Promise<void> {
    await expect(standby.catchUp()).rejects.toMatchObject({ code: "LocalDamaged" });
    expect(await standby.reconcile()).toMatchObject({ state: "Following", how: "Repaired" });
    expect(await world.differencesFromLog(standby)).toEqual([]);
  }

  test.each(["table", "WAL"])(
    "a damaged %s ends the following until it is repaired",
    async (kind) => {
      const verifier = verify(standby, disk());
      await eventually(() => verifier.status.completedWallMs !== undefined);
      await damage(kind === "table" ? table : database.walFile.replace("/a/", "/b/"));
      expect(await world.differencesFromLog(standby)).toHaveLength(1);
      await eventually(() => verifier.status.damaged.length > 0);
      await repair();
      expect(verifier.status).toMatchObject({ damaged: [], repaired: 1 });
      await standby.restart();
      expect(await standby.reconcile()).toMatchObject({ state: "Following", how: "Followed" });
    },
  );

  test("a damaged table is found before the master opens it", async () => {
    await damage(table);
    const { position } = await standby.claim(standby.follower!.seen, 2);
    await expect(standby.follower!.prepareForOpen(position, 2, deadline())).rejects.toMatchObject({
      code: "LocalDamaged",
      message: expect.stringContaining(firstTable()[0]),
    });
  });

  test("hard links of a damaged table are repaired too", async () => {
    const [path, file] = firstTable();
    await primary.die();
    const writer = await primary.claim(standby.follower!.seen, 2);
    const copy = { ...file, type: "table" as const, file: "db/000900.sst" };
    await writer.append(
      { kind: "checkpoint", operations: [copy], sequences: [], more: false },
      deadline(),
    );
    await standby.catchUp();
    expect((await stat(table)).nlink).toBe(2);
    await damage(table);
    await disk().confirm(path, deadline());
    await repair();
  });

  test("the damaged bytes are kept while the bucket lacks the table", async () => {
    const [key, object] = world.bucket.entries().find(([each]) => each.startsWith(TABLE_PREFIX))!;
    await world.bucket.delete(key, {});
    await damage(table);
    const damaged = await readFile(table);
    await disk().confirm(firstTable()[0], deadline());
    for (let attempt = 0; attempt < 2; attempt++) {
      await expect(standby.reconcile()).rejects.toMatchObject({ code: "TableMissing" });
    }
    expect(await readFile(table)).toEqual(damaged);
    world.bucket.poke(key, object);
    await standby.reconcile();
    expect(await world.differencesFromLog(standby)).toEqual([]);
  });

  test.each(["removed", "cut short"])(
    "between two passes no file is read, but one that is %s is found",
    async (how) => {
      const verifier = verify(standby, disk(), 3_600_000, 5);
      await eventually(() => verifier.status.completedWallMs !== undefined);
      await damage(database.walFile.replace("/a/", "/b/"));
      await sleep(50);
      await (how === "removed" ? unlink(table) : truncate(table, 10));
      await eventually(() => verifier.status.damaged.length > 0);
      expect(verifier.status.damaged).toEqual([`db/${table.split("/").at(-1)!}`]);
    },
  );

  test("a small file that is cut short is found between two passes", async () => {
    const verifier = verify(standby, disk(), 3_600_000, 5);
    await eventually(() => verifier.status.completedWallMs !== undefined);
    await truncate(table.replace(/[^/]+$/, "CURRENT"), 3);
    await eventually(() => verifier.status.damaged.includes("db/CURRENT"));
  });

  test("the first pass waits for files", async () => {
    const growing = { fileSet: { files: new Map() }, confirm: async () => undefined };
    const verifier = verify(standby, growing, 3_600_000, 5);
    await sleep(50);
    expect(verifier.status.completedWallMs).toBeUndefined();
    growing.fileSet.files = new Map(disk().fileSet.files);
    await eventually(() => verifier.status.completedWallMs !== undefined);
  });

  test("a restart continues a pass, and starts none before its time", async () => {
    const first = verify(standby, disk(), 3_600_000);
    await eventually(() => first.status.completedWallMs !== undefined);
    stop.abort();
    await Promise.all(running);
    stop = new AbortController();
    await damage(table);
    const second = verify(standby, disk(), 3_600_000);
    await eventually(() => second.status.completedWallMs !== undefined);
    await sleep(50);
    expect(second.status).toEqual(first.status);
  });
});

const refuse = () => Promise.reject(new Error("not expected"));
const ownDisk = (): VerifiedDisk => primaryDisk(primary.replica, primary.shipper!);

describe("on a primary", () => {
  test.each(["damaged", "removed"])("a live table that is %s is reported", async (how) => {
    const [table] = database.tableFiles;
    await (how === "damaged" ? damage(table!) : unlink(table!));
    const verifier = verify(primary, ownDisk());
    await eventually(() => verifier.status.damaged.length > 0);
    expect(verifier.status.damaged).toEqual([`db/${table!.split("/").at(-1)!}`]);
  });

  test("a failure of the master starts a pass", async () => {
    const verifier = verify(primary, ownDisk(), 3_600_000);
    await eventually(() => verifier.status.completedWallMs !== undefined);
    await damage(database.tableFiles[0]!);
    verifier.verifyAfterMasterFailure("it exited with code 1");
    await eventually(() => verifier.status.damaged.length > 0);
  });

  test("a table that the failure names is checked before the pass", async () => {
    const [table] = database.tableFiles;
    await damage(table!);
    const verifier = new DiskVerifier(
      { passMs: 1e9, sizesMs: 1e9, bytesPerSecond: 1e-3 },
      primary.replica,
    );
    verifier.use(ownDisk());
    verifier.verifyAfterMasterFailure(
      `Corruption: block checksum mismatch in ${table} offset 0 size 26`,
    );
    running.push(verifier.run(testProblems(), stop.signal));
    await eventually(() => verifier.status.damaged.length > 0);
  });

  test.each(["db/000900.sst", "db/000900.blob"])(
    "the deleted %s costs no barrier",
    async (path) => {
      const { fileSet } = primary.shipper!;
      const table = [...fileSet.files.values()].find(({ kind }) => kind === "table")!;
      const shipper = {
        fileSet: { ...fileSet, files: new Map([[path, table]]) },
        needs: () => false,
        barrier: refuse,
        untilStored: async () => {},
        checkpoint: refuse,
      };
      await expect(
        primaryDisk(primary.replica, shipper).confirm(path, deadline()),
      ).resolves.toBeUndefined();
    },
  );

  test("files that the master has deleted are no damage", async () => {
    const before = database.tableFiles;
    await database.put(5);
    await database.flush();
    await database.compact();
    expect(before.filter((path) => !database.tableFiles.includes(path))).not.toEqual([]);
    const verifier = verify(primary, ownDisk());
    await eventually(() => verifier.status.completedWallMs !== undefined);
    expect(verifier.status.damaged).toEqual([]);
  });
});

test("a table that goes first when the master removes its database is no damage", async () => {
  const { fileSet } = primary.shipper!;
  const [path] = [...fileSet.files].find(([, { kind }]) => kind === "table")!;
  await unlink(database.tableFiles[0]!);
  const left = await readdir(database.path);
  // The master removes one more file whenever the verifier looks.
  const needs = (): boolean => {
    const name = left.pop();
    if (name !== undefined) unlinkSync(`${database.path}/${name}`);
    return left.length > 0;
  };
  const waits = {
    barrier: async () => {},
    untilStored: async () => {},
    checkpoint: async () => {},
  };
  const shipper = { fileSet, needs, ...waits };

  await primaryDisk(primary.replica, shipper).confirm(path, deadline());
  expect([primary.damage.error, left]).toEqual([undefined, []]);
});
