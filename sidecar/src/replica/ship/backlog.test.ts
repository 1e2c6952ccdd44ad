import { appendFile, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { BEGINNINGS } from "../testing/beginnings.ts";
import { untilAborted } from "../../base/concurrency/scope.ts";
import { MetaMasterError } from "../../base/errors.ts";
import { sha256Hex } from "../../base/sha256.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { makeRecoveryWriter } from "../../log/claim.ts";
import { logKey, type Operation, type ReadEntry } from "../../log/format/entry.ts";
import { writeTable } from "../../rocksdb/testing/table-writer.ts";
import { readCoveredManifests } from "../disk/database/covered-manifests.ts";
import {
  deadline,
  differences,
  eventually,
  rowCount,
  World,
  type Member,
} from "../testing/replica-world.ts";
import type { ModelDatabase } from "./testing/model-database.ts";

let world: World;
/** So many more puts of tables succeed. The others hang. */
let allowedPuts: number;
let puts: string[];
let isDenied: boolean;

beforeEach(async () => {
  world = await World.open();
  allowedPuts = Infinity;
  puts = [];
  isDenied = false;
});
afterEach(() => world.close());

function primaryMember(bootstrap: "New" | "Adopt" = "New"): Member {
  const put: Bucket["put"] = async (key, source, call) => {
    if (allowedPuts-- <= 0) {
      await untilAborted(Promise.withResolvers().promise, call.signal ?? deadline());
    }
    await world.bucket.put(key, source, call);
    if (isDenied) throw new MetaMasterError("BucketAccessDenied", "denied");
    puts.push(key);
  };
  const tableBucket = new Proxy(world.bucket, {
    get: (bucket, name) => {
      const value: unknown = name === "put" ? put : Reflect.get(bucket, name);
      return typeof value === "function" ? value.bind(bucket) : value;
    },
  });
  return world.member("a", {
    backlogBytesMax: 0,
    tableBucket,
    config: { beginning: BEGINNINGS[bootstrap] },
  });
}

/** With 20 rows in two tables, and 5 in the WAL. */
async function checkpointed(): Promise<{ primary: Member; database: ModelDatabase }> {
  const primary = primaryMember();
  await primary.lead();
  const database = await primary.create();
  for (const isFlushed of [true, true, false]) {
    await database.put(isFlushed ? 10 : 5);
    await primary.barrier();
    if (isFlushed) await database.flush();
  }
  await primary.checkpoint();
  return { primary, database };
}

const uploadsOf = (member: Member): number => member.shipper?.status.uploadedBytes ?? 0;

async function untilLogged(type: Operation["type"], after: number): Promise<void> {
  const signal = deadline();
  const isLogged = async (): Promise<boolean> =>
    (await world.entries()).some(
      ({ header, operations }) => header.slot > after && operations.some((it) => it.type === type),
    );
  while (!(await isLogged())) await world.clock.sleep(10, signal);
}

const slotOf = (member: Member): number => member.writer?.position.slot ?? -1;

async function incomingOf({ replica }: Member): Promise<string[]> {
  return await readdir(replica.folders.incoming).catch(() => []);
}

async function untilSaved(primary: Member, database: ModelDatabase): Promise<void> {
  const signal = deadline();
  const { length } = await readFile(database.manifestFile);
  for (;;) {
    const found = await primary.deps.store.read();
    const claim = found.found === "state" ? found.state.claim : undefined;
    const covered = await readCoveredManifests(primary.replica, { claim, slot: Infinity }, signal);
    if (covered.get("db")?.end === length) return;
    await world.clock.sleep(20, signal);
  }
}

test("a compacted table is uploaded and downloaded before a checkpoint needs it", async () => {
  const { primary, database } = await checkpointed();
  const standby = world.member("b");
  const follower = await standby.follow();
  const slot = slotOf(primary);
  await database.compact();
  await untilLogged("upload", slot);
  await standby.catchUp();
  await eventually(() => follower.downloads.slot > slot);
  expect(await incomingOf(standby)).toHaveLength(1);
  expect(primary.shipper?.status.tableLagBytes).toBe(0);
  const { receivedBytes } = follower.downloads;
  allowedPuts = 0;
  await primary.checkpoint();
  await standby.catchUp();
  await follower.save();
  expect(follower.downloads).toMatchObject({ lagBytes: 0, receivedBytes });
  expect(differences(await standby.disk(), await world.files())).toEqual([]);
  expect(follower.fileSet.uploads.size).toBe(0);
});

test("a restore keeps a table that was downloaded in advance", async () => {
  const { primary, database } = await checkpointed();
  const standby = world.member("b");
  const follower = await standby.follow();
  const slot = slotOf(primary);
  await database.compact();
  await untilLogged("upload", slot);
  await standby.catchUp();
  await eventually(() => follower.downloads.slot > slot);
  await standby.restart();
  const found = await standby.deps.store.read();
  if (found.found === "state") {
    await standby.deps.store.write({ ...found.state, role: "restoring" });
  }
  expect(await standby.reconcile()).toMatchObject({ how: "Restored" });
  expect(await incomingOf(standby)).toHaveLength(1);
});

test("a finished table is uploaded before a MANIFEST names it, and discarded if none does", async () => {
  const { primary, database } = await checkpointed();
  const standby = world.member("b");
  const follower = await standby.follow();
  const slot = slotOf(primary);
  const before = puts.length;
  const table = writeTable();
  await writeFile(`${database.path}/000900.sst`, table);
  await writeFile(`${database.path}/000901.sst`, table.subarray(0, -1));
  await untilLogged("upload", slot);
  await standby.catchUp();
  await eventually(() => follower.downloads.slot > slot);
  expect(puts.slice(before)).toEqual([expect.stringContaining("000900.sst")]);
  await rm(`${database.path}/000900.sst`);
  await untilLogged("discard", slot);
  await standby.catchUp();
  expect(await incomingOf(standby)).toEqual([]);
  expect(primary.shipper?.abandonedKeys()).toContain(puts.at(-1));
});

test("an obsolete table that stays on the disk is not uploaded again", async () => {
  const { primary, database } = await checkpointed();
  const [table = ""] = database.tableFiles;
  const slot = slotOf(primary);
  await database.compact(1);
  await untilLogged("upload", slot);
  await database.compact(2, { keepInputs: true });
  await primary.checkpoint();
  const last = slotOf(primary);
  await database.compact();
  await untilLogged("upload", last);
  await expect(readFile(table)).resolves.toBeDefined();
  expect(primary.shipper?.status.tableLagBytes).toBe(0);
});

test("a checkpoint that fails again and again shows no progress", async () => {
  const { primary, database } = await checkpointed();
  isDenied = true;
  await database.ingest();
  await expect(primary.barrier()).rejects.toThrow();
  const bytes = uploadsOf(primary);
  await expect(primary.barrier()).rejects.toThrow();
  expect([bytes > 0, uploadsOf(primary)]).toEqual([true, bytes]);
});

test("the lag has the tables that are not uploaded", async () => {
  const { primary, database } = await checkpointed();
  allowedPuts = 0;
  await database.compact();
  await primary.barrier();
  const { length } = await readFile(database.tableFiles[0] ?? "");
  await eventually(() => primary.shipper?.status.tableLagBytes === length);
  expect(primary.shipper?.status).toMatchObject({ durableLagBytes: length, durableLagSeconds: 0 });
});

test("zeros after a compaction that the last epoch has not seen are no damage", async () => {
  const { primary, database } = await checkpointed();
  await untilSaved(primary, database);
  await primary.restart();
  await database.compact();
  await appendFile(database.manifestFile, Buffer.alloc(300));
  await primary.lead();
  await primary.barrier();
  expect(primary.damage.error).toBeUndefined();
});

test("a stop waits for no compacted table, and the old primary keeps no quarantine", async () => {
  const { primary, database } = await checkpointed();
  allowedPuts = 0;
  await database.flush();
  await database.compact();
  await database.put(5);
  await primary.shipper?.finish(deadline(), true);
  const next = world.member("b");
  await next.lead();
  expect(rowCount(await next.disk())).toBe(30n);
  await primary.restart();
  const reconciled = await primary.reconcile();
  expect(reconciled).toMatchObject({ state: "Following", how: "Rewound" });
  expect(reconciled).not.toHaveProperty("quarantine");
});

test("a record of covered MANIFESTs without a chain digest is ignored", async () => {
  const { primary, database } = await checkpointed();
  await untilSaved(primary, database);
  await primary.restart();
  const { covered } = primary.replica.folders;
  const [line = ""] = (await readFile(covered, "utf8")).split("\n");
  const text = JSON.stringify({ ...JSON.parse(line), chain: undefined });
  await writeFile(covered, `${text}\n${sha256Hex(Buffer.from(text))}\n`);
  await primary.lead();
  expect(primary.localReplica.coveredManifests.size).toBe(0);
  await primary.barrier();
});

/** The bucket loses the entry of five rows that are flushed since. `last` is the one before it. */
async function loseFlushedRows(): Promise<{ primary: Member; last: ReadEntry }> {
  const { primary, database } = await checkpointed();
  const last = (await world.entries()).at(-1)!;
  allowedPuts = 0;
  await database.put(5);
  await primary.barrier();
  await database.flush();
  await primary.barrier();
  await untilSaved(primary, database);
  await primary.restart();
  allowedPuts = Infinity;
  for (let slot = slotOf(primary); slot > last.position.slot; slot--) {
    await world.bucket.delete(logKey(slot), {});
  }
  return { primary, last };
}

const REFILLS = {
  "the next claim": async () => undefined,
  "a successor's release": async (primary, { header, position }) => {
    const { bucket, clock, random, compression, cluster } = world;
    const writer = await makeRecoveryWriter(
      { cluster: cluster.uid, writer: { member: "b", nonce: "b".repeat(32) } },
      { bucket, clock, random, compression, onError: () => undefined },
    )(header, position, deadline());
    for (let left = slotOf(primary) - position.slot; left > 0; left--) {
      const kind = left > 1 ? "heartbeat" : "release";
      await writer.append({ kind, operations: [], sequences: [], more: false }, deadline());
    }
  },
  "own claims that began no term": async (primary, { header, position }) => {
    await primary.reconcile();
    for (let end = position, { epoch } = header; end.slot < slotOf(primary);) {
      end = (await primary.claim(end, ++epoch)).position;
    }
    await primary.restart();
  },
} satisfies Record<string, (primary: Member, last: ReadEntry) => Promise<void>>;

describe.each(Object.entries(REFILLS))("if %s took the slots of lost rows", (_, refill) => {
  test("a former primary keeps their table in a quarantine", async () => {
    const { primary, last } = await loseFlushedRows();
    await refill(primary, last);
    await world.member("b").lead();
    await primary.reconcile();
    const kept = await readdir(primary.replica.folders.root, { recursive: true });
    expect(kept).toContainEqual(expect.stringMatching(/^quarantine.*\.sst$/));
  });

  test("a restarted primary ships them again", async () => {
    const { primary, last } = await loseFlushedRows();
    await refill(primary, last);
    await primary.lead();
    expect(rowCount(await world.files())).toBe(30n);
  });
});

test("a stop makes the last checkpoint if a flush may hide a write", async () => {
  const { primary, database } = await checkpointed();
  await database.skipSequence();
  await database.flush();
  await database.compact();
  await primary.shipper?.finish(deadline(), true);
  expect(differences(await primary.disk(), await world.files())).toEqual([
    expect.stringContaining(".log"),
  ]);
});

test.each([
  ["before", true],
  ["after", false],
])("a restart waits for no table that was compacted %s the sidecar ended", async (_, isSaved) => {
  const { primary, database } = await checkpointed();
  allowedPuts = 0;
  await database.flush();
  if (isSaved) await database.compact();
  await primary.barrier();
  await untilSaved(primary, database);
  await primary.restart();
  if (!isSaved) await database.compact();
  await database.put(5);
  await primary.lead();
  expect(rowCount(await world.files())).toBe(30n);
  primary.shipper?.recordMasterStart();
  await database.reopen();
  await database.put(5);
  await primary.barrier();
  expect(rowCount(await world.files())).toBe(35n);
});

test.each(["flush", "ingest"] as const)(
  "a restart makes a checkpoint first after a %s that the last run has not seen",
  async (change) => {
    const { primary, database } = await checkpointed();
    await untilSaved(primary, database);
    await primary.restart();
    await (change === "flush" ? database.put(1) : database.ingest());
    if (change === "flush") await database.flush();
    await database.put(1);
    await primary.lead();
    expect(rowCount(await world.files())).toBe(27n);
  },
);

test("a first upload continues after a restart, and repeats only what the bucket has lost", async () => {
  const primary = primaryMember("Adopt");
  const database = await primary.create();
  for (let table = 0; table < 6; table++) {
    await database.put(5);
    await database.flush();
  }
  allowedPuts = 3;
  const first = primary.lead().catch(() => undefined);
  await eventually(() => puts.length === 3 && uploadsOf(primary) > 0);
  expect(primary.shipper?.status.firstUpload?.totalBytes).toBeGreaterThan(uploadsOf(primary));
  const named = async (): Promise<number> =>
    (await world.entries()).flatMap(({ operations }) => operations).length;
  while ((await named()) < 3) await world.clock.sleep(10, deadline());
  await primary.restart();
  await first;
  await world.bucket.delete(puts[0] ?? "", {});
  allowedPuts = Infinity;
  await primary.lead();
  expect(puts).toHaveLength(7);
  expect(rowCount(await world.files())).toBe(30n);
  expect(primary.shipper?.status.firstUpload).toBeUndefined();
});
