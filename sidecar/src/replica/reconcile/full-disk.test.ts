import { randomBytes } from "node:crypto";
import {
  linkSync,
  mkdirSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { basename } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, beforeEach, describe, expect, jest, test } from "@jest/globals";
import { hasCode, MetaMasterError } from "../../base/errors.ts";
import type { DiskSpace, FileHandle, FileSystem } from "../../base/file-system.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { codeOf } from "../../base/testing/error-code.ts";
import { TABLE_PREFIX } from "../../log/format/entry.ts";
import { readCoveredManifests } from "../disk/database/covered-manifests.ts";
import { markRestoring } from "../restore/restore.ts";
import type { ModelDatabase } from "../ship/testing/model-database.ts";
import {
  deadline,
  diskFiles,
  eventually,
  rowCount,
  World,
  type Member,
} from "../testing/replica-world.ts";
import { FileSetLayout } from "../disk/files/file-set-layout.ts";
import { FullDisk } from "./full-disk.ts";

// The rule: a member reaches the end of the log if that fits on its disk. Otherwise it keeps its
// files and downloads nothing.

/** The table of these rows has about 70 kB, which doesn't fit into `SPARE_BYTES`. */
const ROWS = 10_000;
const SPARE_BYTES = 30_000;

class SmallDisk extends NodeFileSystem {
  directory = "";
  capacity = Infinity;
  /** The free space doesn't show the limit. */
  isQuota = false;

  get used(): number {
    const stats = readdirSync(this.directory, { recursive: true, encoding: "utf8" }).map((name) =>
      statSync(`${this.directory}/${name}`, { throwIfNoEntry: false }),
    );
    const sizes = new Map(stats.map((it) => [it?.ino, it?.isFile() === true ? it.size : 0]));
    return [...sizes.values()].reduce((sum, size) => sum + size, 0);
  }

  leave(bytes: number): void {
    this.capacity = this.used + bytes;
  }

  override async space(path: string): Promise<DiskSpace> {
    if (this.isQuota || this.capacity === Infinity) return await super.space(path);
    return { freeBytes: this.capacity - this.used, sizeBytes: this.capacity };
  }

  override async open(...given: Parameters<FileSystem["open"]>): Promise<FileHandle> {
    const file = await super.open(...given);
    const write = file.write.bind(file);
    file.write = async (bytes, position) => {
      this.#take(position + bytes.length - (await file.stat()).size);
      await write(bytes, position);
    };
    return file;
  }

  override async writeFileAtomic(path: string, bytes: Uint8Array, mode?: number): Promise<void> {
    this.#take(bytes.length);
    await super.writeFileAtomic(path, bytes, mode);
  }

  #take(bytes: number): void {
    if (this.capacity < Infinity && this.used + bytes > this.capacity) {
      throw new MetaMasterError("DiskFull", "No space is left.");
    }
  }
}

type Small = Member & { readonly fs: SmallDisk };

let world: World;
let primary: Small;
let standby: Small;
let database: ModelDatabase;

function small(name: string): Small {
  const fs = new SmallDisk();
  const member = world.member(name, { fs, backlogBytesMax: 1000 });
  fs.directory = member.directory;
  return Object.assign(member, { fs });
}

beforeEach(async () => {
  world = await World.open();
  primary = small("a");
  standby = small("b");
  await primary.lead();
  database = await primary.create();
  await database.ingest(ROWS);
  await primary.checkpoint();
  await standby.follow();
});
afterEach(() => world.close());

/** Retries like a member. False: the disk is still full. */
async function recovers(member: Member, restarts = false): Promise<boolean> {
  for (let attempt = 0; attempt < 4; attempt++) {
    try {
      if (member.follower === undefined) await member.follow();
      await member.catchUp();
      await member.follower?.save();
      expect(await world.differencesFromLog(member)).toEqual([]);
      return true;
    } catch (error) {
      if (!hasCode(error, "DiskFull")) throw error;
      if (error.details["needsRestore"] === true) member.follower = undefined;
      if (restarts && attempt === 0) await member.restart();
    }
  }
  return false;
}

async function compact(): Promise<void> {
  await database.compact();
  await primary.checkpoint();
}

const tablesOf = ({ directory }: Member): string[] =>
  readdirSync(`${directory}/db`).filter((name) => name.endsWith(".sst"));

const histories: Record<string, () => Promise<void>> = {
  "a compaction": compact,
  "a compaction without a snapshot": () => {
    primary.snapshots = false;
    return compact();
  },
  "two compactions": () => compact().then(compact),
  "more WAL than fits, which is flushed by now": async () => {
    await database.put(2, SPARE_BYTES);
    await primary.barrier();
    await database.flush();
    await compact();
  },
};

