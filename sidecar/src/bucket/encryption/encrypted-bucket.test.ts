import { randomBytes } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { codeOf } from "../../base/testing/error-code.ts";
import type { ByteSource } from "../bucket.ts";
import { bytesSource } from "../byte-source.ts";
import { EncryptedBucket } from "./encrypted-bucket.ts";
import { EncryptionKeys } from "./encryption-keys.ts";
import { HEADER_BYTES } from "./object-cipher.ts";
import { bucketContract } from "../testing/bucket-contract.ts";
import { MemoryBucket } from "../testing/memory-bucket.ts";

function keyDirectory(...names: readonly string[]): string {
  const directory = mkdtempSync(join(tmpdir(), "mm-keys-"));
  for (const name of names) addKey(directory, name);
  return directory;
}

function addKey(directory: string, name: string): void {
  writeFileSync(join(directory, name), `${randomBytes(32).toString("base64")}\n`);
}

async function encrypted(store: MemoryBucket, directory: string): Promise<EncryptedBucket> {
  const keys = await EncryptionKeys.open(directory);
  return new EncryptedBucket(store, { keys, onRejected: (key) => void rejected.push(key) });
}

bucketContract(
  "an encrypted bucket",
  async () => {
    const directory = keyDirectory("1");
    const store = new MemoryBucket();
    return {
      bucket: await encrypted(store, directory),
      other: await encrypted(store, directory),
      dispose: async () => {
        await store.close();
        rmSync(directory, { recursive: true });
      },
    };
  },
  { largeBytes: 3_000_000, manyObjects: 2_500 },
);

let store: MemoryBucket;
let directory: string;
let bucket: EncryptedBucket;
let rejected: string[] = [];
beforeEach(async () => {
  rejected = [];
  store = new MemoryBucket();
  directory = keyDirectory("2026-01");
  bucket = await encrypted(store, directory);
});
afterEach(() => rmSync(directory, { recursive: true }));

function same(one: Uint8Array | undefined, other: Uint8Array): boolean {
  return one !== undefined && Buffer.compare(one, other) === 0;
}

const stored = (key: string): Uint8Array =>
  store.entries().find(([name]) => name === key)?.[1] ?? new Uint8Array();

const CHUNK = 256 * 1024;

test.each([0, 1, CHUNK - 1, CHUNK, CHUNK + 1, 3 * CHUNK, 3 * CHUNK + 7])(
  "%i bytes are read back whole and in ranges, and are not in the store",
  async (size) => {
    const body = randomBytes(size);
    await bucket.put("a/b", bytesSource(body), {});
    expect(await bucket.head("a/b", {})).toBe(size);
    expect(same(await bucket.get("a/b", { maxBytes: size }), body)).toBe(true);
    for (const offset of [0, 1, CHUNK - 1, CHUNK, 2 * CHUNK, size - 1, size, size + 9]) {
      for (const length of [1, CHUNK, CHUNK + 1, size + 1]) {
        if (offset < 0) continue;
        const range = { offset, length };
        const reader = await encrypted(store, directory);
        for (const each of [bucket, reader]) {
          const part = await each.get("a/b", { maxBytes: length, range });
          expect(same(part, body.subarray(offset, offset + length))).toBe(true);
        }
      }
    }
    if (size > 16) expect(Buffer.from(stored("a/b")).includes(body.subarray(0, 16))).toBe(false);
    expect(rejected).toEqual([]);
  },
);

test("a part that is sent again has the same bytes, and a repeated put has others", async () => {
  const body = randomBytes(2 * CHUNK + 9);
  const sent: ByteSource[] = [];
  const inner = new MemoryBucket();
  inner.put = async (_key, source) => void sent.push(source);
  const keys = await EncryptionKeys.open(directory);
  const watched = new EncryptedBucket(inner, { keys, onRejected: () => undefined });
  await watched.put("a", bytesSource(body), {});
  await watched.put("a", bytesSource(body), {});
  const [one, other] = sent as [ByteSource, ByteSource];
  const whole = Buffer.from(await one.read(0, one.size));
  for (const offset of [0, 20, 36, 37, CHUNK, CHUNK + 36, CHUNK + 52, one.size - 3]) {
    for (const length of [1, 16, 17, CHUNK + 20, one.size]) {
      expect(same(await one.read(offset, length), whole.subarray(offset, offset + length))).toBe(
        true,
      );
    }
  }
  const again = Buffer.from(await other.read(0, other.size));
  for (let at = 36; at + 16 < whole.length; at += 10_007) {
    expect(again.includes(whole.subarray(at, at + 16))).toBe(false);
  }
});

