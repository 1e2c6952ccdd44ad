import { BEGINNINGS } from "../testing/beginnings.ts";
import { seal } from "../../log/format/sealed-json.ts";
import {
  appendFile,
  cp,
  link,
  mkdir,
  readFile,
  rename,
  rm,
  truncate,
  unlink,
  writeFile,
} from "node:fs/promises";
import { afterEach, beforeEach, describe, expect, jest, test } from "@jest/globals";
import { codeOf } from "../../base/testing/error-code.ts";
import { CLUSTER_KEY, logKey, SNAPSHOT_PREFIX, snapshotKey } from "../../log/format/entry.ts";
import { encodeEntry } from "../../log/format/entry-codec.ts";
import { compression } from "../../log/testing/log-harness.ts";
import { EMPTY_FILE_SET } from "../../log/format/file-set.ts";
import { StateStore } from "../disk/local-state.ts";
import type { ModelDatabase } from "../ship/testing/model-database.ts";
import { loseWal } from "../testing/lost-wal.ts";
import { deadline, differences, rowCount, World, type Member } from "../testing/replica-world.ts";

let world: World;
beforeEach(async () => {
  world = await World.open();
});
afterEach(() => world.close());

describe("with an empty log", () => {
  test("an empty disk waits to be elected", async () => {
    expect(await world.member("a").reconcile()).toEqual({ state: "Empty" });
  });

  test("a database is refused, or adopted with `bootstrap.type: Adopt`", async () => {
    const member = world.member("a");
    const database = await member.create();
    await database.put(10);
    expect(await codeOf(member.reconcile())).toBe("AdoptionRefused");
    const adopting = world.member("b", {
      directory: member.directory,
      config: { beginning: BEGINNINGS.Adopt },
    });
    expect(await adopting.reconcile()).toEqual({ state: "Adoptable", fileSet: EMPTY_FILE_SET });
    await adopting.lead();
    expect(rowCount(await world.files())).toBe(10n);
  });

  test("after a rehearsal on a copy, the newer writes of the real database go to quarantine", async () => {
    const config = { beginning: BEGINNINGS.Adopt };
    const real = world.member("a", { config });
    const database = await real.create();
    await database.put(10);
    const directory = `${real.directory}-copy`;
    await cp(real.directory, directory, { recursive: true });
    await world.member("a", { config, directory }).lead();
    await database.put(5);
    expect(await real.reconcile()).toMatchObject({
      how: "Repaired",
      quarantine: { databases: [{ records: 5 }] },
    });
    expect(rowCount(await real.disk())).toBe(10n);
  });

  test("a disk that belongs to another log is not changed", async () => {
    const { member } = await world.primary();
    const standby = world.member("b");
    await standby.follow();
    await member.die();
    const before = await standby.disk();
    const emptied = async (keeps: readonly string[]): Promise<string[]> => {
      for (const [key] of world.bucket.entries()) {
        if (!keeps.includes(key)) await world.bucket.delete(key, {});
      }
      await standby.restart();
      await member.restart();
      return [await codeOf(standby.reconcile()), await codeOf(member.reconcile())];
    };
    expect(await emptied([CLUSTER_KEY])).toEqual(["HistoryMismatch", "HistoryMismatch"]);
    // Without the identity the cluster was deleted, so this is no damage.
    expect(await emptied([])).toEqual(["ClusterDeleted", "ClusterDeleted"]);
    expect(differences(await standby.disk(), before)).toEqual([]);
  });
});

describe("a bucket that has not passed its conformance check", () => {
  test("delays only members that may have to give up data", async () => {
    const { member } = await world.primary();
    expect([member.conformanceWaits, (await world.files()).size > 0]).toEqual([0, true]);
    const standby = world.member("b");
    await standby.follow();
    await standby.restart();
    await standby.follow();
    expect(standby.conformanceWaits).toBe(0);
    await member.restart();
    expect(await member.reconcile()).toMatchObject({ state: "Ahead" });
    expect(member.conformanceWaits).toBe(0);
    await standby.die();
    await rm(`${standby.directory}/.metamaster/state.json`);
    expect(await standby.reconcile()).toMatchObject({ how: "Repaired" });
    expect(standby.conformanceWaits).toBe(1);
  });
});

