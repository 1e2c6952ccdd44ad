import { expect, test } from "@jest/globals";
import {
  checkBytes,
  flipped,
  missedCutsAndZeros,
  missedFlips,
  sourceOf,
} from "../testing/table-source.ts";
import { writeBlobFile } from "../testing/table-writer.ts";
import { checkBlobFile } from "./check-blob-file.ts";
import { READ_BYTES_MAX } from "./table-check.ts";

const { signal } = new AbortController();
const INTACT = { kind: "intact" };
const file = writeBlobFile([20, 0, 45]);

test.each([
  ["records", file],
  ["no records", writeBlobFile([])],
  ["a time to live", writeBlobFile([20], 1_800_000_000n)],
])("a blob file with %s is intact", async (_name, bytes) => {
  expect(await checkBytes(bytes, "blob")).toEqual(INTACT);
});

test("only the column family, unused flags and the compression type can flip unnoticed", async () => {
  expect(await missedFlips(file, "blob")).toEqual([8, 9, 10, 11, 12, 13]);
  expect((await checkBytes(flipped(file, 12, 0), "blob")).kind).toBe("damaged");
  expect((await checkBytes(flipped(file, 12, 1), "blob")).kind).toBe("unchecked");
});

test("a blob file can't be cut or zeroed unnoticed", async () => {
  expect(await missedCutsAndZeros(file, "blob")).toEqual([]);
});

test("a blob file of the next version is unchecked, and a file of another format is foreign", async () => {
  expect((await checkBytes(Buffer.from(file).fill(2, 4, 5), "blob")).kind).toBe("unchecked");
  expect(await checkBytes(Buffer.alloc(100, "other"), "blob")).toEqual({ kind: "foreign" });
});

test.each([-68, -67, -66, -36, -35, -34, 0, 2 * READ_BYTES_MAX])(
  "a value that is %i bytes larger than a read is verified, and so is the next one",
  async (more) => {
    const large = writeBlobFile([READ_BYTES_MAX + more, 10]);
    expect(await checkBytes(large, "blob")).toEqual(INTACT);
    for (const at of [70, large.length - 78, large.length - 33]) {
      expect((await checkBytes(flipped(large, at, 0), "blob")).kind).toBe("damaged");
    }
  },
);

test("a blob file is read once, in large pieces", async () => {
  const source = sourceOf(writeBlobFile(Array.from({ length: 6 }, () => 600_000)));
  expect(await checkBlobFile(source, signal)).toEqual(INTACT);
  expect(source.reads.length).toBe(6);
});

test("an aborted signal is an error", async () => {
  const error = new Error("stop");
  await expect(checkBlobFile(sourceOf(file), AbortSignal.abort(error))).rejects.toBe(error);
});
