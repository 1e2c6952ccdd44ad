import { sha256Hex } from "../../base/sha256.ts";
import { mkdir, readdir, readFile, writeFile } from "node:fs/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { codeOf } from "../../base/testing/error-code.ts";
import { logKey, snapshotKey, SNAPSHOT_PREFIX, TABLE_PREFIX } from "../../log/format/entry.ts";
import { encodeSnapshot } from "../../log/format/snapshot.ts";
import { restore, restoreForMaster } from "./restore.ts";
import type { RestoreTarget } from "./restore-target.ts";
import type { ModelDatabase } from "../ship/testing/model-database.ts";
import { deadline, differences, rowCount, World, type Member } from "../testing/replica-world.ts";

let world: World;
let primary: Member;
let database: ModelDatabase;
let marks: { readonly slot: number; readonly rows: bigint; readonly wallMs: number }[];
beforeEach(async () => {
  world = await World.open();
  primary = world.member("a");
  await primary.lead();
  database = await primary.create();
  marks = [];
  for (let round = 0; round < 4; round++) {
    await database.put(10);
    await primary.barrier();
    marks.push({
      slot: primary.writer!.position.slot,
      rows: database.last,
      wallMs: world.clock.wallMs(),
    });
    await new Promise((resolve) => setTimeout(resolve, 5));
    if (round === 2) continue;
    await database.flush();
    await primary.checkpoint();
  }
});
afterEach(() => world.close());

let made = 0;
const restored = async (target: RestoreTarget): Promise<Member> => {
  const member = world.member(`r${made++}`);
  await restore(member.deps, target, deadline());
  return member;
};
const keys = (prefix: string): string[] =>
  world.bucket.entries().flatMap(([key]) => (key.startsWith(prefix) ? [key] : []));

describe("a restore to a point in the log", () => {
  test("by slot has the files of every slot", async () => {
    const end = (await world.entries()).at(-1)!.position.slot;
    for (let slot = 0; slot <= end; slot++) {
      const member = await restored({ kind: "slot", slot });
      expect(differences(await member.disk(), await world.files(slot))).toEqual([]);
    }
  });

  test("by time has everything up to the last entry before it", async () => {
    for (const { rows, wallMs } of marks) {
      const member = await restored({ kind: "time", wallMs: wallMs + 1 });
      expect(rowCount(await member.disk())).toBe(rows);
    }
  });

  test("is refused before the first entry", async () => {
    const first = (await world.entries())[0]!.header.wallTimeMs;
    expect(await codeOf(restored({ kind: "time", wallMs: first - 1 }))).toBe("TargetTooOld");
    expect(rowCount(await (await restored({ kind: "time", wallMs: first })).disk())).toBe(0n);
  });

  test("removes nothing from the disk if the bucket was emptied a moment ago", async () => {
    const rows = rowCount(await primary.disk());
    for (const key of [...keys("log/"), ...keys(SNAPSHOT_PREFIX)]) {
      await world.bucket.delete(key, {});
    }
    const restoring = restore(primary.deps, { kind: "end" }, deadline());
    expect(await codeOf(restoring)).toBe("HistoryMismatch");
    expect(rowCount(await primary.disk())).toBe(rows);
  });

  test("is refused if the slot is not written yet or was trimmed", async () => {
    expect(await codeOf(restored({ kind: "slot", slot: 10_000 }))).toBe("TargetNotReached");
    const snapshots = await world.snapshots.list(deadline());
    for (let slot = 1; slot < snapshots.at(-1)!; slot++) {
      if ((await world.entries())[slot]?.header.kind !== "claim") {
        await world.bucket.delete(logKey(slot), {}).catch(() => undefined);
      }
      break;
    }
    for (const slot of snapshots.slice(0, -1)) await world.bucket.delete(snapshotKey(slot), {});
    await world.bucket.delete(logKey(1), {});
    expect(await codeOf(restored({ kind: "slot", slot: 2 }))).toBe("TargetTooOld");
  });
});

test("a file that the log removes stays removed, also among more files than are kept open", async () => {
  for (let count = 0; count < 40; count++) await (await primary.create(`db${count}`)).put(1);
  await primary.barrier();
  for (const key of keys(SNAPSHOT_PREFIX)) await world.bucket.delete(key, {});
  const member = await restored({ kind: "end" });
  expect(await readdir(`${member.directory}/db`)).not.toContain("000005.log");
});

test("uses an older snapshot if one is corrupt", async () => {
  const [newest] = keys(SNAPSHOT_PREFIX).toReversed();
  world.bucket.poke(newest!, Buffer.from("rubbish"));
  const member = await restored({ kind: "end" });
  expect(member.logged.has("warn", "Using an older snapshot")).toBe(true);
  expect(differences(await member.disk(), await world.files())).toEqual([]);
});