describe("an empty disk", () => {
  test("is restored from the newest snapshot and the log", async () => {
    await world.primary();
    const member = world.member("b");
    expect(await member.reconcile()).toMatchObject({ state: "Following", how: "Restored" });
    expect(await world.differencesFromLog(member)).toEqual([]);
    expect(rowCount(await member.disk())).toBe(30n);
  });

  test("is restored from the log if there is no snapshot", async () => {
    await world.primary();
    for (const [key] of world.bucket.entries()) {
      if (key.startsWith(SNAPSHOT_PREFIX)) await world.bucket.delete(key, {});
    }
    const member = world.member("b");
    expect(await member.reconcile()).toMatchObject({ state: "Following", how: "Restored" });
    expect(await world.differencesFromLog(member)).toEqual([]);
  });

  test("follows a log that has no files yet", async () => {
    const first = world.member("a");
    await first.lead();
    const member = world.member("b");
    expect(await member.reconcile()).toMatchObject({ state: "Following", how: "Restored" });
    expect((await member.follow()).fileSet.epoch).toBe(1);
  });
});

describe("a follower's disk", () => {
  let member: Member;
  let standby: Member;
  let database: ModelDatabase;
  beforeEach(async () => {
    ({ member, database } = await world.primary());
    standby = world.member("b");
    await standby.follow();
    await standby.restart();
  });

  test("follows the log from its position", async () => {
    await database.put(5);
    await member.barrier();
    expect(await standby.reconcile()).toMatchObject({ state: "Following", how: "Followed" });
    await standby.follow();
    expect(await world.differencesFromLog(standby)).toEqual([]);
  });

  test("that is ahead of its saved state goes back and follows again", async () => {
    await standby.follow();
    await database.put(5);
    await database.flush();
    await member.checkpoint();
    await standby.catchUp();
    // The process dies before it saves the state.
    await standby.restart();
    expect(await standby.reconcile()).toMatchObject({ state: "Following", how: "Followed" });
    await standby.follow();
    expect(await world.differencesFromLog(standby)).toEqual([]);
  });

  test.each([
    ["a table is missing", async () => unlink(database.tableFiles[0]!.replace("/a/", "/b/"))],
    [
      "a table was changed",
      async () => appendFile(database.tableFiles[0]!.replace("/a/", "/b/"), "x"),
    ],
    [
      "a table has a flipped bit",
      async () => {
        const path = database.tableFiles[0]!.replace("/a/", "/b/");
        const bytes = await readFile(path);
        bytes[5]! ^= 1;
        await writeFile(path, bytes);
      },
    ],
    ["a WAL is too short", async () => truncate(database.walFile.replace("/a/", "/b/"), 3)],
    ["a WAL is missing", async () => unlink(database.walFile.replace("/a/", "/b/"))],
    ["a MANIFEST is missing", async () => unlink(database.manifestFile.replace("/a/", "/b/"))],
    [
      "the whole database is missing",
      async () => rm(`${standby.directory}/db`, { recursive: true }),
    ],
    [
      "a WAL was replaced by a file of the same size",
      async () => {
        const path = database.walFile.replace("/a/", "/b/");
        const bytes = await readFile(path);
        await rename(path, `${path}.away`);
        await writeFile(path, Buffer.alloc(bytes.length, 1));
        await unlink(`${path}.away`);
      },
    ],
  ])("is repaired from the bucket if %s", async (_what, damage) => {
    await damage();
    expect(await standby.reconcile()).toMatchObject({ state: "Following", how: "Repaired" });
    expect(await world.differencesFromLog(standby)).toEqual([]);
  });

  const SHAPES = {
    "a small file": (path: string) => writeFile(path, "text"),
    "an empty directory": (path: string) => mkdir(path),
    "a directory with a small file": async (path: string) => {
      await mkdir(path);
      await writeFile(`${path}/inner`, "text");
    },
  };

  test.each([
    ["a small file", "an empty directory"],
    ["a small file", "a directory with a small file"],
    ["an empty directory", "a small file"],
    ["a directory with a small file", "a small file"],
  ] as const)("follows again if %s became %s after its state was saved", async (before, after) => {
    const path = `${member.directory}/extra`;
    await SHAPES[before](path);
    await member.barrier();
    await standby.follow();

    await rm(path, { recursive: true });
    await SHAPES[after](path);
    await member.barrier();
    // The process dies after it has applied the change, but before it has saved the state.
    const saving = jest.spyOn(StateStore.prototype, "write").mockRejectedValue(new Error("killed"));
    await standby.catchUp().catch(() => undefined);
    expect(saving).toHaveBeenCalled();
    saving.mockRestore();
    await standby.restart();
    await standby.follow();
    expect(await world.differencesFromLog(standby)).toEqual([]);
  });

  test("gets an overwritten CURRENT back", async () => {
    await writeFile(`${standby.directory}/db/CURRENT`, "MANIFEST-009999\n");
    expect(await standby.reconcile()).toMatchObject({ how: "Followed" });
    expect(await world.differencesFromLog(standby)).toEqual([]);
  });

  test("with a damaged state is compared with the log, and no existing file is downloaded", async () => {
    await writeFile(`${standby.directory}/.metamaster/state.json`, "{");
    expect(await standby.reconcile()).toMatchObject({ state: "Following", how: "Repaired" });
    expect(standby.logged.has("error", "is damaged")).toBe(true);
    expect(
      standby.logged.lines.findLast(({ message }) => message.startsWith("restored to"))?.fields,
    ).toMatchObject({
      fetchedBytes: 0,
      logBytes: 0,
    });
    expect(await world.differencesFromLog(standby)).toEqual([]);
  });

  test("restores the newest snapshot if the log was trimmed", async () => {
    await database.put(5);
    await database.flush();
    await database.rollManifest();
    await member.checkpoint();
    const entries = await world.entries();
    const newest = (await world.snapshots.list(deadline())).at(-1)!;
    const needed = (await world.snapshots.read(newest, deadline()))!;
    const oldest = Math.min(
      ...[...needed.files.values()].flatMap((file) =>
        file.kind === "append" ? [file.firstSlot] : [],
      ),
    );
    for (const { header } of entries) {
      if (header.kind !== "claim" && header.slot < oldest) {
        await world.bucket.delete(logKey(header.slot), {});
      }
    }
    expect(await standby.reconcile()).toMatchObject({ state: "Following", how: "Restored" });
    expect(rowCount(await standby.disk())).toBe(35n);
  });

  test("whose slot has a void claim halts only while that slot is not trimmed", async () => {
    const { header } = (await world.entries()).at(-1)!;
    await database.put(5);
    await database.flush();
    await database.rollManifest();
    await member.checkpoint();
    const claim = { ...header, kind: "claim", epoch: 2, sequences: [] } as const;
    const { bytes } = await encodeEntry({ header: claim, operations: [] }, compression);
    await world.bucket.delete(logKey(header.slot), {});
    await world.bucket.putIfAbsent(logKey(header.slot), bytes, {});
    expect(await codeOf(standby.reconcile())).toBe("HistoryMismatch");
    // Another standby has applied the void claim, and the real entry after it still exists.
    const { position } = (await world.reader().read(header.slot, deadline()))!;
    expect(await codeOf(world.reader().next(position, deadline()))).toBe("ChainBroken");
    const newest = (await world.snapshots.list(deadline())).at(-1)!;
    const snapshot = (await world.snapshots.read(newest, deadline()))!;
    await world.bucket.delete(snapshotKey(newest), {});
    await world.putSnapshot({ ...snapshot, trimmedThrough: header.slot });
    expect(await codeOf(world.reader().next(position, deadline()))).toBe("TrimmedAway");
    expect(await standby.reconcile()).toMatchObject({ state: "Following" });
    expect(rowCount(await standby.disk())).toBe(35n);
  });

  async function changeState(from: string, to: string): Promise<void> {
    const path = `${standby.directory}/.metamaster/state.json`;
    const state = await readFile(path, "utf8");
    const json = state.slice(0, state.lastIndexOf(',"sha256"')).replace(from, to);
    await writeFile(path, seal(Buffer.from(json)));
  }

  test("is refused if it belongs to another cluster", async () => {
    await changeState("c0ffee", "decaf");
    expect(await codeOf(standby.reconcile())).toBe("ForeignCluster");
  });

  test("is refused if a newer release wrote its state", async () => {
    await changeState('"format":1', '"format":2');
    expect(await codeOf(standby.reconcile())).toBe("FormatTooNew");
  });
});

