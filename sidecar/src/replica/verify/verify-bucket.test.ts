import { SystemClock } from "../../base/system/system-clock.ts";
import { decodeState } from "../disk/local-state.ts";
import { appendFile, readFile, unlink, writeFile } from "node:fs/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { logKey, snapshotKey, SNAPSHOT_PREFIX, TABLE_PREFIX } from "../../log/format/entry.ts";
import { oldestSlotNeeded } from "../../log/format/mutable-file-set.ts";
import { encodeSnapshot } from "../../log/format/snapshot.ts";
import type { ModelDatabase } from "../ship/testing/model-database.ts";
import { deadline, World, type Member } from "../testing/replica-world.ts";
import { verifyBucket, type VerifyReport } from "./verify-bucket.ts";
import { verifyDirectory } from "./verify-directory.ts";

let world: World;
let primary: Member;
let database: ModelDatabase;
beforeEach(async () => {
  world = await World.open();
  primary = world.member("a");
  await primary.lead();
  database = await primary.create();
  for (let round = 0; round < 3; round++) {
    await database.put(10);
    await primary.barrier();
    await database.flush();
    await primary.checkpoint();
  }
  await database.put(5);
  await primary.barrier();
});
afterEach(() => world.close());

const verify = (digests = false): Promise<VerifyReport> =>
  verifyBucket(primary.replica, world.snapshots, { digests }, deadline());
const found = (report: VerifyReport): string[] =>
  report.findings.map(({ code, subject }) => `${code} ${subject}`);
const keys = (prefix: string): string[] =>
  world.bucket.entries().flatMap(([key]) => (key.startsWith(prefix) ? [key] : []));
const flip = (key: string): void => {
  const bytes = Buffer.from(world.bucket.entries().find(([each]) => each === key)![1]);
  bytes[bytes.length >> 1]! ^= 1;
  world.bucket.poke(key, bytes);
};

