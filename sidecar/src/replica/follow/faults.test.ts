import { link, mkdir, readFile, readdir, stat } from "node:fs/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import type { FileHandle, FileSystem } from "../../base/file-system.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import type { Bucket, GetOptions } from "../../bucket/bucket.ts";
import { LOG_PREFIX, logKey, TABLE_PREFIX } from "../../log/format/entry.ts";
import type { ModelDatabase } from "../ship/testing/model-database.ts";
import { deadline, differences, rowCount, World, type Member } from "../testing/replica-world.ts";

let world: World;
let primary: Member;
let database: ModelDatabase;
beforeEach(async () => {
  world = await World.open();
  primary = world.member("a");
  await primary.lead();
  database = await primary.create();
  await database.put(10);
  await primary.checkpoint();
});
afterEach(() => world.close());

const failure = (promise: Promise<unknown>): Promise<unknown> =>
  promise.then(
    () => "none",
    (error: unknown) => error,
  );
const keys = (prefix: string): string[] =>
  world.bucket.entries().flatMap(([key]) => (key.startsWith(prefix) ? [key] : []));
const bytesOf = (key: string): Buffer =>
  Buffer.from(world.bucket.entries().find(([each]) => each === key)![1]);

function bound(target: object, name: string | symbol): unknown {
  const value: unknown = Reflect.get(target, name);
  return typeof value === "function"
    ? (value as (...given: unknown[]) => unknown).bind(target)
    : value;
}

/** The bucket with changed results of `get`. */
function changing(
  change: (key: string, bytes: Buffer, nth: number) => Uint8Array | undefined,
): Bucket {
  const seen = new Map<string, number>();
  return new Proxy(world.bucket, {
    get: (target, name) => {
      if (name !== "get") return bound(target, name);
      return async (key: string, call: GetOptions) => {
        const bytes = await world.bucket.get(key, call);
        const nth = (seen.get(key) ?? 0) + 1;
        seen.set(key, nth);
        return bytes === undefined ? undefined : change(key, Buffer.from(bytes), nth);
      };
    },
  });
}

const flipped = (bytes: Buffer): Buffer => {
  bytes[bytes.length >> 1]! ^= 1;
  return bytes;
};

/** Writes an entry and a table that the standby has not read. */
async function more(): Promise<{ readonly entry: string; readonly table: string }> {
  const tables = new Set(keys(TABLE_PREFIX));
  await database.put(10);
  await primary.barrier();
  const entry = logKey(primary.writer!.position.slot);
  await database.flush();
  await database.rollManifest();
  await primary.checkpoint();
  return { entry, table: keys(TABLE_PREFIX).find((key) => !tables.has(key))! };
}

describe("an object that was corrupted in transit", () => {
  test.each(["entry", "table"] as const)("is downloaded again, then applied (%s)", async (kind) => {
    const standby = world.member("b");
    await standby.follow();
    const objects = await more();
    standby.bucket = changing((key, bytes, nth) =>
      key === objects[kind] && nth === 1 ? flipped(bytes) : bytes,
    );
    await standby.restart();
    await standby.follow();
    expect(differences(await standby.disk(), await world.files())).toEqual([]);
  });
});

