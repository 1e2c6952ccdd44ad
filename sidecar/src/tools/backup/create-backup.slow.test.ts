import { randomBytes } from "node:crypto";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { open } from "node:fs/promises";
import { afterEach, expect, test } from "@jest/globals";
import { EncryptedBucket } from "../../bucket/encryption/encrypted-bucket.ts";
import { EncryptionKeys } from "../../bucket/encryption/encryption-keys.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import { CLUSTER_KEY, logKey, MIB, snapshotKey, type Operation } from "../../log/format/entry.ts";
import { encodeCluster, openCluster } from "../../log/cluster-identity.ts";
import { FaultyBucket } from "../../log/testing/log-harness.ts";
import { deadline, differences } from "../../replica/testing/replica-world.ts";
import { hasCode } from "../../base/errors.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { backupKey } from "../../replica/restore/backup-id.ts";
import { partsIn } from "../../replica/restore/backup-store.ts";
import { BackupWorld, DAY_MS, HOUR_MS, type RunOptions } from "./testing/backup-world.ts";

let backups: BackupWorld;

afterEach(() => backups.world.close());

const keyOf = (slot = 0): string => backupKey({ timeline: 1, slot });
const latest = async () => await (await backups.store()).load("latest", deadline());

test.each([1, 1000])(
  "a backup has several databases, extra files and chunks (bases after %i slots)",
  async (baseAfterSlots) => {
    backups = await BackupWorld.open({ baseAfterSlots });
    const { primary, database } = backups;
    await (await primary.create("other")).put(7);
    await backups.writeExtraFile("small", 100);
    await backups.writeExtraFile("empty", 0);
    await backups.writeExtraFile("large", 2 * MIB);
    await backups.create({ partBytes: 64 * 1024 });
    const large = await open(`${primary.directory}/large`, "r+");
    await large.write("changed", MIB);
    await large.close();
    await database.switchWal();
    await primary.checkpoint();
    // Entries that are large enough to be freed, one of them with a small file.
    await database.put(100, 1000);
    await backups.writeExtraFile("small", 200);
    await database.put(100, 1000);
    await primary.barrier();
    const second = await backups.create({ partBytes: 64 * 1024 });
    expect(second.reusedBytes).toBeGreaterThanOrEqual(2 * MIB);
    expect((await latest()).files.get("@extra/large")?.kind).toBe("chunked");
    await backups.expectIntact();
  },
);

test("every slot can be backed up, and has the time of its entry", async () => {
  backups = await BackupWorld.open({ baseAfterSlots: 1 });
  await backups.write({ replace: true });
  await backups.primary.die();
  const entries = await backups.world.entries();
  const first = entries.findIndex(({ operations }) =>
    operations.some((each) => each.type === "write" && each.file === "db/CURRENT"),
  );
  for (const { position } of entries.slice(first).toReversed()) {
    const { slot, time } = await backups.create({ slot: position.slot });
    expect(time).toBe(new Date(entries[slot]!.header.wallTimeMs).toISOString());
  }
  await backups.expectIntact();
  expect(differences(await backups.restore(await latest()), await backups.world.files())).toEqual(
    [],
  );
});

test("a later backup uploads only the end of a WAL that has grown", async () => {
  backups = await BackupWorld.open();
  await backups.database.put(20, 1000);
  await backups.primary.barrier();
  await backups.create();
  await backups.database.put(1);
  await backups.primary.barrier();
  expect((await backups.create()).uploadedBytes).toBeLessThan(600);
});

test("a backup has no byte of a discarded group, and follows files that are recreated", async () => {
  backups = await BackupWorld.open();
  const { world, primary } = backups;
  await primary.die();
  const file = "db/archive/000099.log";
  const append = (offset: number, size: number): Operation => ({
    type: "append",
    file,
    offset,
    bytes: randomBytes(size),
  });
  const terms: [Operation[], more: boolean][][] = [
    [
      [[append(0, 700)], false],
      [[append(700, 2000)], true],
    ],
    [[[append(700, 900)], false]],
    [[[{ type: "remove", file }, append(0, 1800)], true]],
    // As a restore in place does it.
    [[[{ type: "remove", file }, append(0, 600)], false]],
    // It only seems to have grown.
    [[[{ type: "remove", file }, append(0, 1400)], false]],
  ];
  let { position, epoch } = primary.writer!;
  for (const term of terms) {
    const writer = await primary.claim(position, ++epoch);
    for (const [operations, more] of term) {
      await writer.append({ kind: "wal", operations, sequences: [], more }, deadline());
    }
    ({ position } = writer);
    const { slot } = await backups.create();
    expect(differences(await backups.restore(await latest()), await world.files(slot))).toEqual([]);
  }
});