test("changed, truncated, moved and foreign objects read as zeros and are reported", async () => {
  const body = randomBytes(4 * CHUNK);
  await bucket.put("a", bytesSource(body), {});
  const sealed = stored("a");
  const flipped = sealed.slice();
  flipped[100_000]! ^= 1;
  const twoChunks = 36 + 2 * (CHUNK + 16);
  const bad: readonly (readonly [string, Uint8Array])[] = [
    ["a", flipped],
    ["a", sealed.subarray(0, 35)],
    ["a", sealed.subarray(0, 36)],
    ["a", sealed.subarray(0, twoChunks)],
    ["a", sealed.subarray(0, twoChunks + 1)],
    ["a", sealed.subarray(0, twoChunks + 16)],
    ["a", sealed.subarray(0, twoChunks + 17)],
    ["a", Buffer.concat([sealed, Buffer.alloc(1)])],
    ["b", sealed],
    ["c", body],
  ];
  for (const [key, bytes] of bad) {
    store.poke(key, bytes);
    rejected = [];
    const found = await bucket.get(key, { maxBytes: 5 * CHUNK });
    expect([bytes.length, found?.every((byte) => byte === 0)]).toEqual([bytes.length, true]);
    expect(rejected).toEqual([key]);
  }
});

test("one wrong bit in the header is damage, and never a missing key", async () => {
  await bucket.putIfAbsent("a", Buffer.from("content"), {});
  const sealed = stored("a");
  for (let bit = 0; bit < 8 * HEADER_BYTES; bit++) {
    const flipped = sealed.slice();
    flipped[bit >>> 3]! ^= 1 << (bit & 7);
    store.poke("a", flipped);
    for (const range of [undefined, { offset: 0, length: 7 }]) {
      expect(await bucket.get("a", { maxBytes: 7, range })).toEqual(new Uint8Array(7));
    }
  }
});

test("a part is not encrypted again after its file has changed", async () => {
  const body = randomBytes(2 * CHUNK);
  store.put = async (_key, source) => {
    await source.read(0, source.size);
    body[CHUNK + 5]! ^= 1;
    await source.read(0, source.size);
  };
  expect(await codeOf(bucket.put("a", bytesSource(body), {}))).toBe("SourceChanged");
});

test("a range of an object that was replaced is read from the new one", async () => {
  const range = { offset: 5, length: 3 };
  await bucket.put("a", bytesSource(Buffer.from("first content")), {});
  await bucket.get("a", { maxBytes: 3, range });
  const other = await encrypted(store, directory);
  await other.put("a", bytesSource(Buffer.from("other content")), {});
  expect(Buffer.from((await bucket.get("a", { maxBytes: 3, range })) ?? []).toString()).toBe(" co");
});

test("an object that is replaced while a range of it is read is not taken for damage", async () => {
  const first = randomBytes(2 * CHUNK);
  const second = randomBytes(2 * CHUNK);
  await bucket.put("a", bytesSource(first), {});
  const other = await encrypted(store, directory);
  const get = store.get.bind(store);
  const replaced = Promise.withResolvers<void>();
  store.get = async (key, call) => {
    if (call.range?.offset !== 0) await replaced.promise;
    const found = await get(key, call);
    await other.put("a", bytesSource(second), {});
    replaced.resolve();
    return found;
  };
  const range = { offset: CHUNK, length: 9 };
  const found = await bucket.get("a", { maxBytes: 9, range });
  expect(same(found, second.subarray(CHUNK, CHUNK + 9))).toBe(true);
  expect(rejected).toEqual([]);
});

test("a new key is used for new objects, and the old one reads the others", async () => {
  await bucket.putIfAbsent("old", Buffer.from("old"), {});
  addKey(directory, "2026-02");
  const rotated = await encrypted(store, directory);
  await rotated.putIfAbsent("new", Buffer.from("new"), {});
  for (const key of ["old", "new"]) {
    expect(Buffer.from((await bucket.get(key, { maxBytes: 9 })) ?? []).toString()).toBe(key);
  }
  rmSync(join(directory, "2026-01"));
  const forgetful = await encrypted(store, directory);
  expect(await codeOf(forgetful.get("old", { maxBytes: 9 }))).toBe("BucketEncryptionKeyMissing");
});

test("a directory without valid keys is refused", async () => {
  const empty = keyDirectory();
  expect(await codeOf(EncryptionKeys.open(empty))).toBe("BucketEncryptionKeyInvalid");
  writeFileSync(join(empty, "short"), "c2hvcnQ=");
  await expect(EncryptionKeys.open(empty)).rejects.toThrow(/short has 5 bytes/);
  rmSync(empty, { recursive: true });
});