describe("a corrupt object", () => {
  const kinds = [
    ["entry", "EntryCorrupt", "flipped", flipped],
    ["entry", "EntryCorrupt", "truncated", (bytes: Buffer) => bytes.subarray(0, bytes.length - 5)],
    ["entry", "EntryCorrupt", "empty", () => Buffer.alloc(0)],
    ["table", "TableCorrupt", "flipped", flipped],
    ["table", "TableCorrupt", "truncated", (bytes: Buffer) => bytes.subarray(0, bytes.length - 5)],
    ["table", "TableCorrupt", "empty", () => Buffer.alloc(0)],
  ] as const;

  test.each(kinds)(
    "stops a follower with its key until it is restored (%s: %s, %s)",
    async (kind, code, _how, damage) => {
      const standby = world.member("b");
      await standby.follow();
      const objects = await more();
      const key = objects[kind];
      const right = bytesOf(key);
      world.bucket.poke(key, damage(Buffer.from(right)));
      const before = standby.follower!.fileSet.position;
      const error = await failure(standby.catchUp());
      expect(error).toMatchObject({ code, kind: "corrupt", details: { key } });
      await standby.follower!.save();
      const { slot } = standby.follower!.fileSet.position;
      expect(slot).toBeGreaterThanOrEqual(before.slot);
      // The disk has a complete earlier file set.
      await standby.restart();
      await standby.reconcile();
      expect(
        differences(await standby.disk(), await world.files(slot).catch(() => standby.disk())),
      ).toEqual([]);
      world.bucket.poke(key, right);
      await standby.follow();
      expect(differences(await standby.disk(), await world.files())).toEqual([]);
    },
  );

  test.each(kinds)(
    "stops a restore with its key until the object is restored (%s: %s, %s)",
    async (kind, code, _how, damage) => {
      const objects = await more();
      const key = objects[kind];
      const right = bytesOf(key);
      world.bucket.poke(key, damage(Buffer.from(right)));
      const member = world.member("r");
      // A newer snapshot may make the entry unnecessary.
      const error = await failure(member.reconcile());
      if (error !== "none") {
        expect(error).toMatchObject({ code, kind: "corrupt", details: { key } });
      } else {
        expect(kind).toBe("entry");
      }
      world.bucket.poke(key, right);
      await member.restart();
      await member.follow();
      expect(differences(await member.disk(), await world.files())).toEqual([]);
    },
  );

  test("is reported if a table is missing", async () => {
    const standby = world.member("b");
    await standby.follow();
    const { table } = await more();
    await world.bucket.delete(table, {});
    expect(await failure(standby.catchUp())).toMatchObject({
      code: "TableMissing",
      details: { key: table },
    });
  });

  test("is reported if a slot in the middle is missing", async () => {
    const standby = world.member("b");
    await standby.follow();
    await database.put(1);
    await primary.barrier();
    const gone = primary.writer!.position.slot;
    await database.put(1);
    await primary.barrier();
    await world.bucket.delete(logKey(gone), {});
    await standby.restart();
    expect(await failure(standby.follow())).toMatchObject({
      code: "LogGap",
      kind: "corrupt",
      details: { slot: gone },
    });
  });

  test("is no error if it was deleted during a restore: the restore starts again from a newer snapshot", async () => {
    await more();
    let cleaned = 0;
    const slow = world.member("r", {
      bucket: new Proxy(world.bucket, {
        get: (target, name) => {
          if (name !== "get") return bound(target, name);
          return async (key: string, call: GetOptions) => {
            if (key.startsWith(TABLE_PREFIX) && cleaned < 4) {
              cleaned++;
              await more();
              await database.compact();
              await primary.checkpoint();
              await world.bucket.delete(key, {});
            }
            return await world.bucket.get(key, call);
          };
        },
      }),
    });
    expect(await slow.reconcile()).toMatchObject({ how: "Restored" });
    expect(cleaned).toBe(4);
    expect(rowCount(await slow.disk())).toBe(database.last);
  });

  test("is refused if it belongs to another cluster", async () => {
    const other = await World.open();
    try {
      Object.assign(other.cluster, { uid: "decaf" });
      const stranger = other.member("x");
      await stranger.lead();
      for (const [key, bytes] of other.bucket.entries()) {
        if (key.startsWith(LOG_PREFIX)) world.bucket.poke(key, bytes);
      }
    } finally {
      await other.close();
    }
    const standby = world.member("b");
    for (const key of keys("snapshots/")) await world.bucket.delete(key, {});
    expect(await failure(standby.reconcile())).toMatchObject({ code: "EntryCorrupt" });
  });
});