describe("a primary's disk", () => {
  test("that is ahead of the log is shipped after a new claim", async () => {
    const { member, database } = await world.primary();
    await member.die();
    await database.put(7);
    await member.restart();
    expect((await member.reconcile()).state).toBe("Ahead");
    await member.lead();
    expect(rowCount(await world.files())).toBe(37n);
  });

  test("is not ahead as a copy, because the original may still lead", async () => {
    const { member, database } = await world.primary();
    await member.die();
    await database.put(7);
    await cp(member.directory, `${member.directory}.copy`, { recursive: true });
    const copy = world.member("a", { directory: `${member.directory}.copy` });
    expect(await copy.reconcile()).toMatchObject({
      state: "Following",
      quarantine: { databases: [{ records: 7 }] },
    });
    expect(await world.differencesFromLog(copy)).toEqual([]);
  });

  test("is still ahead after an unused claim of its own", async () => {
    const { member, database } = await world.primary();
    await member.die();
    await database.put(7);
    await member.restart();
    const ahead = await member.reconcile();
    if (ahead.state !== "Ahead") throw new Error(ahead.state);
    // The process claims, and dies before it prepares the disk.
    await member.claim(ahead.fileSet.position, ahead.fileSet.epoch + 1);
    await member.restart();
    expect((await member.reconcile()).state).toBe("Ahead");
    await member.lead();
    expect(rowCount(await world.files())).toBe(37n);
  });

  test("is ahead even if it deleted WALs and tables that the log still has", async () => {
    const { member, database } = await world.primary();
    await database.put(3);
    await database.flush();
    await member.checkpoint();
    await member.die();
    await database.put(4);
    await database.flush();
    await database.compact();
    await database.rollManifest();
    await member.restart();
    expect((await member.reconcile()).state).toBe("Ahead");
    await member.lead();
    expect(rowCount(await world.files())).toBe(37n);
  });

  test("that lost shipped WAL data in a power failure is repaired, and its other data is in quarantine", async () => {
    const { member, database } = await world.primary();
    await member.die();
    await database.put(7);
    const bytes = await readFile(database.walFile);
    // Zeros instead of shipped bytes, followed by the unshipped tail.
    bytes.fill(0, 100, 160);
    await writeFile(database.walFile, bytes);
    await member.restart();
    member.bootId = "boot-2";
    await member.restart();
    const result = await member.reconcile();
    expect(result).toMatchObject({ state: "Following", how: "Repaired", quarantine: { epoch: 1 } });
    expect(await world.differencesFromLog(member)).toEqual([]);
    expect(rowCount(await member.disk())).toBe(30n);
  });

  test.each([
    [
      "a WAL is shorter than its shipped part",
      (database: ModelDatabase) => truncate(database.walFile, 50),
    ],
    ["a needed WAL is missing", (database: ModelDatabase) => unlink(database.walFile)],
    ["a live table is missing", (database: ModelDatabase) => unlink(database.tableFiles[0]!)],
    ["the MANIFEST is missing", (database: ModelDatabase) => unlink(database.manifestFile)],
    ["the MANIFEST is too short", (database: ModelDatabase) => truncate(database.manifestFile, 40)],
    ["CURRENT is missing", (database: ModelDatabase) => unlink(`${database.path}/CURRENT`)],
    [
      "CURRENT is incomplete",
      (database: ModelDatabase) => writeFile(`${database.path}/CURRENT`, "MANIF"),
    ],
  ])("is repaired, also without a reboot, if %s", async (_what, damage) => {
    const { member, database } = await world.primary();
    await member.die();
    await damage(database);
    await member.restart();
    expect(await member.reconcile()).toMatchObject({ state: "Following", how: "Repaired" });
    expect(await world.differencesFromLog(member)).toEqual([]);
    expect(rowCount(await member.disk())).toBe(30n);
  });

  test("that survived a reboot is still ahead", async () => {
    const { member, database } = await world.primary();
    await member.die();
    await database.put(7);
    member.bootId = "boot-2";
    await member.restart();
    expect((await member.reconcile()).state).toBe("Ahead");
  });

  test.each([
    ["missing", (path: string) => unlink(path)],
    ["empty", (path: string) => truncate(path, 0)],
  ])(
    "with an extra file that is %s is repaired after a reboot; without one the master changed the file",
    async (_, harm) => {
      const member = world.member("a");
      await member.lead();
      const database = await member.create();
      await writeFile(`${member.directory}/VERSION`, "7");
      await database.put(3);
      await member.checkpoint();
      await member.die();
      await harm(`${member.directory}/VERSION`);
      await member.restart();
      expect((await member.reconcile()).state).toBe("Ahead");
      member.bootId = "boot-2";
      await member.restart();
      expect(await member.reconcile()).toMatchObject({ state: "Following", how: "Repaired" });
      expect(await readFile(`${member.directory}/VERSION`, "utf8")).toBe("7");
    },
  );

  test("that lost bytes of a base object is repaired after a reboot", async () => {
    const member = world.member("a", { baseAfterSlots: 1 });
    await member.lead();
    const database = await member.create();
    for (let round = 0; round < 5; round++) {
      await database.put(3);
      await member.barrier();
    }
    await member.checkpoint();
    await member.die();
    const bytes = await readFile(database.walFile);
    const before = Buffer.from(bytes);
    bytes.fill(0, 0, 40);
    await writeFile(database.walFile, bytes);
    member.bootId = "boot-2";
    await member.restart();
    expect(await member.reconcile()).toMatchObject({ state: "Following", how: "Repaired" });
    expect(await readFile(database.walFile)).toEqual(before);
  });

  test("that lost an unshipped WAL between two others is repaired", async () => {
    const { member, database } = await world.primary();
    await member.die();
    await database.put(7);
    await loseWal(member, database);
    const result = await member.reconcile();
    expect(result).toMatchObject({ state: "Following", how: "Repaired", quarantine: { epoch: 1 } });
    expect(await world.differencesFromLog(member)).toEqual([]);
    expect(rowCount(await member.disk())).toBe(30n);
  });

  test("that lost an unshipped WAL after a large prepared transaction is repaired", async () => {
    const { member, database } = await world.primary();
    await member.die();
    await database.prepare("open", 100);
    await loseWal(member, database);
    expect(await member.reconcile()).toMatchObject({ state: "Following", how: "Repaired" });
  });

  test("is not changed if the bucket has another log", async () => {
    const { member } = await world.primary();
    await member.die();
    const other = await World.open();
    try {
      const impostor = other.member("z");
      await impostor.lead();
      for (const [key] of world.bucket.entries()) await world.bucket.delete(key, {});
      for (const [key, bytes] of other.bucket.entries()) world.bucket.poke(key, bytes);
    } finally {
      await other.close();
    }
    await member.restart();
    expect(await codeOf(member.reconcile())).toBe("HistoryMismatch");
  });
});