describe("verifyBucket", () => {
  test("finds nothing in an intact bucket", async () => {
    const report = await verify(true);
    expect(report.findings).toEqual([]);
    expect(report.entries).toBeGreaterThan(5);
    expect(report.snapshots).toBeGreaterThan(2);
    expect(report.objects).toBe(keys(TABLE_PREFIX).length);
    expect(report.end.slot).toBe((await world.entries()).at(-1)!.position.slot);
  });

  test("knows the length of the log from the first entry on", async () => {
    const reported: (readonly [string, number, number])[] = [];
    const progress = {
      report: (phase: string, done: number, total: number) => reported.push([phase, done, total]),
    };
    const replica = { ...primary.replica, progress };
    const { entries } = await verifyBucket(
      replica,
      world.snapshots,
      { digests: false },
      deadline(),
    );
    expect(reported).toEqual(
      Array.from({ length: entries }, (_, index) => ["log", index + 1, entries]),
    );
  });

  test("checks the log from its start if there is no snapshot", async () => {
    for (const key of keys(SNAPSHOT_PREFIX)) await world.bucket.delete(key, {});
    const report = await verify(true);
    expect(report.findings).toEqual([]);
    expect(report.objects).toBe(keys(TABLE_PREFIX).length);
  });

  test("reports every kind of damage at once", async () => {
    const tables = keys(TABLE_PREFIX);
    const snapshots = keys(SNAPSHOT_PREFIX);
    await world.bucket.delete(tables[0]!, {});
    world.bucket.poke(tables[1]!, Buffer.from("short"));
    flip(snapshots[1]!);
    const slot = (await world.entries()).at(-1)!.position.slot;
    flip(logKey(slot - 1));
    world.bucket.poke("tables/9/db/forgotten", Buffer.from("x"));
    const report = await verify();
    expect(found(report).toSorted()).toEqual(
      [
        `EntryCorrupt log/${slot - 1}`,
        `ObjectMissing ${tables[0]!}`,
        `ObjectSize ${tables[1]!}`,
        "ObjectsUnreferenced tables/9/db/forgotten",
        `SnapshotCorrupt snapshots/${Number.parseInt(snapshots[1]!.slice(SNAPSHOT_PREFIX.length), 10)}`,
      ].toSorted(),
    );
    expect(report.end.slot).toBe(slot);
  });

  test("reports a missing slot", async () => {
    const slot = (await world.entries()).at(-1)!.position.slot;
    await world.bucket.delete(logKey(slot - 1), {});
    expect(found(await verify())).toEqual([`LogGap log/${slot - 1}`]);
  });

  test("reports a log that ends before a snapshot", async () => {
    const slot = (await world.snapshots.list(deadline())).at(-1)!;
    for (const key of keys("log/")) if (key >= logKey(slot)) await world.bucket.delete(key, {});
    expect(found(await verify())).toContain(`LogGap log/${slot}`);
  });

  test("reports a flipped bit in a table only with `digests`", async () => {
    const [table] = keys(TABLE_PREFIX);
    flip(table!);
    expect(found(await verify(false))).toEqual([]);
    expect(found(await verify(true))).toEqual([`ObjectCorrupt ${table!}`]);
  });

  test("reports a snapshot that differs from the log", async () => {
    const slot = (await world.snapshots.list(deadline())).at(-1)!;
    const snapshot = (await world.snapshots.read(slot, deadline()))!;
    const files = new Map(snapshot.files);
    const [path] = [...files.keys()].filter((each) => each.endsWith(".sst"));
    files.delete(path!);
    const bytes = await encodeSnapshot({ ...snapshot, files }, world.compression);
    const key = keys(SNAPSHOT_PREFIX).at(-1)!;
    world.bucket.poke(key, bytes);
    expect(found(await verify())).toEqual([`SnapshotMismatch snapshots/${slot}`]);
  });

  test("ignores trimmed slots and objects, deleted or not", async () => {
    await database.rollManifest();
    await database.put(1);
    await database.flush();
    await database.compact();
    await primary.checkpoint();
    await primary.die();
    const newest = (await world.snapshots.read(
      (await world.snapshots.list(deadline())).at(-1)!,
      deadline(),
    ))!;
    const throughSlot = oldestSlotNeeded(newest) - 1;
    expect(throughSlot).toBeGreaterThan(2);
    const [table] = keys(TABLE_PREFIX).filter((key) =>
      [...newest.files.values()].every((file) => !("key" in file) || file.key !== key),
    );
    expect(table).toBeDefined();
    const trimmed = [table!];
    const writer = await world
      .member("t")
      .claim((await world.entries()).at(-1)!.position, newest.epoch + 1);
    const trim = {
      type: "trim" as const,
      fromSlot: 0,
      throughSlot,
      keys: trimmed,
      executedThrough: -1,
    };
    await writer.append(
      { kind: "trim", operations: [trim], sequences: [], more: false },
      deadline(),
    );
    expect((await verify(true)).findings).toEqual([]);
    for (const key of trimmed) await world.bucket.delete(key, {});
    for (const { header } of await world.entries()) {
      if (header.kind !== "claim" && header.slot <= throughSlot) {
        await world.bucket.delete(logKey(header.slot), {});
      }
    }
    expect((await verify(true)).findings).toEqual([]);
  });
});

describe.each([
  ["needs earlier entries", 1000, false],
  ["needs no entries", 0, true],
])("verifyBucket with a single snapshot that %s", (_what, baseAfterSlots, isComplete) => {
  let slot: number;
  const keepOneSnapshot = async (): Promise<void> => {
    for (const key of keys(SNAPSHOT_PREFIX)) {
      if (key !== snapshotKey(slot)) await world.bucket.delete(key, {});
    }
  };
  beforeEach(async () => {
    await world.close();
    world = await World.open();
    primary = world.member("a", { baseAfterSlots });
    await primary.lead();
    database = await primary.create();
    await database.put(10);
    await primary.checkpoint();
    slot = (await world.snapshots.list(deadline())).at(-1)!;
    const snapshot = (await world.snapshots.read(slot, deadline()))!;
    expect(oldestSlotNeeded(snapshot) > slot).toBe(isComplete);
  });

  test("reports where the log ends", async () => {
    await primary.die();
    await keepOneSnapshot();
    expect((await verify()).end).toEqual((await world.entries()).at(-1)!.position);
  });

  test("reports a missing table that a later entry has added", async () => {
    await database.flush();
    await primary.checkpoint();
    await primary.die();
    await keepOneSnapshot();
    const table = keys(TABLE_PREFIX).find((key) => key.includes(".sst"))!;
    await world.bucket.delete(table, {});
    const errors = (await verify()).findings.filter(({ severity }) => severity === "error");
    expect(errors).toMatchObject([{ code: "ObjectMissing", subject: table }]);
  });
});