/** A file system whose disk is full for paths that match `full`. */
function filling(full: (path: string) => boolean): FileSystem {
  const real = new NodeFileSystem();
  const refuse = (path: string): void => {
    if (full(path)) {
      throw new MetaMasterError("DiskFull", `${path}: no space is left`, {
        details: { path },
      });
    }
  };
  const guarded = (file: FileHandle, path: string): FileHandle =>
    new Proxy(file, {
      get: (target, name) => {
        if (name !== "write") {
          return bound(target, name);
        }
        return async (bytes: Uint8Array, position: number) => {
          if (!full(path)) return await target.write(bytes, position);
          // Half of the bytes still fit.
          await target.write(bytes.subarray(0, bytes.length >> 1), position);
          refuse(path);
        };
      },
    });
  return new Proxy(real, {
    get: (target, name) => {
      if (name === "open") {
        return async (
          path: string,
          mode: "read" | "readWrite" | "createExclusive",
          permissions?: number,
        ) => guarded(await target.open(path, mode, permissions), path);
      }
      if (name === "writeFileAtomic") {
        return async (path: string, bytes: Uint8Array, permissions?: number) => {
          refuse(path);
          await target.writeFileAtomic(path, bytes, permissions);
        };
      }
      const value: unknown = Reflect.get(target, name);
      return typeof value === "function"
        ? (value as (...given: unknown[]) => unknown).bind(target)
        : value;
    },
  });
}

describe("a full disk", () => {
  test.each([
    ["everywhere", /./],
    ["for tables", /incoming/],
    ["for small files", /staging/],
    ["for WALs", /\.log$/],
    ["for MANIFESTs", /MANIFEST/],
    ["for the state", /state\.json$/],
  ])(
    "stops a follower (%s), which continues when there is space again",
    async (_where, pattern) => {
      let full = false;
      const standby = world.member("b", {
        fs: filling((path) => full && pattern.test(path) && path.includes("/b/")),
      });
      await standby.follow();
      await more();
      await database.put(5);
      await primary.barrier();
      full = true;
      const returned: number[] = [];
      const poll = async (): Promise<string> => {
        try {
          for (;;) {
            const entries = await standby.follower!.poll(deadline());
            returned.push(...entries.map(({ header }) => header.slot));
            if (entries.length === 0) break;
          }
          await standby.follower!.save();
          return "none";
        } catch (error) {
          return error instanceof MetaMasterError ? error.code : String(error);
        }
      };
      expect(await poll()).toBe("DiskFull");
      expect(await poll()).toBe("DiskFull");
      full = false;
      expect(await poll()).toBe("none");
      expect(returned).toEqual([...returned].toSorted((left, right) => left - right));
      expect(new Set(returned).size).toBe(returned.length);
      expect(differences(await standby.disk(), await world.files())).toEqual([]);
      await standby.restart();
      expect(await standby.reconcile()).toMatchObject({ how: "Followed" });
      expect(differences(await standby.disk(), await world.files())).toEqual([]);
    },
  );

  test("stops a restore, which continues when there is space again", async () => {
    await more();
    let full = true;
    const member = world.member("r", {
      fs: filling((path) => full && /\.log$|MANIFEST|staging/.test(path)),
    });
    expect(await failure(member.reconcile())).toMatchObject({
      code: "DiskFull",
      kind: "transient",
    });
    full = false;
    await member.restart();
    expect(await member.reconcile()).toMatchObject({ how: "Restored" });
    expect(differences(await member.disk(), await world.files())).toEqual([]);
  });

  test("is reported before the download if the files don't fit", async () => {
    await more();
    const real = new NodeFileSystem();
    const fs = new Proxy(real, {
      get: (target, name) => {
        if (name === "space") return async () => ({ freeBytes: 10, sizeBytes: 10 });
        return bound(target, name);
      },
    });
    const member = world.member("r", { fs });
    const error = await failure(member.reconcile());
    expect(error).toMatchObject({ code: "DiskFull", details: { free: 10 } });
  });
});

