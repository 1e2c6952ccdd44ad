import { randomBytes } from "node:crypto";
import * as files from "node:fs";
import { basename } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, afterEach, beforeAll, describe, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import type { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import { MIB } from "../../log/format/entry.ts";
import { TABLES_BEFORE_OPEN_MS } from "../../replica/disk/damage.ts";
import { ModelDatabase } from "../../replica/ship/testing/model-database.ts";
import { CountingFileSystem } from "../../replica/testing/counting-file-system.ts";
import { deadline, World, type Member } from "../../replica/testing/replica-world.ts";
import { BackupWorld } from "./testing/backup-world.ts";

// The rule: files that don't change cost nothing. Each cell counts the bytes that both members read
// and write, on their disks and in the buckets.

const TABLE_BYTES = 300_000;
const TABLES = 20;
/** Of the unchanged bytes. It covers the lists of files, and the timed check before a start. */
const SHARE_MAX = 0.4;
/** Until each further change of a file shows in its time. */
const SETTLED_MS = 120;

class Cluster {
  readonly fs = new CountingFileSystem();
  readonly backups = new BackupWorld();
  readonly world: World;
  primary: Member;
  standby: Member;
  database!: ModelDatabase;
  /** What the master does at each start, before it opens its database. */
  onStart = (): void => undefined;
  #bucketBytes = 0;

  constructor(world: World) {
    this.world = this.backups.world = world;
    const options = { fs: this.fs, continuesFileSet: true, maxDelayMs: 500 };
    this.primary = world.member("a", options);
    this.standby = world.member("b", options);
    for (const bucket of [world.bucket, this.backups.target]) this.#count(bucket);
    // Reads take time, so that the check before a start reads little on any machine.
    const now = world.clock.monotonicMs.bind(world.clock);
    world.clock.monotonicMs = () => now() + (this.fs.readBytes / 250_000) * TABLES_BEFORE_OPEN_MS;
  }

  get bytes(): number {
    return this.fs.readBytes + this.fs.writtenBytes + this.#bucketBytes;
  }

  /** Returns the bytes that `fill` has made. */
  async found(fill: Kind["fill"]): Promise<number> {
    await this.primary.lead();
    this.database = await this.create("db");
    await this.primary.checkpoint();
    const bytes = await fill(this);
    await sleep(SETTLED_MS);
    await this.primary.checkpoint();
    await this.standby.follow();
    await sleep(SETTLED_MS);
    await this.write();
    return bytes;
  }

  create(name: string): Promise<ModelDatabase> {
    return ModelDatabase.create(new NodeFileSystem(), { path: this.path(name) });
  }

  path(name: string): string {
    return `${this.primary.directory}/${name}`;
  }

  async write(): Promise<void> {
    await this.database.put();
    await this.primary.barrier();
    await this.standby.catchUp();
    await this.standby.follower?.save();
  }

  /** Until the primary's state has all that is durable now. */
  async saved(): Promise<void> {
    const { slot } = this.primary.shipper!.fileSet.position;
    const { store } = this.world.member("reader", { directory: this.primary.directory }).deps;
    for (const signal = deadline(); ; await sleep(50, undefined, { signal })) {
      const found = await store.read();
      if (found.found === "state" && found.state.fileSet.position.slot >= slot) return;
    }
  }

  async startMaster(): Promise<void> {
    this.primary.shipper!.recordMasterStart();
    this.onStart();
    this.database = this.database.clone(this.path("db"));
    await this.database.reopen();
    await this.write();
  }

  async restartSidecar(): Promise<void> {
    await this.primary.restart();
    await this.primary.lead();
    await this.startMaster();
  }

  async takeOver(): Promise<void> {
    await this.primary.restart();
    const oldPrimary = this.primary;
    this.primary = this.standby;
    this.standby = oldPrimary;
    await this.primary.lead();
    await this.startMaster();
  }

  #count(bucket: MemoryBucket): void {
    const get = bucket.get.bind(bucket);
    const put = bucket.put.bind(bucket);
    const putIfAbsent = bucket.putIfAbsent.bind(bucket);
    bucket.get = async (key, call) => {
      const bytes = await get(key, call);
      this.#bucketBytes += bytes?.length ?? 0;
      return bytes;
    };
    bucket.put = (key, source, call) => {
      this.#bucketBytes += source.size;
      return put(key, source, call);
    };
    bucket.putIfAbsent = (key, body, call) => {
      this.#bucketBytes += body.length;
      return putIfAbsent(key, body, call);
    };
  }
}

async function addTables(database: ModelDatabase): Promise<number> {
  for (let index = 0; index < TABLES; index++) await database.ingest(1, TABLE_BYTES);
  return TABLES * TABLE_BYTES;
}

function addFiles(it: Cluster, count: number, bytes: number, suffix = ""): number {
  for (let index = 0; index < count; index++) {
    files.writeFileSync(it.path(`00000${index}${suffix}`), randomBytes(bytes));
  }
  return count * bytes;
}

function addCheckpoint(it: Cluster): void {
  const directory = files.mkdtempSync(it.path("checkpoint-"));
  for (const table of it.database.tableFiles.map((path) => basename(path))) {
    files.linkSync(it.path(`db/${table}`), `${directory}/${table}`);
  }
}

function rebuild(it: Cluster): void {
  const old = files.mkdtempSync(`${it.world.root}/old-`);
  files.renameSync(it.path("db"), old);
  files.mkdirSync(it.path("db"));
  for (const name of files.readdirSync(old)) {
    const place = name.endsWith(".sst") ? files.linkSync : files.copyFileSync;
    place(`${old}/${name}`, it.path(`db/${name}`));
  }
  files.writeFileSync(it.path("db/IDENTITY"), basename(old));
  files.rmSync(old, { recursive: true });
}