test("an idle cluster gets a name for the backup that it has", async () => {
  backups = await BackupWorld.open();
  const first = await backups.create();
  backups.clock.advance(30 * DAY_MS);
  const second = await backups.create({ name: "before-upgrade" });
  expect(second).toMatchObject({ slot: first.slot, uploadedBytes: 0, expired: [] });
  const listed = await (await backups.store()).summaries(deadline());
  expect(listed).toMatchObject([{ slot: first.slot, names: ["before-upgrade"] }]);
  await backups.expectIntact();
});

/** Backups that the next run expires, and new data for it. */
async function openWithOldBackups(): Promise<void> {
  backups = await BackupWorld.open();
  for (let round = 0; round < 2; round++) {
    await backups.create({ partBytes: 4096 });
    await backups.write({ replace: round === 0 });
    backups.clock.advance(2 * DAY_MS);
  }
}

test("a run that is killed at any request leaves intact backups, and the next one cleans up", async () => {
  await openWithOldBackups();
  const start = await backups.copyOfTarget();
  const run = { name: "x", partBytes: 4096 };
  for (let calls = 1, isDone = false; !isDone; calls++) {
    backups.target = start;
    backups.target = await backups.copyOfTarget();
    const target = new FaultyBucket(backups.target);
    target.fate = () => (target.calls.length > calls ? "failed" : "right");
    const created = await backups.create({ ...run, target }).catch(() => undefined);
    isDone = created !== undefined;
    expect(created?.expired.length ?? 1).toBeGreaterThan(0);
    // A request that only reads changes nothing.
    if (!/^(put|delete)/.test(target.calls[calls - 1] ?? "put")) continue;
    await backups.expectIntact();
    backups.clock.advance(HOUR_MS);
    await backups.create({ partBytes: 4096 });
    expect((await backups.verify()).problems).toEqual([]);
    expect(backups.keys("runs/")).toEqual([]);
  }
});

test.each([
  ["a moment", 1000],
  ["so long that it seems dead", 11 * HOUR_MS],
])(
  "a run that waits at any request for %s, while another one runs, harms no backup",
  async (_, ms) => {
    await openWithOldBackups();
    const start = await backups.copyOfTarget();
    const slot = backups.primary.writer!.position.slot;
    await backups.write({ replace: true });
    const others: RunOptions[] = [{}, { slot }];
    for (const other of others) {
      for (let calls = 1, isReached = true; isReached; calls++) {
        backups.target = start;
        backups.target = await backups.copyOfTarget();
        const target = new FaultyBucket(backups.target);
        // A process that is stopped doesn't notice the time.
        const clock = new ManualClock();
        clock.advance(backups.clock.monotonicMs());
        isReached = false;
        target.gate = () => {
          if (isReached || target.calls.length !== calls) return undefined;
          isReached = true;
          backups.clock.advance(ms);
          return backups.create(other).then(() => undefined);
        };
        const run = { slot, name: "x", target, clock, partBytes: 4096 };
        const error = await backups.create(run).then(
          () => undefined,
          (thrown: unknown) => thrown,
        );
        const isGivenUp = ms > HOUR_MS && hasCode(error, "BackupTooSlow");
        expect(isGivenUp ? undefined : error).toBeUndefined();
        expect(isGivenUp || (await backups.slots()).includes(slot)).toBe(true);
        expect((await backups.verify()).problems).toEqual([]);
      }
      await backups.expectIntact();
    }
  },
);

test("a name for an old slot stays intact while another run would expire that slot", async () => {
  await openWithOldBackups();
  const [slot] = await backups.slots();
  const target = new FaultyBucket(backups.target);
  target.gate = (call, key) =>
    call === "putIfAbsent" && key === "names/x"
      ? backups.create().then(({ expired }) => expect(expired).toEqual([]))
      : undefined;
  await backups.create({ slot, name: "x", target });
  expect(backups.keys(keyOf(slot))).toEqual([]);
  expect((await (await backups.store()).load("x", deadline())).position.slot).toBe(slot);
  await backups.expectIntact();
});

test.each(["log/", "tables/"])(
  "a run takes a newer slot if the collector deletes %s before it is copied",
  async (folder) => {
    backups = await BackupWorld.open({ baseAfterSlots: 1 });
    const { world, primary } = backups;
    const before = primary.writer!.position.slot;
    const old = world.bucket.entries().filter(([key]) => key.startsWith(folder));
    const target = new FaultyBucket(backups.target);
    const trim = async (): Promise<void> => {
      await backups.database.reopen();
      await backups.write({ replace: true });
      await primary.checkpoint();
      for (const [key] of old) if (key !== logKey(0)) await world.bucket.delete(key, {});
    };
    target.gate = (call, key) =>
      call === "list" && key.startsWith("tables/0/") ? trim() : undefined;
    expect((await backups.create({ target })).slot).toBeGreaterThan(before);
    await backups.expectIntact();
  },
);

