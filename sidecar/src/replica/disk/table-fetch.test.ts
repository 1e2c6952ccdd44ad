import { sha256Hex } from "../../base/sha256.ts";
import {
  appendFile,
  mkdir,
  mkdtemp,
  readFile,
  readdir,
  rm,
  stat,
  truncate,
  writeFile,
} from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { codeOf } from "../../base/testing/error-code.ts";
import { MetaMasterError } from "../../base/errors.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import type { Bucket, GetOptions } from "../../bucket/bucket.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import { LocalFolders } from "./files/local-folders.ts";
import { TableFetcher, type FetchConfig, type FetchRequest } from "./table-fetch.ts";
import { deadline, RecordingLogger } from "../testing/replica-world.ts";

const RANGE = 1000;
const config: FetchConfig = { rangeBytes: RANGE, parallelRanges: 4, parallelFiles: 3 };
let root: string;
let bucket: MemoryBucket;
beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), "metamaster-fetch-"));
  bucket = new MemoryBucket();
});
afterEach(() => rm(root, { recursive: true, force: true }));

function content(size: number, seed = 1): Buffer {
  const bytes = Buffer.alloc(size);
  for (let index = 0; index < size; index++) {
    bytes[index] = (index * 31 + seed * 7 + (index >> 8)) & 0xff;
  }
  return bytes;
}

function object(size: number, seed = 1): { wanted: FetchRequest; bytes: Buffer } {
  const bytes = content(size, seed);
  const key = `tables/1/db/${seed}`;
  bucket.poke(key, bytes);
  const sha256 = sha256Hex(bytes);
  return { bytes, wanted: { key, size, sha256 } };
}

/** The bucket with a hook for each get. */
function through(
  onGet: (key: string, call: GetOptions, bytes: Uint8Array | undefined) => Uint8Array | undefined,
): Bucket {
  return new Proxy(bucket, {
    get: (target, name) => {
      if (name !== "get") return Reflect.get(target, name) as unknown;
      return async (key: string, call: GetOptions) => onGet(key, call, await bucket.get(key, call));
    },
  });
}

const fetcher = (from: Bucket = bucket, logger = new RecordingLogger()): TableFetcher =>
  new TableFetcher(
    { fs: new NodeFileSystem(), bucket: from, folders: new LocalFolders(root), logger },
    config,
  );
