import {
  chmod,
  cp,
  link,
  mkdir,
  mkdtemp,
  readdir,
  rename,
  rm,
  stat,
  symlink,
  utimes,
  writeFile,
} from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "@jest/globals";
import { hasCode } from "../../base/errors.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import { bytesSource } from "../byte-source.ts";
import { FileBucket, type FileBucketConfig } from "./file-bucket.ts";
import { bucketContract } from "../testing/bucket-contract.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { withoutRoot } from "../../base/testing/without-root.ts";
import { transferDefaults } from "../transfer.ts";

const components = { clock: new SystemClock(), random: new SystemRandom() };
const settings = (root: string): FileBucketConfig => ({
  ...transferDefaults,
  root,
  prefix: "",
  temporaryMaxAgeMs: 3_600_000,
});
const failure = (promise: Promise<unknown>): Promise<unknown> =>
  promise.then(
    () => "none",
    (error: unknown) => error,
  );
const logKey = (number: number): string => `log/${String(number).padStart(4, "0")}`;
const text = (value: string): Uint8Array => new TextEncoder().encode(value);

bucketContract(
  "file",
  async () => {
    const root = await mkdtemp(join(tmpdir(), "mm-file-bucket-"));
    return {
      bucket: await FileBucket.open(settings(root), components),
      other: await FileBucket.open(settings(root), components),
      dispose: () => rm(root, { recursive: true }),
    };
  },
  { largeBytes: 9_000_001, manyObjects: 1_100 },
);