test("after a failed fsync the follower goes back to the last saved state", async () => {
  let broken = false;
  const real = new NodeFileSystem();
  const fs = new Proxy(real, {
    get: (target, name) => {
      if (name === "open") {
        return async (
          path: string,
          mode: "read" | "readWrite" | "createExclusive",
          permissions?: number,
        ) => {
          const file = await target.open(path, mode, permissions);
          const sync = file.sync.bind(file);
          file.sync = async () => {
            if (broken && path.endsWith(".log")) {
              throw new MetaMasterError("FileSystemFailure", "EIO");
            }
            await sync();
          };
          return file;
        };
      }
      const value: unknown = Reflect.get(target, name);
      return typeof value === "function"
        ? (value as (...given: unknown[]) => unknown).bind(target)
        : value;
    },
  });
  const standby = world.member("b", { fs });
  await standby.follow();
  await database.put(5);
  await primary.barrier();
  await standby.catchUp();
  broken = true;
  expect(await failure(standby.follower!.save())).toMatchObject({
    code: "SyncFailed",
    kind: "conflict",
  });
  broken = false;
  expect(await failure(standby.follower!.save())).toMatchObject({ code: "SyncFailed" });
  expect(await failure(standby.follower!.poll(deadline()))).toMatchObject({ code: "SyncFailed" });
  expect(await standby.reconcile()).toMatchObject({ how: "Followed" });
  await standby.follow();
  expect(differences(await standby.disk(), await world.files())).toEqual([]);
});

describe("hard links", () => {
  test("a WAL or MANIFEST with a second hard link is copied before it changes", async () => {
    const standby = world.member("b");
    await standby.follow();
    const other = `${world.root}/backup`;
    const otherManifest = `${world.root}/backup-manifest`;
    await link(database.walFile.replace("/a/", "/b/"), other);
    await link(database.manifestFile.replace("/a/", "/b/"), otherManifest);
    const before = [await readFile(other), await readFile(otherManifest)];
    await standby.restart();
    await more();
    await standby.follow();
    expect(differences(await standby.disk(), await world.files())).toEqual([]);
    expect([await readFile(other), await readFile(otherManifest)]).toEqual(before);
  });

  test("a table that an extra file links to is downloaded once and linked", async () => {
    const other = await World.open();
    try {
      const one = other.member("c");
      await one.lead();
      const model = await one.create();
      // Too large to be shipped as a small file.
      await model.put(60_000, 1);
      await model.flush();
      await one.checkpoint();
      const gets: string[] = [];
      const bucket = new Proxy(other.bucket, {
        get: (target, name) => {
          if (name !== "get") return bound(target, name);
          return async (key: string, call: GetOptions) => {
            if (key.startsWith(TABLE_PREFIX)) gets.push(key);
            return await target.get(key, call);
          };
        },
      });
      const standby = other.member("d", { bucket });
      const fresh = other.member("e", { bucket });
      await standby.follow();
      expect(gets).toHaveLength(1);
      await mkdir(`${one.directory}/ck/1`, { recursive: true });
      await link(model.tableFiles[0]!, `${one.directory}/ck/1/000001.sst`);
      await one.checkpoint();
      await standby.catchUp();
      expect(gets).toHaveLength(1);
      await fresh.follow();
      expect(gets).toHaveLength(2);
      for (const member of [standby, fresh]) {
        const table = model.tableFiles[0]!.replace(one.directory, member.directory);
        expect((await stat(`${member.directory}/ck/1/000001.sst`)).ino).toBe(
          (await stat(table)).ino,
        );
      }
    } finally {
      await other.close();
    }
  });
});

test("a follower at the end of the log leaves only the state in its directory", async () => {
  const standby = world.member("b");
  await standby.follow();
  await more();
  await standby.catchUp();
  await standby.follower!.save();
  await standby.catchUp();
  const folder = `${standby.directory}/.metamaster`;
  const left = await readdir(folder);
  for (const name of left) {
    if (name !== "state.json") expect(await readdir(`${folder}/${name}`)).toEqual([]);
  }
  expect((await stat(`${folder}/state.json`)).size).toBeGreaterThan(0);
  expect(rowCount(await standby.disk())).toBe(20n);
});
