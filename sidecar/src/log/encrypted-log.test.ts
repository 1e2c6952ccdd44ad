import { randomBytes } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { codeOf } from "../base/testing/error-code.ts";
import { JumpingClock } from "../base/testing/test-clock.ts";
import type { Bucket } from "../bucket/bucket.ts";
import { EncryptedBucket } from "../bucket/encryption/encrypted-bucket.ts";
import { EncryptionKeys } from "../bucket/encryption/encryption-keys.ts";
import { MemoryBucket } from "../bucket/testing/memory-bucket.ts";
import { openCluster, readCluster } from "./cluster-identity.ts";
import { START, SmallRandom, never, readAll, testMember, wal, won } from "./testing/log-harness.ts";

const OLD = randomBytes(32).toString("base64");
const NEW = randomBytes(32).toString("base64");

let store: MemoryBucket;
let directories: string[];
/** Ends appends and claims that would wait forever. */
let end: AbortController;
beforeEach(() => {
  store = new MemoryBucket();
  directories = [];
  end = new AbortController();
});
afterEach(() => {
  end.abort();
  for (const directory of directories) rmSync(directory, { recursive: true });
});

async function encrypted(...keys: readonly string[]): Promise<EncryptedBucket> {
  const directory = mkdtempSync(join(tmpdir(), "mm-keys-"));
  directories.push(directory);
  for (const [index, key] of keys.entries()) writeFileSync(join(directory, String(index)), key);
  return new EncryptedBucket(store, {
    keys: await EncryptionKeys.open(directory),
    onRejected: () => undefined,
  });
}

async function open(bucket: Bucket): Promise<string> {
  const deps = { bucket, clock: new JumpingClock(), random: new SmallRandom(1) };
  return await codeOf(openCluster(deps, { name: "test", uid: undefined }, never));
}

test("a writer recognizes its own encrypted entries after lost answers", async () => {
  const member = testMember(await encrypted(OLD), new JumpingClock(), "a");
  let call = 0;
  member.bucket.fate = (kind) => (kind === "putIfAbsent" && call++ % 3 < 2 ? "lost" : "right");
  const writer = await won(member.claim, START, 1);
  await writer.append(wal("one"), never);
  await writer.append(wal("two", 3), never);
  const kinds = (await readAll(member.reader)).map(({ header }) => header.kind);
  expect(kinds).toEqual(["claim", "wal", "wal"]);
});

test("a member without the newest key is fenced by entries that need it, and waits to read them", async () => {
  const clock = new JumpingClock();
  const old = testMember(await encrypted(OLD), clock, "a");
  const newer = testMember(await encrypted(OLD, NEW), clock, "b", 2);
  const writer = await won(old.claim, START, 1);
  await won(newer.claim, writer.position, 2);
  expect(await codeOf(old.reader.next(writer.position, never))).toBe("BucketEncryptionKeyMissing");
  expect(await codeOf(writer.append(wal("too late"), never))).toBe("Fenced");
  expect(await old.claim(writer.position, 2, never)).toEqual({ outcome: "lost" });
  writeFileSync(join(directories[0] ?? "", "1"), NEW);
  expect((await readAll(old.reader)).map(({ header }) => header.epoch)).toEqual([1, 2]);
});

test("encryption can't be added to a cluster or left out, and no new cluster is created", async () => {
  const bucket = await encrypted(OLD);
  expect(await open(bucket)).toBe("none");
  expect(await open(store)).toBe("BucketEncryptionKeyMissing");
  expect(await open(await encrypted(NEW))).toBe("BucketEncryptionKeyMissing");
  expect(store.entries()).toHaveLength(1);
  store = new MemoryBucket();
  expect(await open(store)).toBe("none");
  await expect(readCluster(await encrypted(OLD), never)).rejects.toThrow(
    /damaged or not encrypted/,
  );
  expect(await open(await encrypted(OLD))).toBe("ClusterFileCorrupt");
  expect(store.entries()).toHaveLength(1);
});