describe("file bucket", () => {
  let base: string;
  let root: string;
  let bucket: FileBucket;
  beforeAll(async () => {
    base = await mkdtemp(join(tmpdir(), "mm-file-bucket-"));
  });
  afterAll(() => rm(base, { recursive: true }));
  beforeEach(async () => {
    root = await mkdtemp(join(base, "bucket-"));
    bucket = await FileBucket.open(settings(root), components);
  });
  const temporaries = (): Promise<string[]> => readdir(join(root, "~tmp"));

  test("a folder that vanishes gets no advice to create a new one", async () => {
    await rm(root, { recursive: true });
    const gone = await failure(bucket.putIfAbsent("a", new Uint8Array(1), {}));
    expect(hasCode(gone, "BucketNotFound") && gone.hint).toMatch(/mounted\. If it was moved/);
  });

  test("a missing folder is BucketNotFound, with a hint", async () => {
    const missing = await failure(FileBucket.open(settings(join(base, "nothing")), components));
    expect(hasCode(missing, "BucketNotFound") && missing.hint).toContain("mkdir -p");
    await writeFile(join(base, "file"), "x");
    expect(
      hasCode(
        await failure(FileBucket.open(settings(join(base, "file")), components)),
        "BucketNotFound",
      ),
    ).toBe(true);
  });

  test("a put leaves no temporary file, whatever its outcome", async () => {
    await bucket.putIfAbsent("a", text("1"), {});
    await bucket.putIfAbsent("a", text("2"), {});
    await bucket.put("b", bytesSource(text("3")), {});
    await failure(
      bucket.put("c", { size: 10, read: () => Promise.reject(new Error("disk gone")) }, {}),
    );
    expect(await temporaries()).toEqual([]);
    expect((await stat(join(root, "a"))).nlink).toBe(1);
  });

  test("removes the temporary files of crashed processes when they are old, and never lists them", async () => {
    await mkdir(join(root, "~tmp"));
    const old = "a".repeat(32);
    const young = "b".repeat(32);
    for (const name of [old, young, "notes"]) await writeFile(join(root, "~tmp", name), "x");
    const hourAgo = new Date(Date.now() - 3_700_000);
    for (const name of [old, "notes"]) await utimes(join(root, "~tmp", name), hourAgo, hourAgo);
    await mkdir(join(root, "log"));
    await writeFile(join(root, "log", ".nfs0001"), "x");
    await writeFile(join(root, "log", "a~"), "x");
    await symlink("/etc/passwd", join(root, "log", "passwd"));
    await bucket.putIfAbsent("log/1", text("x"), {});
    expect((await bucket.list("", {})).objects.map(({ key }) => key)).toEqual(["log/1"]);
    expect((await temporaries()).toSorted()).toEqual([young, "notes"]);
  });

  test("a listing of many pages ends with the newest objects, and skips deleted ones", async () => {
    for (let number = 0; number < 10; number++) {
      await bucket.putIfAbsent(logKey(number), text("x"), {});
    }
    const seen: string[] = [];
    for (let startAfter: string | undefined; ;) {
      const { objects, more } = await bucket.list("log/", { startAfter, limit: 4 });
      seen.push(...objects.map((object) => object.key));
      startAfter = seen.at(-1);
      if (seen.length === 4) {
        for (let number = 4; number < 8; number++) await bucket.delete(logKey(number), {});
        await bucket.putIfAbsent(logKey(10), text("x"), {});
      }
      if (!more) break;
    }
    expect(seen).toEqual([0, 1, 2, 3, 8, 9, 10].map(logKey));
  });

  test("rejects a key that is a folder of another key, or the reverse", async () => {
    await bucket.putIfAbsent("a/b", text("x"), {});
    for (const key of ["a", "a/b/c"]) {
      const created = await failure(bucket.putIfAbsent(key, text("x"), {}));
      const written = await failure(bucket.put(key, bytesSource(text("x")), {}));
      expect([
        key,
        hasCode(created, "BucketKeyInvalid"),
        hasCode(written, "BucketKeyInvalid"),
      ]).toEqual([key, true, true]);
      expect(await bucket.get(key, { maxBytes: 9 })).toBeUndefined();
      expect(await bucket.head(key, {})).toBeUndefined();
      await bucket.delete("a/b/c", {});
    }
    expect(await temporaries()).toEqual([]);
  });

  test("an unmounted bucket is an error, never an empty bucket", async () => {
    await bucket.putIfAbsent("log/1", text("x"), {});
    await rename(root, `${root}-away`);
    const gone = await Promise.all([
      failure(bucket.get("log/2", { maxBytes: 1 })),
      failure(bucket.list("log/", {})),
      failure(bucket.putIfAbsent("log/2", text("x"), {})),
    ]);
    expect(gone.map((error) => hasCode(error, "BucketNotFound"))).toEqual([true, true, true]);
    // An empty mount point.
    await mkdir(root);
    const empty = await Promise.all([
      failure(bucket.get("log/1", { maxBytes: 1 })),
      failure(bucket.head("log/1", {})),
      failure(bucket.list("log/", {})),
      failure(bucket.delete("log/1", {})),
      failure(bucket.putIfAbsent("log/2", text("x"), {})),
    ]);
    expect(empty.map((error) => hasCode(error, "BucketUnavailable"))).toEqual([
      true,
      true,
      true,
      true,
      true,
    ]);
    expect(await readdir(root)).toEqual([]);
    await rm(root, { recursive: true });
    await rename(`${root}-away`, root);
    expect(await bucket.get("log/1", { maxBytes: 1 })).toHaveLength(1);
  });

  test("a listing during which the bucket is unmounted fails, or is complete", async () => {
    const keys = Array.from({ length: 30 }, (_, number) => `folder-${number}/object`);
    for (const key of keys) await bucket.putIfAbsent(key, text("x"), {});
    const counts = new Set<number>();
    for (let delay = 0; delay < 60; delay++) {
      const listing = bucket.list("folder-", {}).then(
        ({ objects }) => void counts.add(objects.length),
        (error: unknown) =>
          expect(error).toMatchObject({
            code: expect.stringMatching(/^Bucket(NotFound|Unavailable)$/),
          }),
      );
      for (let turn = 0; turn < delay; turn++) {
        await new Promise((resolve) => setImmediate(resolve));
      }
      await rename(root, `${root}-away`);
      await listing;
      await rename(`${root}-away`, root);
    }
    expect([...counts]).toEqual(counts.size === 0 ? [] : [keys.length]);
  });

  test("a restored copy in place of the bucket is neither read nor written", async () => {
    await bucket.putIfAbsent("log/1", text("one"), {});
    await cp(root, `${root}.older`, { recursive: true });
    await bucket.putIfAbsent("log/2", text("two"), {});
    await rename(root, `${root}.newer`);
    await rename(`${root}.older`, root);
    const replaced = {
      code: "BucketUnavailable",
      message: expect.stringContaining("was replaced or unmounted") as unknown,
    };
    await expect(bucket.putIfAbsent("log/3", text("three"), {})).rejects.toMatchObject(replaced);
    await expect(bucket.put("tables/3", bytesSource(text("three")), {})).rejects.toMatchObject(
      replaced,
    );
    await expect(bucket.get("log/2", { maxBytes: 9 })).rejects.toMatchObject(replaced);
    expect((await readdir(join(root, "log"))).toSorted()).toEqual(["1"]);
  });

  test("creates folders again that another program has removed", async () => {
    await bucket.putIfAbsent("log/deep/1", text("x"), {});
    await rm(join(root, "log"), { recursive: true });
    await rm(join(root, "~tmp"), { recursive: true });
    expect(await bucket.putIfAbsent("log/deep/1", text("x"), {})).toBe("created");
  });

  test("a file with two names, which may not be synced yet, is an object", async () => {
    await mkdir(join(root, "log"));
    await mkdir(join(root, "~tmp"));
    await writeFile(join(root, "~tmp", "t"), "xyz");
    await link(join(root, "~tmp", "t"), join(root, "log", "1"));
    expect(await bucket.get("log/1", { maxBytes: 3 })).toHaveLength(3);
    expect(await bucket.head("log/1", {})).toBe(3);
    expect(await bucket.putIfAbsent("log/1", text("q"), {})).toBe("exists");
  });

  test("a read-only folder is BucketAccessDenied", async () => {
    await chmod(root, 0o500);
    const error = await withoutRoot(() => failure(bucket.putIfAbsent("a", text("x"), {})));
    await chmod(root, 0o700);
    expect(hasCode(error, "BucketAccessDenied")).toBe(true);
  });

  test("a put on a file system that hangs times out, and creates no object later", async () => {
    const clock = new ManualClock();
    const slow = await FileBucket.open(settings(root), { clock, random: components.random });
    const hang = Promise.withResolvers<Uint8Array>();
    const reading = Promise.withResolvers<void>();
    const read = (): Promise<Uint8Array> => {
      reading.resolve();
      return hang.promise;
    };
    const put = failure(slow.put("a", { size: 3, read }, { deadlineMs: 5_000 }));
    await reading.promise;
    expect(await readdir(join(root, "~tmp"))).toHaveLength(1);
    clock.advance(5_000);
    const error = await put;
    expect(hasCode(error, "BucketTimeout") && error.message).toContain("5000 ms");
    hang.resolve(text("abc"));
    while ((await readdir(join(root, "~tmp"))).length > 0) {
      await new Promise((resolve) => setImmediate(resolve));
    }
    expect(await bucket.head("a", {})).toBeUndefined();
  });
});
