import { randomBytes } from "node:crypto";
import { expect, test } from "@jest/globals";
import { sha256Hex } from "../../base/sha256.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import { FaultyBucket, never, SmallRandom } from "../../log/testing/log-harness.ts";
import { ObjectStreams } from "./object-streams.ts";

/** Large enough that the memory of a block is freed. */
const BLOCK = 16 * 1024;

function stored() {
  const content = randomBytes(40 * BLOCK + 5);
  const memory = new MemoryBucket();
  const bytes = new Uint8Array(content);
  memory.poke("a", bytes);
  const bucket = new FaultyBucket(memory);
  const part = { key: "a", size: content.length, sha256: sha256Hex(content) };
  return { content, bytes, bucket, part, streams: new ObjectStreams(bucket, BLOCK) };
}

test("concurrent reads in any order return the object's bytes", async () => {
  const { content, part, streams } = stored();
  const random = new SmallRandom(1);
  await streams.use(part, never, async (read) => {
    const reader = async (): Promise<void> => {
      for (let round = 0; round < 50; round++) {
        const offset = random.between(0, part.size - 1);
        const length = random.between(0, Math.min(3 * BLOCK, part.size - offset));
        expect(content.subarray(offset, offset + length).equals(await read(offset, length))).toBe(
          true,
        );
      }
    };
    await Promise.all([reader(), reader(), reader(), reader()]);
  });
});

test("four parts at a time, read in small pieces, download each block once", async () => {
  const { bucket, part, streams } = stored();
  await streams.use(part, never, async (read) => {
    let next = 0;
    const uploader = async (): Promise<void> => {
      while (next < part.size) {
        const start = next;
        const end = Math.min(part.size, (next += 2 * BLOCK - 100));
        for (let at = start; at < end; at += 1024) await read(at, Math.min(1024, part.size - at));
      }
    };
    await Promise.all([uploader(), uploader(), uploader(), uploader()]);
  });
  expect(bucket.calls).toHaveLength(41);
});

test.each(["before", "after"])("damage %s the first read fails the upload", async (when) => {
  const { bytes, part, streams } = stored();
  const upload = streams.use(part, never, async (read) => {
    if (when === "after") await read(0, part.size);
    bytes[0]! ^= 1;
    await read(0, part.size);
  });
  await expect(upload).rejects.toMatchObject({ code: "TableCorrupt" });
});