describe.each(Object.entries(histories))("after %s", (_, history) => {
  test.each([false, true])(
    "a standby recovers without a primary (restart: %s)",
    async (restarts) => {
      standby.fs.leave(SPARE_BYTES);
      await history();
      await primary.die();
      expect(await recovers(standby, restarts)).toBe(true);
      expect(standby.logged.has("warn", "Moved")).toBe(false);
    },
  );
});

test.each([false, true])(
  "downloads that have taken the last byte go (quota: %s)",
  async (isQuota) => {
    const { incoming } = standby.replica.folders;
    mkdirSync(incoming, { recursive: true });
    writeFileSync(`${incoming}/${"0".repeat(64)}.part`, Buffer.alloc(SPARE_BYTES));
    standby.fs.isQuota = isQuota;
    standby.fs.leave(0);
    await compact();
    await standby.restart();
    expect(await recovers(standby)).toBe(true);
  },
);

const shrinkings: Record<string, (path: string) => void> = {
  removed: (path) => rmSync(path),
  emptied: (path) => truncateSync(path),
  shortened: (path) => truncateSync(path, 400_000),
  "replaced by a small file": (path) => {
    writeFileSync(`${path}.new`, "small");
    renameSync(`${path}.new`, path);
  },
  "replaced by a directory": (path) => {
    rmSync(path);
    mkdirSync(path);
  },
};

describe.each(["journal", "000001.sst"])("the extra file %s makes way", (name) => {
  test.each(Object.entries(shrinkings))("if it was %s", async (_, shrink) => {
    writeFileSync(`${primary.directory}/${name}`, randomBytes(600_000));
    await primary.barrier();
    expect(await recovers(standby)).toBe(true);
    standby.fs.leave(SPARE_BYTES);
    await database.ingest(ROWS);
    await primary.barrier();
    shrink(`${primary.directory}/${name}`);
    await primary.checkpoint();
    await primary.die();
    expect(await recovers(standby)).toBe(true);
  });
});

test("the old tables go if only the state doesn't fit", async () => {
  await compact();
  await standby.catchUp();
  standby.fs.leave(0);
  expect(await recovers(standby)).toBe(true);
});

test("tables that were downloaded in advance make way for the WAL", async () => {
  const { follower, fs } = standby;
  const before = fs.used;
  await database.compact();
  while (fs.used < before + SPARE_BYTES) await standby.catchUp().then(() => sleep(10));
  await eventually(() => follower?.downloads.lagBytes === 0);
  fs.leave(0);
  await database.put(1, SPARE_BYTES);
  await primary.barrier();
  expect(await recovers(standby)).toBe(true);
  expect(standby.follower).toBe(follower);
  expect(follower?.downloads.lagBytes).toBeGreaterThan(SPARE_BYTES);
});

test.each(["standby", "new member"])(
  "a %s that is too small waits without downloads",
  async (who) => {
    const member = who === "standby" ? standby : small("c");
    mkdirSync(`${member.directory}/db`, { recursive: true });
    const tables = tablesOf(member);
    member.fs.leave(SPARE_BYTES);
    await database.ingest(ROWS);
    await compact();
    await database.put(1, 10_000);
    await primary.barrier();
    await primary.die();
    expect(await recovers(member)).toBe(false);
    const get = jest.spyOn(world.bucket, "get");
    expect(await recovers(member)).toBe(false);
    const keys = new Set(get.mock.calls.map(([key]) => key));
    // At most the entry of the saved state, which shows that the history is still the same.
    expect(world.bucket.entries().filter(([key]) => keys.has(key))).toHaveLength(tables.length);
    expect(tablesOf(member)).toEqual(tables);
    member.fs.capacity += 5 * SPARE_BYTES;
    expect(await recovers(member)).toBe(true);
  },
);

test("the old tables stay if the bucket lacks a new one", async () => {
  const tables = tablesOf(standby);
  standby.fs.leave(SPARE_BYTES);
  await compact();
  await primary.die();
  for (const [key] of world.bucket.entries()) {
    if (key.startsWith(TABLE_PREFIX)) await world.bucket.delete(key, {});
  }
  expect(await codeOf(recovers(standby))).toBe("TableMissing");
  expect(tablesOf(standby)).toEqual(tables);
});

