import { expect, test } from "@jest/globals";
import { SequenceCounter } from "./sequence-counter.ts";
import { buildBatch, prepared, type BatchOperation } from "./testing/batch-builder.ts";
import { ByteWriter } from "./testing/bytes.ts";
import { WalWriter } from "./testing/wal-writer.ts";
import { WalCursor } from "./wal-cursor.ts";

const put = { type: "put", key: "k", value: "v" } as const;
const commit = (name: string): BatchOperation => ({ type: "commit", name });

interface Reading {
  readonly pieceBytes?: number;
  readonly compressed?: boolean;
  readonly sequenceCounter?: SequenceCounter;
}

/** The sequence numbers that each batch uses, if they are written to one WAL. */
function used(
  batches: readonly (readonly BatchOperation[] | Uint8Array)[],
  { pieceBytes = Infinity, compressed = false, ...options }: Reading = {},
): number[] {
  const writer = new WalWriter(4, { compressed });
  const bytes = Buffer.concat(
    batches.map((each) => writer.append(each instanceof Uint8Array ? each : buildBatch(1n, each))),
  );
  const cursor = new WalCursor({ fileNumber: 4, file: "000004.log", ...options });
  const found: number[] = [];
  while (cursor.nextOffset < bytes.length) {
    const { nextOffset } = cursor;
    const { records } = cursor.feed(bytes.subarray(nextOffset, nextOffset + pieceBytes));
    expect(cursor.problem()).toBeUndefined();
    for (let index = 0; index < records.length; index++) found.push(records.sequencesUsed(index));
  }
  return found;
}

test.each<[string, Reading]>([
  ["at once", {}],
  ["byte by byte", { pieceBytes: 1 }],
  ["from a compressed WAL", { compressed: true }],
])("a commit uses the numbers of its prepared operations, read %s", (_, reading) => {
  const batches = [
    prepared("a", [put, put, { type: "logData", value: "x" }]),
    // RocksDB writes the batches of several threads as one.
    [put, ...prepared("b", [put, put, put]), ...prepared("c", [put]), commit("a")],
    [{ type: "rollback", name: "c" } as const],
    [put, commit("b"), ...prepared("a", [put])],
    [commit("a"), commit("b"), commit("c")],
  ];
  expect(used(batches, reading)).toEqual([0, 3, 0, 4, 1]);
});

test("a transaction's name may span two blocks of the WAL", () => {
  const name = "n".repeat(200);
  for (let padding = 32_500; padding < 32_760; padding += 13) {
    const large = { type: "put", key: "k", value: "v".repeat(padding) } as const;
    expect(used([prepared(name, [large, put]), [commit(name)]])).toEqual([0, 2]);
  }
});

test("a commit with a timestamp names its transaction last", () => {
  const batch = new ByteWriter().fixed64(1n).fixed32(0).byte(0x15).prefixed("b").prefixed("a");
  expect(used([prepared("a", [put, put]), prepared("b", [put]), batch.done()])).toEqual([0, 0, 2]);
});

test("a transaction is committed in a later WAL", () => {
  const sequenceCounter = new SequenceCounter();
  used([prepared("a", [put, put])], { sequenceCounter });
  expect(used([[commit("a")]], { sequenceCounter })).toEqual([2]);
});

test("the commit of an unknown transaction counts only its own operations", () => {
  const [long, longer] = ["n".repeat(513), "n".repeat(514)];
  expect(used([[put, commit("a")]])).toEqual([1]);
  expect(used([prepared(long, [put]), [commit(longer)]])).toEqual([0, 0]);
});

test("only the newest 10,000 open transactions are kept", () => {
  const many = Array.from({ length: 10_001 }, (_, name) => prepared(`${name}`, [put])).flat();
  expect(used([many, [commit("0")], [commit("1")]])).toEqual([0, 0, 1]);
});

test("a compressed record that is too large to search uses no numbers while transactions are open", () => {
  const huge = { type: "put", key: "k", value: new Uint8Array(17 << 20) } as const;
  const batches = [[huge], prepared("a", [put]), [huge, ...prepared("a", [])], [commit("a")]];
  expect(used(batches, { compressed: true })).toEqual([1, 0, 0, 0]);
});
