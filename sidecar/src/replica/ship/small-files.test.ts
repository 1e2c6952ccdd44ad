import { randomBytes } from "node:crypto";
import { renameSync, statSync, utimesSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import type { FileHandle } from "../../base/file-system.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { encodeFileSet } from "../../log/format/file-set-json.ts";
import { World } from "../testing/replica-world.ts";
import { shipDefaults } from "./ship-config.ts";
import { barriersOnly } from "./testing/barriers-only.ts";
import { GatedBucket } from "./testing/gated-bucket.ts";
import { Bench } from "./testing/harness.ts";
import { HookedFileSystem } from "./testing/hooked-file-system.ts";

const KIB = 1024;

/** 256 KiB in base64, and a reference for each file. */
const fileSetBytesMax = (files: number): number => 350 * KIB + 500 * files;

/** Each file appears whole, and replaces an earlier one. Returns the contents. */
function unpack(directory: string, count: number, bytes: number, mode = 0o644): Buffer[] {
  return Array.from({ length: count }, (_, index) => {
    const content = randomBytes(bytes);
    writeFileSync(`${directory}/new`, content, { mode });
    renameSync(`${directory}/new`, `${directory}/page.${index}`);
    return content;
  });
}

describe("small extra files on the primary", () => {
  let bench: Bench;
  let bucket: GatedBucket;
  let fs: HookedFileSystem;
  const config = { chunkBytes: 0, ...barriersOnly };
  const fileSetBytes = async (): Promise<number> => (await encodeFileSet(bench.fileSet())).length;
  const areShipped = async (contents: readonly Buffer[]): Promise<boolean> => {
    const files = await bench.replay();
    return contents.every((it, at) => it.equals(files.get(`@extra/page.${at}`) ?? Buffer.of()));
  };
  const start = async (chunkBytes = shipDefaults.chunkBytes): Promise<void> => {
    config.chunkBytes = chunkBytes;
    bucket = new GatedBucket();
    fs = new HookedFileSystem(new NodeFileSystem());
    bench = await Bench.open({ config, bucket, fs });
    await bench.create();
    bench.start();
    await bench.barrier();
  };
  const rounds = async (): Promise<void> => {
    for (let round = 0; round < 6; round++) await bench.barrier();
  };
  afterEach(() => bench.close());

  test.each([
    [60, 200],
    [60, 25],
    [4, 1024 + 200],
  ])("%i files of %i KiB leave the file set small", async (count, kib) => {
    await start();
    const contents = unpack(bench.directory, count, kib * KIB);
    await rounds();
    expect(await fileSetBytes()).toBeLessThan(fileSetBytesMax(count));
    expect(await areShipped(contents)).toBe(true);
  });

  test("leave the file set small if they come one by one", async () => {
    await start();
    for (let index = 0; index < 8; index++) {
      writeFileSync(`${bench.directory}/${index}`, randomBytes(100 * KIB));
      await bench.barrier();
    }
    await rounds();
    expect(await fileSetBytes()).toBeLessThan(fileSetBytesMax(8));
  });

  test("need no object if they are tiny, or if they replace a file", async () => {
    await start();
    unpack(bench.directory, 3, 128 * KIB);
    await rounds();
    bucket.shut();
    writeFileSync(`${bench.directory}/tiny`, randomBytes(KIB));
    const contents = unpack(bench.directory, 3, 128 * KIB);
    await bench.barrier();
    expect(await areShipped(contents)).toBe(true);
  });

  test("are uploaded at once and in parallel above 8 MiB", async () => {
    await start();
    bucket.shut();
    bucket.waiting = 0;
    unpack(bench.directory, 60, 200 * KIB);
    const barrier = bench.barrier();
    await bench.until(() => bucket.waiting >= 16);
    expect(bucket.waiting).toBe(16);
    expect(bench.fileSet().files.has("@extra/page.0")).toBe(false);
    bucket.open();
    await barrier;
  });

  test("don't make their own barrier wait for objects, and bring no damage into them", async () => {
    await start();
    const contents = unpack(bench.directory, 40, 25 * KIB);
    // The last in the order of names.
    const damaged = `${bench.directory}/page.9`;
    utimesSync(damaged, 1000, 1000);
    bucket.shut();
    await bench.barrier();
    writeFileSync(damaged, randomBytes(25 * KIB));
    utimesSync(damaged, 1000, 1000);
    bucket.open();
    await rounds();
    expect(await areShipped(contents)).toBe(true);
  });

  test.each([
    ["leaves the file set", 2, 1],
    ["has no room in the file set", 45, 9],
  ])("stay whole if the master rewrites one that %s", async (_, count, index) => {
    await start();
    const longer = randomBytes(201 * KIB);
    fs.before = (call, path) => {
      if (call !== "open" || !path.endsWith(`/page.${index}`)) return;
      fs.before = () => undefined;
      writeFileSync(path, longer);
    };
    const contents = unpack(bench.directory, count, 200 * KIB);
    await rounds();
    await bench.replay((files) => {
      const found = files.get(`@extra/page.${index}`) ?? longer;
      expect(longer.equals(found) || contents[index]!.equals(found)).toBe(true);
    });
    expect(await areShipped(contents.with(index, longer))).toBe(true);
  });

  test("leave a file set of version 0.1.0, some in each round", async () => {
    // With such chunks, the file set has room for all.
    await start(2 ** 30);
    const contents = unpack(bench.directory, 60, 25 * KIB);
    await bench.barrier();
    expect(await fileSetBytes()).toBeGreaterThan(60 * 25 * KIB);
    await bench.die();
    config.chunkBytes = shipDefaults.chunkBytes;
    bench.restart();
    bench.start();
    await rounds();
    const moved = bench.writer.entries.map(
      ({ operations }) => operations.filter(({ type }) => type === "patch").length,
    );
    expect(moved.filter((count) => count > 0)).toEqual([16, 16, 16, 2]);
    expect(await fileSetBytes()).toBeLessThan(fileSetBytesMax(60));
    expect(await areShipped(contents)).toBe(true);
  });
});

/** Respects read-only files, even if root runs the test. */
class UnprivilegedFileSystem extends NodeFileSystem {
  override async open(...call: Parameters<NodeFileSystem["open"]>): Promise<FileHandle> {
    const [path, mode] = call;
    if (mode === "readWrite" && (await this.stat(path))?.permissions === 0o444) {
      throw new MetaMasterError("FileDenied", `${path} is read-only.`);
    }
    return await super.open(...call);
  }
}

/** Records the size of each buffer into which a page is read. */
class BufferRecorder extends NodeFileSystem {
  readonly sizes: number[] = [];

  override async open(...call: Parameters<NodeFileSystem["open"]>): Promise<FileHandle> {
    const file = await super.open(...call);
    const read = file.read.bind(file);
    file.read = (target, position) => {
      if (call[0].includes("/page.")) this.sizes.push(target.buffer.byteLength);
      return read(target, position);
    };
    return file;
  }
}

describe("small extra files on a standby", () => {
  let world: World;
  beforeEach(async () => {
    world = await World.open();
  });
  afterEach(() => world.close());

  test("need no buffer of a whole chunk, here or on the primary", async () => {
    const disks = [new BufferRecorder(), new BufferRecorder()] as const;
    const primary = world.member("a", { fs: disks[0] });
    await primary.lead();
    await primary.create();
    unpack(primary.directory, 20, 25 * KIB);
    for (let round = 0; round < 3; round++) await primary.barrier();
    await world.member("b", { fs: disks[1] }).follow();
    expect(disks.map(({ sizes }) => Math.max(...sizes))).toEqual([32 * KIB, 32 * KIB]);
  });

  test.each(["follows", "restores"])(
    "arrive in parallel, stay read-only and leave the state small if it %s",
    async (how) => {
      const { member: primary } = await world.primary();
      const standby = world.member("b", { fs: new UnprivilegedFileSystem() });
      if (how === "follows") await standby.follow();
      // More than a standby keeps open.
      unpack(primary.directory, 90, 25 * KIB, 0o444);
      for (let round = 0; round < 7; round++) await primary.barrier();
      await primary.checkpoint();
      const gets = { running: 0, most: 0 };
      const get = world.bucket.get.bind(world.bucket);
      world.bucket.get = async (...call) => {
        gets.most = Math.max(gets.most, ++gets.running);
        if (gets.most < 4) await sleep(50);
        return await get(...call).finally(() => gets.running--);
      };
      if (how === "restores") await standby.follow();
      await standby.catchUp();
      await standby.follower?.save();
      expect(gets.most).toBeGreaterThanOrEqual(4);
      expect(await world.differencesFromLog(standby)).toEqual([]);
      expect(statSync(`${standby.directory}/page.50`).mode & 0o222).toBe(0);
      const { size } = statSync(`${standby.directory}/.metamaster/state.json`);
      expect(size).toBeLessThan(fileSetBytesMax(90));
    },
  );
});
