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
): (number | undefined)[] {
  const writer = new WalWriter(4, { compressed });
  const bytes = Buffer.concat(
    batches.map((each, index) =>
      writer.append(each instanceof Uint8Array ? each : buildBatch(BigInt(100 * index), each)),
    ),
  );
  const cursor = new WalCursor({ fileNumber: 4, file: "000004.log", ...options });
  const found: (number | undefined)[] = [];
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
    [commit("a")],
    [commit("b")],
    [commit("c")],
  ];
  expect(used(batches, reading)).toEqual([0, 3, 0, 4, 1, undefined, undefined]);
});

test("a transaction's name may span two blocks of the WAL", () => {
  const name = "n".repeat(200);
  for (let padding = 32_500; padding < 32_760; padding += 13) {
    const large = { type: "put", key: "k", value: "v".repeat(padding) } as const;
    expect(used([prepared(name, [large, put]), [commit(name)]])).toEqual([0, 2]);
  }
});

test("a commit with a timestamp names its transaction last", () => {
  const batch = new ByteWriter().fixed64(200n).fixed32(0).byte(0x15).prefixed("b").prefixed("a");
  expect(used([prepared("a", [put, put]), prepared("b", [put]), batch.done()])).toEqual([0, 0, 2]);
});

test("a transaction is committed in a later WAL", () => {
  const sequenceCounter = new SequenceCounter();
  used([prepared("a", [put, put])], { sequenceCounter });
  expect(used([[commit("a")]], { sequenceCounter })).toEqual([2]);
});

test("the count of an unknown transaction's commit is unknown", () => {
  const long = "n".repeat(513);
  const longer = "n".repeat(514);
  expect(used([[put, commit("a")]])).toEqual([undefined]);
  expect(used([prepared(long, [put]), [commit(longer)]])).toEqual([0, undefined]);
});

test("only the newest 10,000 open transactions are kept", () => {
  const many = Array.from({ length: 10_001 }, (_, name) => prepared(`${name}`, [put])).flat();
  expect(used([many, [commit("0")], [commit("1")]])).toEqual([0, undefined, 1]);
});

test("a compressed record that is too large to search has an unknown count while transactions are open", () => {
  const huge = { type: "put", key: "k", value: new Uint8Array(17 << 20) } as const;
  const batches = [[huge], prepared("a", [put]), [huge, ...prepared("a", [])], [commit("a")]];
  expect(used(batches, { compressed: true })).toEqual([1, 0, undefined, undefined]);
});

test("all counts are unknown after a transaction with the write-prepared policy", () => {
  const batch = new ByteWriter().fixed64(100n).fixed32(0).byte(0x12).byte(0x0a).prefixed("a");
  expect(used([[put], batch.done(), [put, put]])).toEqual([1, undefined, undefined]);
});

test("all counts are unknown after a batch has used fewer numbers than it has operations", () => {
  const sequenceCounter = new SequenceCounter();
  const batches = [buildBatch(1n, [put, put]), buildBatch(3n, [put, put]), buildBatch(4n, [put])];
  expect(used(batches, { sequenceCounter })).toEqual([2, 2, undefined]);
  expect(sequenceCounter.isReliable).toBe(false);
});