describe("a download", () => {
  test.each([0, 1, RANGE - 1, RANGE, RANGE + 1, 10 * RANGE, 10 * RANGE + 17])(
    "has the right content (%i bytes)",
    async (size) => {
      const { wanted, bytes } = object(size);
      let counted = 0;
      const path = await fetcher().fetch(wanted, deadline(), (more) => (counted += more));
      expect(Buffer.compare(await readFile(path), bytes)).toBe(0);
      expect((await stat(path)).mode & 0o777).toBe(0o600);
      expect(counted).toBe(size);
    },
  );

  test("is not repeated if the file exists or is being downloaded", async () => {
    const { wanted } = object(5 * RANGE);
    let gets = 0;
    const counting = through((_key, _call, bytes) => {
      gets++;
      return bytes;
    });
    const tables = fetcher(counting);
    await Promise.all([tables.fetch(wanted, deadline()), tables.fetch(wanted, deadline())]);
    expect(gets).toBe(5);
    await fetcher(counting).fetch(wanted, deadline());
    expect(gets).toBe(5);
  });

  test("never exceeds the limit of ranges for all files together", async () => {
    const wanted = [1, 2, 3, 4, 5].map((seed) => object(7 * RANGE, seed).wanted);
    let open = 0;
    let most = 0;
    const slow = new Proxy(bucket, {
      get: (target, name) => {
        if (name !== "get") return Reflect.get(target, name) as unknown;
        return async (key: string, call: GetOptions) => {
          most = Math.max(most, ++open);
          await new Promise((resolve) => setTimeout(resolve, 1));
          open--;
          return await bucket.get(key, call);
        };
      },
    });
    await fetcher(slow).fetchAll(wanted, deadline());
    expect(most).toBeLessThanOrEqual(config.parallelRanges);
    expect(most).toBeGreaterThan(1);
    expect(await readdir(`${root}/.metamaster/incoming`)).toHaveLength(5);
  });

  test("survives a damaged part of an earlier run and one flipped bit", async () => {
    const { wanted, bytes } = object(3 * RANGE);
    await mkdir(`${root}/.metamaster/incoming`, { recursive: true });
    await writeFile(`${root}/.metamaster/incoming/${wanted.sha256}.part`, content(RANGE, 9));
    let flips = 0;
    const flipping = through((_key, call, got) => {
      // Once, in the first download from the beginning.
      if (got === undefined || call.range?.offset !== 0 || ++flips > 1) return got;
      return got.map((byte, index) => (index === 5 ? byte ^ 1 : byte));
    });
    const path = await fetcher(flipping).fetch(wanted, deadline(), () => undefined);
    expect(flips).toBe(2);
    expect(Buffer.compare(await readFile(path), bytes)).toBe(0);
  });

  test("continues where an interrupted one stopped", async () => {
    const { wanted, bytes } = object(10 * RANGE);
    let allowed = 4;
    const dying = through((_key, _call, got) => {
      if (allowed-- <= 0) throw new MetaMasterError("BucketUnavailable", "away");
      return got;
    });
    expect(await codeOf(fetcher(dying).fetch(wanted, deadline()))).toBe("BucketUnavailable");
    const part = `${root}/.metamaster/incoming/${wanted.sha256}.part`;
    const kept = (await stat(part)).size;
    expect(kept).toBeGreaterThan(0);
    const asked: number[] = [];
    const watching = through((_key, { range }, got) => {
      asked.push(range?.offset ?? -1);
      return got;
    });
    const path = await fetcher(watching).fetch(wanted, deadline());
    expect(Math.min(...asked)).toBe(kept);
    expect(Buffer.compare(await readFile(path), bytes)).toBe(0);
  });

  test.each([
    ["is damaged", (part: string) => writeFile(part, "rubbish")],
    ["is too long", (part: string) => appendFile(part, Buffer.alloc(20_000))],
    ["is full of zeros", (part: string) => truncate(part, 9 * RANGE)],
  ])("starts again if the existing part %s", async (_what, damage) => {
    const { wanted, bytes } = object(10 * RANGE);
    let allowed = 4;
    const dying = through((_key, _call, got) => {
      if (allowed-- <= 0) throw new MetaMasterError("BucketUnavailable", "away");
      return got;
    });
    await codeOf(fetcher(dying).fetch(wanted, deadline()));
    await damage(`${root}/.metamaster/incoming/${wanted.sha256}.part`);
    expect(Buffer.compare(await readFile(await fetcher().fetch(wanted, deadline())), bytes)).toBe(
      0,
    );
  });

  test.each([
    ["one bit differs", (bytes: Buffer) => (bytes[5000]! ^= 1)],
    ["the last byte differs", (bytes: Buffer) => (bytes[bytes.length - 1]! ^= 1)],
  ])("is repeated once if the object was corrupted in transit (%s)", async (_what, damage) => {
    const { wanted, bytes } = object(10 * RANGE);
    const broken = Buffer.from(bytes);
    damage(broken);
    bucket.poke(wanted.key, broken);
    const logger = new RecordingLogger();
    let gets = 0;
    const mending = through((_key, _call, got) => {
      if (++gets === 10) bucket.poke(wanted.key, bytes);
      return got;
    });
    const path = await fetcher(mending, logger).fetch(wanted, deadline());
    expect(Buffer.compare(await readFile(path), bytes)).toBe(0);
    expect(logger.has("warn", wanted.key)).toBe(true);
  });

  test.each([
    [
      "one bit differs",
      (bytes: Buffer): Buffer =>
        Buffer.from(bytes.map((byte, index) => (index === 5000 ? byte ^ 1 : byte))),
    ],
    ["it is truncated", (bytes: Buffer): Buffer => bytes.subarray(0, 9500)],
    ["it is empty", (): Buffer => Buffer.alloc(0)],
    ["it is too long", (bytes: Buffer): Buffer => Buffer.concat([bytes, Buffer.from("x")])],
  ])(
    "fails with the key and leaves no file if the object stays corrupt (%s)",
    async (_what, damage) => {
      const { wanted, bytes } = object(10 * RANGE);
      bucket.poke(wanted.key, damage(bytes));
      const error: unknown = await fetcher()
        .fetch(wanted, deadline())
        .catch((thrown: unknown) => thrown);
      expect(error).toMatchObject({
        code: "TableCorrupt",
        kind: "corrupt",
        details: { key: wanted.key },
      });
      expect(await readdir(`${root}/.metamaster/incoming`)).toEqual([]);
    },
  );

  test("fails with the key if the object is missing", async () => {
    const { wanted } = object(10 * RANGE);
    await bucket.delete(wanted.key, {});
    const error: unknown = await fetcher()
      .fetch(wanted, deadline())
      .catch((thrown: unknown) => thrown);
    expect(error).toMatchObject({
      code: "TableMissing",
      kind: "corrupt",
      details: { key: wanted.key },
    });
  });

  test("rejects with the signal's reason", async () => {
    const { wanted } = object(10 * RANGE);
    const stop = new AbortController();
    const reason = new Error("stop");
    let gets = 0;
    const stopping = through((_key, _call, got) => {
      if (++gets === 5) stop.abort(reason);
      return got;
    });
    await expect(fetcher(stopping).fetch(wanted, stop.signal)).rejects.toBe(reason);
    await expect(fetcher().fetch(wanted, stop.signal)).rejects.toBe(reason);
  });

  test("of several files fails if one of them does, and the others can be repeated", async () => {
    const objects = [1, 2, 3, 4].map((seed) => object(7 * RANGE, seed));
    await bucket.delete(objects[2]!.wanted.key, {});
    const tables = fetcher();
    expect(
      await codeOf(
        tables.fetchAll(
          objects.map(({ wanted }) => wanted),
          deadline(),
        ),
      ),
    ).toBe("TableMissing");
    bucket.poke(objects[2]!.wanted.key, objects[2]!.bytes);
    await tables.fetchAll(
      objects.map(({ wanted }) => wanted),
      deadline(),
    );
  });
});
