import { expect, test } from "@jest/globals";
import { EMPTY_FILE_SET, type AppendFile } from "../../log/format/file-set.ts";
import { extendCrc } from "../../rocksdb/crc32c.ts";
import { SmallRandom } from "../../log/testing/log-harness.ts";
import { AppendParts } from "./append-parts.ts";

function partsFor(contents: readonly Uint8Array[]) {
  const files = new Map<string, AppendFile>();
  for (const [index, bytes] of contents.entries()) {
    const crc32c = extendCrc(0, bytes);
    files.set(`db/${index}`, { kind: "append", size: bytes.length, crc32c, firstSlot: 0 });
  }
  const objects: Uint8Array[] = [];
  const parts = new AppendParts({ ...EMPTY_FILE_SET, files }, 64, {
    store: async (bytes) => {
      const key = String(objects.push(bytes.slice()) - 1);
      return { key, size: bytes.length, sha256: "" };
    },
    load: async ({ key }) => objects[Number(key)]!,
  });
  const contentOf = (index: number): Buffer =>
    Buffer.concat(
      parts.finished(`db/${index}`, 1).base?.parts.map(({ key }) => objects[Number(key)]!) ?? [],
    );
  return { parts, contentOf };
}

test.each([1, 2, 3])(
  "twenty files that grow at once lose their discarded bytes (seed %i)",
  async (seed) => {
    const random = new SmallRandom(seed);
    const contents = Array.from({ length: 20 }, (_, index) => random.bytes(index * 30));
    const { parts, contentOf } = partsFor(contents);
    const sizes = contents.map(() => 0);
    while (contents.some(({ length }, index) => sizes[index]! < length)) {
      const index = random.between(0, 19);
      const offset = sizes[index]!;
      const length = random.between(1, 150);
      const isDiscarded = random.float() < 0.3;
      const bytes = isDiscarded
        ? random.bytes(length)
        : contents[index]!.subarray(offset, offset + length);
      await parts.append(`db/${index}`, offset, bytes);
      if (!isDiscarded) sizes[index]! += bytes.length;
    }
    expect(contents.filter((bytes, index) => !contentOf(index).equals(bytes))).toEqual([]);
  },
);

test.each(["ab", "abd"])("the bytes %s are refused for a file with abc", async (text) => {
  const { parts, contentOf } = partsFor([Buffer.from("abc")]);
  await parts.append("db/0", 0, Buffer.from(text));
  expect(() => contentOf(0)).toThrow("size and checksum");
});
