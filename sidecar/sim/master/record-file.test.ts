import { expect, test } from "@jest/globals";
import { BLOCK_BYTES } from "../../src/rocksdb/record-framing.ts";
import { RecordWriter } from "../../src/rocksdb/testing/record-writer.ts";
import { readRecordFile } from "./record-file.ts";

// A recyclable header has 11 bytes, a legacy one 7. Shorter rests of a block are padded.
test.each([6, 7, 8, 10, 11])("reads the records after a block with %d bytes left", (left) => {
  for (const recyclable of [true, false]) {
    const writer = new RecordWriter(7, recyclable);
    const header = recyclable ? 11 : 7;
    const payloads = [BLOCK_BYTES - header - left, 40, 40].map((length) => Buffer.alloc(length, 1));
    const bytes = Buffer.concat(payloads.map((payload) => writer.append(payload)));
    expect(readRecordFile(bytes, 7).payloads.map(({ length }) => length)).toEqual(
      payloads.map(({ length }) => length),
    );
  }
});