const lastKey = (prefix: string): string =>
  backups.world.bucket.entries().findLast(([key]) => key.startsWith(prefix))![0];
const lastTable = (): string =>
  backups.world.bucket.entries().findLast(([key]) => key.includes(".sst"))![0];

/** Each case begins with one backup, named `used`, and newer data in the log. */
const refusals: [string, () => unknown, RunOptions, string][] = [
  ["a used name", () => undefined, { name: "used" }, "BackupNameTaken"],
  ["a slot beyond the end", () => undefined, { slot: 9999 }, "TargetNotReached"],
  ["a slot without a database", () => undefined, { slot: 0 }, "HistoryMissing"],
  ["an empty log", () => undefined, { source: new MemoryBucket() }, "HistoryMissing"],
  ["a damaged entry", () => backups.rot(lastKey("log/"), backups.world.bucket), {}, "EntryCorrupt"],
  ["a damaged table", () => backups.rot(lastTable(), backups.world.bucket), {}, "TableCorrupt"],
  ["a lost table", () => backups.world.bucket.delete(lastTable(), {}), {}, "TableMissing"],
  ["a deleted cluster", () => backups.world.bucket.delete(CLUSTER_KEY, {}), {}, "ClusterDeleted"],
  [
    "a log that was rolled back behind the newest backup",
    async () => {
      const [slot = 0] = await backups.slots();
      for (const [key] of backups.world.bucket.entries()) {
        const from = key.startsWith("log/") ? logKey(slot) : snapshotKey(slot);
        if (/^(log|snapshots)/.test(key) && key >= from) await backups.world.bucket.delete(key, {});
      }
    },
    {},
    "BackupPrefixRefused",
  ],
  [
    "the backups of the cluster that this one was recreated from",
    () => poke({ uid: "earlier", hasBackups: true }),
    {},
    "BackupPrefixRefused",
  ],
  ["the prefix of a cluster", () => poke({}), {}, "BackupPrefixRefused"],
  ["a prefix above a cluster", () => unmarked("inner/cluster.json"), {}, "BackupPrefixRefused"],
  ["a log without cluster.json", () => unmarked(logKey(0)), {}, "BackupPrefixRefused"],
];

function poke(fields: object): void {
  backups.target.poke(CLUSTER_KEY, encodeCluster({ ...backups.world.cluster, ...fields }));
}

async function unmarked(key: string): Promise<void> {
  await backups.target.delete(CLUSTER_KEY, {});
  backups.target.poke(key, Buffer.from("{}"));
}

test.each(refusals)("a run refuses %s, and deletes nothing", async (_what, prepare, run, code) => {
  backups = await BackupWorld.open();
  await backups.create({ name: "used" });
  await backups.write({ replace: true });
  await backups.primary.die();
  backups.clock.advance(2 * DAY_MS);
  await prepare();
  const before = backups.target.entries();
  await expect(backups.create(run)).rejects.toMatchObject({ code });
  const known = new Set(before.map(([key]) => key));
  const after = backups.target.entries();
  expect(after.filter(([key]) => known.has(key) || !key.startsWith("tables/"))).toEqual(before);
});

test("no member joins a prefix of backups, and a run writes its lost cluster.json again", async () => {
  backups = await BackupWorld.open();
  await backups.create();
  const { clock, random } = backups.world;
  await expect(
    openCluster(
      { bucket: backups.target, clock, random },
      { name: "test", uid: undefined },
      deadline(),
    ),
  ).rejects.toMatchObject({ code: "BackupPrefixRefused" });
  await backups.target.delete(CLUSTER_KEY, {});
  await expect(backups.store()).rejects.toMatchObject({ code: "BackupDamaged" });
  await backups.create();
  await backups.expectIntact();
});

const damages: [string, (key: string) => unknown, RunOptions, afterMs: number][] = [
  ["lost", (key) => backups.target.delete(key, {}), {}, HOUR_MS],
  ["cut", (key) => backups.target.poke(key, Buffer.from("x")), {}, HOUR_MS],
  ["overwritten", (key) => backups.target.poke(key, zerosLike(key)), {}, HOUR_MS],
  ["rotten, with --verify", (key) => backups.rot(key), { verify: true }, HOUR_MS],
  ["rotten, a week later", (key) => backups.rot(key), {}, 7 * DAY_MS],
];

const zerosLike = (key: string): Uint8Array =>
  new Map(backups.target.entries()).get(key)!.map(() => 0);