test("fails with SnapshotCorrupt if all snapshots are corrupt and the log was trimmed", async () => {
  for (const key of keys(SNAPSHOT_PREFIX)) world.bucket.poke(key, Buffer.from("rubbish"));
  await world.bucket.delete(logKey(1), {});
  expect(await codeOf(restored({ kind: "end" }))).toBe("SnapshotCorrupt");
});

/** The newest snapshot with base objects for all its WALs and MANIFESTs. */
async function withBases(): Promise<{ readonly slot: number; readonly bytes: Uint8Array }> {
  const slot = (await world.snapshots.list(deadline())).at(-1)!;
  const snapshot = (await world.snapshots.read(slot, deadline()))!;
  const whole = await world.files(slot);
  const files = new Map(snapshot.files);
  for (const [path, file] of files) {
    if (file.kind !== "append" || file.size === 0) continue;
    const bytes = whole.get(path)!;
    const middle = Math.ceil(bytes.length / 2);
    const parts = [bytes.subarray(0, middle), bytes.subarray(middle)].map((part, index) => {
      const key = `tables/1/db/base-${index}-${path.replaceAll("/", "-")}`;
      world.bucket.poke(key, part);
      return { key, size: part.length, sha256: sha256Hex(part) };
    });
    const base = { size: bytes.length, parts };
    files.set(path, { ...file, firstSlot: slot + 1, base });
  }
  return { slot, bytes: await encodeSnapshot({ ...snapshot, files }, world.compression) };
}

test("uses an older snapshot if one needs trimmed slots", async () => {
  const { slot, bytes } = await withBases();
  await database.put(7);
  await primary.checkpoint();
  expect((await world.snapshots.list(deadline())).at(-1)).toBeGreaterThan(slot);
  world.bucket.poke(snapshotKey(slot), bytes);
  for (let old = 1; old <= slot; old++) await world.bucket.delete(logKey(old), {});
  const member = await restored({ kind: "end" });
  expect(member.logged.has("warn", "Using an older snapshot")).toBe(true);
  expect(rowCount(await member.disk())).toBe(database.last);
});

test("reports a gap behind an older snapshot if the newer one needs a lost entry, too", async () => {
  const { slot, bytes } = await withBases();
  await database.put(7);
  await primary.checkpoint();
  await database.put(1);
  await primary.barrier();
  world.bucket.poke(snapshotKey(slot), bytes);
  for (let lost = 1; lost <= slot + 1; lost++) await world.bucket.delete(logKey(lost), {});
  expect(await codeOf(restored({ kind: "end" }))).toBe("LogGap");
});

test("restores a WAL from a base object and the log", async () => {
  const { slot, bytes } = await withBases();
  await database.put(7);
  await primary.barrier();
  world.bucket.poke(snapshotKey(slot), bytes);
  // The log no longer has these bytes.
  for (let old = 1; old <= slot; old++) await world.bucket.delete(logKey(old), {});
  const member = await restored({ kind: "end" });
  expect(rowCount(await member.disk())).toBe(database.last);
  // A second restore downloads nothing.
  const again = await restore(member.deps, { kind: "end" }, deadline());
  expect(again).toMatchObject({ fetchedBytes: 0, logBytes: 0 });
});

test("does not download tables that the disk has", async () => {
  const first = await restored({ kind: "end" });
  const gone = keys(TABLE_PREFIX);
  const again = await restore(first.deps, { kind: "end" }, deadline());
  expect(again).toMatchObject({ fetchedBytes: 0, logBytes: 0 });
  expect(again.reusedBytes).toBeGreaterThan(0);
  expect(gone.length).toBeGreaterThan(0);
});

test("removes unknown files, and keeps excluded ones and RocksDB's text log", async () => {
  const member = world.member("r", { exclude: ["**/*.txt"] });
  await mkdir(`${member.directory}/db`, { recursive: true });
  await writeFile(`${member.directory}/db/999999.log`, "stray");
  await writeFile(`${member.directory}/db/LOG`, "text");
  await writeFile(`${member.directory}/db/notes.txt`, "mine");
  await restore(member.deps, { kind: "end" }, deadline());
  expect(await readdir(`${member.directory}/db`)).toEqual(
    expect.arrayContaining(["LOG", "notes.txt"]),
  );
  expect(await readdir(`${member.directory}/db`)).not.toContain("999999.log");
});

test("restoreForMaster removes other members' directories from OPTIONS", async () => {
  await writeFile(
    `${primary.directory}/db/OPTIONS-000005`,
    "[Version]\n[DBOptions]\n  wal_dir=/the/original\n",
  );
  await database.rollManifest();
  await primary.checkpoint();
  const member = world.member("r");
  await restoreForMaster(member.deps, { kind: "end" }, deadline());
  for (const name of (await readdir(`${member.directory}/db`)).filter((each) =>
    each.startsWith("OPTIONS"),
  )) {
    expect(await readFile(`${member.directory}/db/${name}`, "utf8")).not.toContain("/the/original");
  }
});