describe("another table has the name and the size of a new one", () => {
  beforeEach(async () => {
    await compact();
    await primary.die();
    const table = database.tableFiles[0]!;
    writeFileSync(`${standby.directory}/db/${basename(table)}`, Buffer.alloc(statSync(table).size));
    await markRestoring(standby.deps, standby.follower!.fileSet);
    await standby.restart();
  });

  test("it makes way", async () => {
    rmSync(`${standby.directory}/db/${tablesOf(standby)[0]}`);
    standby.fs.leave(SPARE_BYTES);
    expect(await recovers(standby)).toBe(true);
  });

  test.each([0, SPARE_BYTES, Infinity])(
    "the old tables stay if the bucket lacks the new one (free: %d)",
    async (free) => {
      const tables = tablesOf(standby);
      standby.fs.leave(free);
      for (const [key] of world.bucket.entries()) {
        if (key.includes(".sst")) await world.bucket.delete(key, {});
      }
      expect(await codeOf(recovers(standby))).toBe("TableMissing");
      expect(tablesOf(standby)).toEqual(tables);
    },
  );
});

test("a table that only gets another name needs no room", async () => {
  const found = await standby.deps.store.read();
  if (found.found !== "state") throw new Error("The standby has no state.");
  const { state } = found;
  const from = `db/${tablesOf(standby)[0]}`;
  const to = "db/000999.sst";
  const renamed = <T>(map: ReadonlyMap<string, T>): Map<string, T> =>
    new Map([...map].map(([path, value]) => [path === from ? to : path, value]));
  renameSync(`${standby.directory}/${from}`, `${standby.directory}/${to}`);
  const fileSet = { ...state.fileSet, files: renamed(state.fileSet.files) };
  const identities = renamed(state.identities);
  await standby.deps.store.write({ ...state, role: "restoring", fileSet, identities });
  await database.ingest();
  await primary.checkpoint();
  standby.fs.leave(SPARE_BYTES);
  await standby.restart();
  expect(await recovers(standby)).toBe(true);
});

test("a staged copy that has taken the last byte goes", async () => {
  await database.ingest(ROWS);
  await primary.checkpoint();
  await markRestoring(standby.deps, standby.follower!.fileSet);
  writeFileSync(`${standby.replica.folders.staging}/staged-0`, Buffer.alloc(5 * SPARE_BYTES));
  standby.fs.leave(0);
  await standby.restart();
  expect(await recovers(standby)).toBe(true);
});

test("a crash after making room is repaired, although the state is a follower's", async () => {
  await compact();
  await new FullDisk(standby.deps).makeRoom(deadline());
  expect(tablesOf(standby)).toEqual([]);
  expect(await standby.deps.store.read()).toMatchObject({ state: { role: "follower" } });
  await standby.restart();
  expect(await recovers(standby)).toBe(true);
  expect(standby.logged.has("warn", "repairing the files")).toBe(true);
});

async function rejoins(): Promise<boolean> {
  primary.fs.leave(SPARE_BYTES);
  await primary.restart();
  return await recovers(primary);
}

async function quarantinedRows(): Promise<bigint> {
  const { quarantine } = primary.replica.folders;
  const dataDirectory = `${quarantine}/${readdirSync(quarantine)[0]}/files`;
  const kept = await diskFiles(primary.fs, new FileSetLayout({ ...primary.layout, dataDirectory }));
  return rowCount(new Map([...(await world.files()), ...kept]));
}

describe("a former primary that has compacted", () => {
  beforeEach(async () => {
    const found = await primary.deps.store.read();
    const at = { claim: found.found === "state" ? found.state.claim : undefined, slot: Infinity };
    await database.compact();
    const { size } = statSync(database.manifestFile);
    await primary.barrier();
    while ((await readCoveredManifests(primary.replica, at, deadline())).get("db")?.end !== size) {
      await sleep(10);
    }
    await primary.die();
    await standby.lead();
  });

  test("follows again, and its quarantine has the rows that the log lacks", async () => {
    await database.put(3);
    expect([await rejoins(), await quarantinedRows()]).toEqual([true, database.last]);
  });

  test("keeps its tables if they may have such rows", async () => {
    await database.put(3);
    await database.flush();
    await database.compact();
    expect([await rejoins(), await quarantinedRows()]).toEqual([false, database.last]);
  });

  test("removes the links of a checkpoint that it has not completed", async () => {
    const folder = `${primary.replica.folders.links}/db`;
    const table = database.tableFiles[0]!;
    mkdirSync(folder, { recursive: true });
    linkSync(table, `${folder}/${basename(table)}`);
    expect(await rejoins()).toBe(true);
  });

  test("removes a table whose number the next master has used too", async () => {
    const other = `${primary.directory}/db/${tablesOf(standby)[0]}`;
    renameSync(database.tableFiles[0]!, other);
    writeFileSync(other, "longer", { flag: "a" });
    await markRestoring(primary.deps, standby.follower!.fileSet);
    expect(await rejoins()).toBe(true);
  });
});