test.each(damages)(
  "any object that is %s is reported, and then repaired",
  async (_how, damage, run, ms) => {
    backups = await BackupWorld.open();
    await backups.create({ partBytes: 4096 });
    // The WAL gets a second part.
    await backups.database.put(1);
    await backups.primary.barrier();
    const { id } = await backups.create({ name: "x", partBytes: 4096 });
    for (const { key } of partsIn(await latest())) {
      await damage(key);
      expect(await backups.verify("x")).toMatchObject({
        backups: [{ id, names: ["x"], isIntact: false }],
        problems: [{ key, backups: [id] }],
      });
      await expect(backups.restore(await latest())).rejects.toMatchObject({
        code: "BackupDamaged",
      });
      backups.clock.advance(ms);
      expect((await backups.create({ ...run, partBytes: 4096 })).repaired).toEqual([key]);
    }
    await backups.expectIntact();
  },
);

test("daily runs read each reused object once a week", async () => {
  backups = await BackupWorld.open();
  await backups.create();
  const target = new FaultyBucket(backups.target);
  for (let day = 0; day < 7; day++) {
    backups.clock.advance(DAY_MS - 1000);
    await backups.create({ target });
  }
  const read = target.calls.flatMap((call) =>
    call.startsWith("get tables/") ? call.slice(4) : [],
  );
  expect(new Set(read).size).toBe(read.length);
  backups.clock.advance(7000);
  await backups.create({ target });
  expect(backups.keys("tables/").filter((key) => !target.calls.includes(`get ${key}`))).toEqual([]);
});

test("a damaged snapshot is never replaced by an older one, and keeps all objects", async () => {
  await openWithOldBackups();
  const [, slot] = await backups.slots();
  backups.rot(keyOf(slot));
  const store = await backups.store();
  await expect(latest()).rejects.toMatchObject({ code: "BackupDamaged" });
  await expect(store.loadAt(Date.now(), deadline())).rejects.toMatchObject({
    code: "BackupDamaged",
  });
  expect((await backups.verify()).problems).toMatchObject([{ key: keyOf(slot) }]);
  const objects = backups.keys("tables/");
  expect((await backups.create()).reusedBytes).toBe(0);
  expect(backups.keys("tables/")).toEqual(expect.arrayContaining(objects));
  expect(backups.logger.has("warn", `metamaster backup delete 1-${slot}`)).toBe(true);
  await backups.create({ slot });
  await backups.expectIntact();
});

test("a damaged name may be the latest backup, until there is a later one", async () => {
  await openWithOldBackups();
  await backups.write();
  const { slot } = await backups.create({ name: "last" });
  await backups.target.delete(keyOf(slot), { signal: deadline() });
  backups.rot("names/last");
  await expect(latest()).rejects.toMatchObject({ code: "BackupDamaged" });
  backups.clock.advance(1000);
  await backups.create();
  expect((await latest()).position.slot).toBe(slot);
});

test("encrypted backups survive a new key, and a run replaces what needs a lost key", async () => {
  backups = await BackupWorld.open();
  const directory = `${backups.world.root}/keys`;
  mkdirSync(directory);
  const withKeys = async (added?: string): Promise<EncryptedBucket> => {
    if (added) writeFileSync(`${directory}/${added}`, randomBytes(32).toString("base64"));
    const keys = await EncryptionKeys.open(directory);
    return new EncryptedBucket(backups.target, { keys, onRejected: () => undefined });
  };
  for (const key of ["1", "2", "3"]) {
    await backups.write();
    await backups.create({ target: await withKeys(key) });
  }
  await backups.expectIntact(await withKeys());
  expect(backups.target.entries().filter(([, bytes]) => bytes[0] !== 0x4d)).toEqual([]);
  await expect(backups.create()).rejects.toMatchObject({ code: "BucketEncryptionKeyMissing" });
  rmSync(`${directory}/2`);
  const target = await withKeys();
  expect((await backups.verify("latest", target)).problems).not.toEqual([]);
  await backups.create({ target, verify: true });
  expect((await backups.verify("latest", target)).problems).toEqual([]);
});

test("a second backup of an old slot replaces a damaged one, and doesn't expire at once", async () => {
  backups = await BackupWorld.open();
  const { slot } = await backups.create();
  const table = [...(await latest()).files.values()].find((file) => file.kind === "table");
  for (const _ of [1, 2]) {
    await backups.write({ replace: true });
    await backups.create();
  }
  backups.rot(table!.key);
  backups.clock.advance(2 * DAY_MS);
  expect((await backups.create({ slot })).expired).not.toContain(slot);
  await backups.expectIntact();
});
