import { randomBytes } from "node:crypto";
import { describe, expect, test } from "@jest/globals";
import { storeFrame } from "../stored-frame.ts";
import { ZstdCompression } from "./zstd-compression.ts";

const zstd = new ZstdCompression();

describe.each([
  ["with a small input", 1000],
  ["with a large input", 1_000_000],
])("zstd %s", (_name, size) => {
  const bytes = randomBytes(size);

  test("a round trip returns the same bytes, also at the exact limit", async () => {
    const frame = await zstd.compress(bytes);
    expect(Buffer.from(await zstd.decompress(frame, size)).equals(bytes)).toBe(true);
  });

  test("writes frames into the caller's buffers, and not a byte further", async () => {
    const target = Buffer.alloc(2 * size + 1024, 0xaa);
    const others = randomBytes(size + 1);
    const first = target.subarray(0, size + 512);
    const second = target.subarray(size + 512);
    const lengths = await Promise.all([
      zstd.compressInto([bytes], first),
      zstd.compressInto([others], second),
    ]);
    expect(
      Buffer.from(await zstd.decompress(first.subarray(0, lengths[0]), size)).equals(bytes),
    ).toBe(true);
    expect(
      Buffer.from(await zstd.decompress(second.subarray(0, lengths[1]), size + 1)).equals(others),
    ).toBe(true);
    expect(first.subarray(lengths[0]).every((byte) => byte === 0xaa)).toBe(true);
  });

  test("a frame that doesn't fit is an error and leaves nothing behind for the next one", async () => {
    await expect(zstd.compressInto([bytes], Buffer.alloc(size >> 1))).rejects.toMatchObject({
      name: "RangeError",
    });
    const target = Buffer.alloc(size + 512);
    const length = await zstd.compressInto([bytes], target);
    expect(Buffer.from(await zstd.decompress(target.subarray(0, length), size)).equals(bytes)).toBe(
      true,
    );
  });

  test.each([
    ["too much output", (frame: Uint8Array) => frame, -1, "it expands to more than"],
    ["a cut frame", (frame: Uint8Array) => frame.subarray(0, -5), 0, "it is not a complete frame"],
    [
      "bytes after the frame",
      (frame: Uint8Array) => Buffer.concat([frame, Buffer.from("junk")]),
      0,
      "4 bytes follow the frame",
    ],
    [
      "a second frame",
      (frame: Uint8Array) => Buffer.concat([frame, frame]),
      0,
      "bytes follow the frame",
    ],
    [
      "a second frame that would fit",
      (frame: Uint8Array) => Buffer.concat([frame, frame]),
      size,
      "bytes follow the frame",
    ],
    ["no frame", () => new Uint8Array(size), 0, "it is not a complete frame"],
    [
      "a flipped bit",
      (frame: Uint8Array) => {
        const copy = Uint8Array.from(frame);
        copy[frame.length >> 1] = (copy[frame.length >> 1] ?? 0) ^ 1;
        return copy;
      },
      0,
      "can't be decompressed",
    ],
  ])("reports %s", async (_what, damage, more, message) => {
    const frame = damage(await zstd.compress(bytes));
    await expect(zstd.decompress(frame, size + more)).rejects.toMatchObject({
      code: "CompressionCorrupt",
      kind: "corrupt",
      message: expect.stringContaining(message),
    });
  });
});

test("inputs that hardly shrink are stored, until one shrinks again", async () => {
  const random = randomBytes(1_000_000);
  const text = Buffer.alloc(1_000_000, "the same words again and again, ");
  const target = new Uint8Array(1_100_000);
  const compression = new ZstdCompression();
  const lengthOf = async (bytes: Uint8Array): Promise<number> => {
    const length = await compression.compressInto([bytes], target);
    const back = await zstd.decompress(target.subarray(0, length), bytes.length);
    expect(Buffer.from(back).equals(bytes)).toBe(true);
    return length;
  };
  expect(await lengthOf(text)).toBeLessThan(10_000);
  await lengthOf(random);
  expect(await lengthOf(text)).toBeGreaterThan(text.length);
  let stored = 1;
  while ((await lengthOf(text)) > text.length) stored++;
  expect(stored).toBeLessThan(10);
  expect(await lengthOf(text)).toBeLessThan(10_000);
});

test("a frame of several parts holds all of them, in order", async () => {
  const parts = [10, 300_000, 0, 5, 200_000].map((size) => randomBytes(size));
  const whole = Buffer.concat(parts);
  const target = new Uint8Array(whole.length + 2_000);
  for (const write of [() => zstd.compressInto(parts, target), () => storeFrame(parts, target)]) {
    const length = await write();
    const back = await zstd.decompress(target.subarray(0, length), whole.length);
    expect(Buffer.from(back).equals(whole)).toBe(true);
  }
});

test.each([1, 131_072, 131_073, 1_000_000])("%i stored bytes are a frame", async (size) => {
  const bytes = randomBytes(size);
  const target = Buffer.alloc(size + 100, 0xaa);
  const length = storeFrame([bytes], target);
  const back = await zstd.decompress(target.subarray(0, length), size);
  expect(Buffer.from(back).equals(bytes)).toBe(true);
  expect(target.subarray(length).every((byte) => byte === 0xaa)).toBe(true);
  expect(() => storeFrame([bytes], target.subarray(0, length - 1))).toThrow(RangeError);
});

test("a frame of repeated bytes, which has run-length blocks, is decompressed", async () => {
  const bytes = Buffer.alloc(1 << 20, 7);
  const back = await zstd.decompress(await zstd.compress(bytes), bytes.length);
  expect(bytes.equals(back)).toBe(true);
});

test("no bytes make a frame too, and fit a limit of 0", async () => {
  expect(await zstd.decompress(await zstd.compress(new Uint8Array()), 0)).toHaveLength(0);
  await expect(zstd.decompress(await zstd.compress(new Uint8Array(1)), 0)).rejects.toMatchObject({
    code: "CompressionCorrupt",
  });
  await expect(zstd.decompress(new Uint8Array(), 10)).rejects.toMatchObject({
    code: "CompressionCorrupt",
  });
});