test("a copied directory is compared with the log, because its files have other inodes", async () => {
  await world.primary();
  const standby = world.member("b");
  await standby.follow();
  await cp(standby.directory, `${world.root}/copy`, { recursive: true });
  const copy = world.member("c", { directory: `${world.root}/copy` });
  expect(await copy.reconcile()).toMatchObject({ state: "Following", how: "Repaired" });
  expect(await world.differencesFromLog(copy)).toEqual([]);
});

describe.each([
  { lost: 0, expected: { state: "Ahead" } },
  { lost: 1, expected: { state: "Following", how: "Repaired" } },
])("after a master has opened without $lost shipped rows", ({ lost, expected }) => {
  test.each(["not flushed", "flushed", "flushed and deleted", "recovered"])(
    `a new sidecar finds the disk ${expected.how ?? expected.state} if the next WAL is %s`,
    async (fate) => {
      const { member, database } = await world.primary();
      await member.die();
      await database.reopen(lost);
      await database.put(5);

      if (fate === "flushed") {
        await database.flush({ keepWals: true });
      } else if (fate !== "not flushed") {
        // The shipper has linked the WAL, as it does with each one that it has not shipped.
        const inLinks = `${member.directory}/.metamaster/links`;
        await link(database.walFile, database.walFile.replace(member.directory, inLinks));
        await (fate === "recovered" ? database.reopen() : database.flush());
      }

      await member.restart();
      expect(await member.reconcile()).toMatchObject(expected);
    },
  );
});