interface Kind {
  readonly fill: (it: Cluster) => Promise<number> | number;
  readonly isChunked?: boolean;
}

const KINDS: Record<string, Kind> = {
  tables: { fill: (it) => addTables(it.database) },
  "a checkpoint": { fill: (it) => addTables(it.database).finally(() => addCheckpoint(it)) },
  "a new checkpoint at each start": {
    fill: (it) => {
      it.onStart = () => addCheckpoint(it);
      return addTables(it.database);
    },
  },
  "a database that each start rebuilds from links": {
    fill: (it) => {
      it.onStart = () => rebuild(it);
      return addTables(it.database).finally(() => addCheckpoint(it));
    },
  },
  "tables that only a checkpoint has": { fill: (it) => addFiles(it, TABLES, TABLE_BYTES, ".sst") },
  "a closed database": { fill: async (it) => addTables(await it.create("closed")) },
  "large files": { fill: (it) => addFiles(it, 3, 2 * MIB), isChunked: true },
  "small files": { fill: (it) => addFiles(it, 80, 200_000), isChunked: true },
};

interface Step {
  readonly run: (it: Cluster) => Promise<unknown>;
  /** A former primary compares them, because a write through a mapping may not show otherwise. */
  readonly readsOfChunked?: number;
}

/** They run in this order, on one cluster. */
const EVENTS: Record<string, Step> = {
  "a write": { run: (it) => it.write().then(() => it.saved()) },
  "a restart of the master": {
    run: async (it) => {
      const { shipper, localReplica } = it.primary;
      await shipper!.shipBeforeRestart(deadline());
      await localReplica.checkBeforeRestart(shipper!.fileSet, true, deadline());
      await it.startMaster();
    },
  },
  "a restart of the primary's sidecar": { run: (it) => it.restartSidecar() },
  "a restart of a standby": { run: (it) => it.standby.restart().then(() => it.standby.follow()) },
  "a switchover": {
    run: (it) => it.primary.shipper!.finish(deadline(), true).then(() => it.takeOver()),
  },
  "the return of the old primary": { run: (it) => it.standby.follow(), readsOfChunked: 2 },
  "a restart of the new primary's sidecar": { run: (it) => it.restartSidecar() },
  "a failover": { run: (it) => it.takeOver() },
  "the return of the lost primary": { run: (it) => it.standby.follow(), readsOfChunked: 2 },
  "a backup": { run: (it) => it.backups.create({ partBytes: MIB }) },
};

let cluster: Cluster;

describe.each(Object.entries(KINDS))("with %s", (_kind, { fill, isChunked = false }) => {
  let unchangedBytes = 0;
  beforeAll(async () => {
    cluster = new Cluster(await World.open());
    unchangedBytes = await cluster.found(fill);
    await cluster.backups.create({ partBytes: MIB });
  });
  afterAll(() => cluster.world.close());

  test.each(Object.entries(EVENTS))("%s moves no needless bytes", async (_event, event) => {
    const before = cluster.bytes;
    await event.run(cluster);
    const reads = isChunked ? (event.readsOfChunked ?? 0) : 0;
    expect((cluster.bytes - before) / unchangedBytes).toBeLessThan(reads + SHARE_MAX);
  });
});

const CHANGES: Record<string, (path: string) => void> = {
  overwritten: (path) => files.writeFileSync(path, "changed", { flag: "r+" }),
  replaced: (path) => {
    files.writeFileSync(`${path}.new`, randomBytes(TABLE_BYTES));
    files.renameSync(`${path}.new`, path);
  },
};

describe.each([".sst", ".journal"])("an extra file that ends with %s", (suffix) => {
  afterEach(() => cluster.world.close());

  test.each(Object.entries(CHANGES))("is shipped if it was %s in a crash", async (_, change) => {
    cluster = new Cluster(await World.open());
    await cluster.found((it) => addFiles(it, 1, TABLE_BYTES, suffix));
    await cluster.takeOver();
    await cluster.primary.die();
    const name = `000000${suffix}`;
    change(cluster.path(name));
    const changed = files.readFileSync(cluster.path(name));
    await sleep(SETTLED_MS);
    await cluster.restartSidecar();
    expect(changed.equals((await cluster.world.files()).get(`@extra/${name}`)!)).toBe(true);
  });
});

describe("a power failure can change a file and keep its time", () => {
  afterEach(() => cluster.world.close());

  test.each(["primary", "standby"] as const)("so a %s reads large files then", async (role) => {
    cluster = new Cluster(await World.open());
    const bytes = await cluster.found((it) => addFiles(it, 1, MIB));
    await cluster.primary.shipper!.finish(deadline());
    cluster[role].bootId = "boot-2";
    await cluster[role].restart();
    const before = cluster.fs.readBytes;
    await cluster[role].reconcile();
    expect(cluster.fs.readBytes - before).toBeGreaterThanOrEqual(bytes);
  });

  test("so the primary syncs a copy of a table", async () => {
    cluster = new Cluster(await World.open());
    await cluster.found((it) => addFiles(it, 1, TABLE_BYTES, ".sst"));
    const { ino } = files.statSync(cluster.path("000000.sst"), { bigint: true });
    expect(cluster.fs.syncedInodes.has(ino)).toBe(true);
  });
});

describe("a mapped page takes writes without a new time until it is synced", () => {
  afterEach(() => cluster.world.close());

  test("so the primary syncs a new file that it will know by its time", async () => {
    cluster = new Cluster(await World.open());
    await cluster.found((it) => addFiles(it, 1, MIB));
    const { ino } = files.statSync(cluster.path("000000"), { bigint: true });
    expect(cluster.fs.syncedInodes.has(ino)).toBe(true);
  });
});