const check = async (member: Member, isRunning = false): Promise<string[]> => {
  const { replica, deps } = member;
  // A running member gets no time to catch up.
  const hurried = {
    ...replica,
    clock: Object.assign(new SystemClock(), { sleep: async () => undefined }),
  };
  return found(await verifyDirectory({ ...deps, replica: hurried, isRunning }, deadline()));
};
const local = (path: string): string => path.replace("/a/", "/b/");

describe("verifyDirectory", () => {
  let standby: Member;
  beforeEach(async () => {
    standby = world.member("b");
    await standby.follow();
  });
  test("finds nothing on an intact follower", async () => expect(await check(standby)).toEqual([]));

  test("reports every kind of damage on a follower and changes nothing", async () => {
    const wal = await readFile(local(database.walFile));
    wal[20]! ^= 1;
    await writeFile(local(database.walFile), wal);
    const [one, two] = database.tableFiles.map(local);
    await unlink(one!);
    const table = await readFile(two!);
    table[3]! ^= 1;
    await writeFile(two!, table);
    await writeFile(`${standby.directory}/db/CURRENT`, "MANIFEST-000099\n");
    await writeFile(`${standby.directory}/db/999999.sst`, "mine");
    const before = await standby.disk();
    expect((await check(standby)).toSorted()).toEqual(
      [
        `FileDiffers ${local(database.walFile)}`,
        `FileMissing ${one!}`,
        `FileDiffers ${two!}`,
        `FileDiffers ${standby.directory}/db/CURRENT`,
        `FileUnknown ${standby.directory}/db/999999.sst`,
      ].toSorted(),
    );
    expect(await standby.disk()).toEqual(before);
  });

  test.each(["primary", "standby"])("compares all files beside a running %s", async (role) => {
    await database.put(3);
    await primary.checkpoint();
    await standby.catchUp();
    const member = role === "primary" ? primary : standby;
    expect(await check(member, true)).toEqual([]);
    const files = [database.walFile, database.tableFiles[0]!].map((path) =>
      role === "primary" ? path : local(path),
    );
    for (const file of files) {
      const bytes = await readFile(file);
      bytes[20]! ^= 1;
      await writeFile(file, bytes);
    }
    expect(await check(member, true)).toEqual(files.map((file) => `FileDiffers ${file}`));
  });

  test("accepts a primary that is ahead of the log", async () => {
    await database.put(3);
    await primary.die();
    await database.put(3);
    expect(await check(primary)).toEqual([]);
    const wal = await readFile(database.walFile);
    wal[20]! ^= 1;
    await writeFile(database.walFile, wal);
    expect(await check(primary)).toEqual([`FileDiffers ${database.walFile}`]);
  });

  test("reports a directory without a state or with an interrupted restore", async () => {
    const state = `${standby.directory}/.metamaster/state.json`;
    const saved = await decodeState(await readFile(state), state);
    await standby.deps.store.write({ ...saved, role: "restoring" });
    expect(await check(standby)).toEqual([`RestoreUnfinished ${standby.directory}/.metamaster`]);
    await appendFile(state, "x");
    expect(await check(standby)).toEqual([`StateUnreadable ${state}`]);
    await unlink(state);
    expect(await check(standby)).toEqual([`StateMissing ${state}`]);
  });
});
