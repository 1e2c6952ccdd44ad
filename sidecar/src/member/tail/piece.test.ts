import { expect, test } from "@jest/globals";
import { encodeOperations } from "../../log/format/operation-codec.ts";
import { wal } from "../../log/testing/log-harness.ts";
import { decodePiece, encodePiece, mergePieces, pieceCost, piecesOfNextEntry } from "./piece.ts";
import { PIECE_OVERHEAD_BYTES } from "./tail.ts";

const sequences = [{ database: "a] \t", first: "1", last: "2" }];

test.each([undefined, 0, 1, 1_800_000_000_123, Number.MAX_SAFE_INTEGER])(
  "a piece keeps the time %s, and stays within its cost",
  (wallTimeMs) => {
    for (const draft of [wal("x"), { ...wal("] \t"), sequences }]) {
      const bytes = encodePiece({ ...draft, wallTimeMs });
      expect(decodePiece(bytes).wallTimeMs).toBe(wallTimeMs);
      expect(bytes.length + PIECE_OVERHEAD_BYTES).toBeLessThanOrEqual(pieceCost(draft));
    }
  },
);

test("a piece of version 0.4.0 is plain WAL without a time", () => {
  const { operations } = wal("x");
  const text = Buffer.from(`0000${JSON.stringify(sequences)}`);
  text.writeUInt32LE(text.length - 4);
  const piece = decodePiece(Buffer.concat([text, ...encodeOperations(operations)]));
  expect(piece).toMatchObject({ kind: "wal", more: false, wallTimeMs: undefined, sequences });
  expect(piece.operations).toMatchObject(operations);
});

const plain = wal("x");
const open = { ...plain, more: true };
const at = (wallTimeMs: number) => ({ ...plain, wallTimeMs });
const ofDatabase = (database: string) => ({
  ...plain,
  sequences: [{ database, first: "1", last: "1" }],
});

test.each([
  ["all pieces that fit", [plain, open, plain, plain], 4],
  ["no acknowledged piece before an unfinished group", [plain, open, plain, open, open], 3],
  ["the start of a group by itself", [open, open], 2],
  ["one checkpoint", [plain, plain].map((each) => ({ ...each, kind: "checkpoint" as const })), 1],
  ["one kind", [plain, { ...plain, kind: "checkpoint" as const }], 1],
  ["the pieces of 10 s", [at(0), at(10_000), at(10_001)], 2],
  ["no piece from before a jump of the clock", [at(60_000), at(0)], 1],
  ["128 databases", Array.from({ length: 200 }, (_, n) => ofDatabase(`shard${n}`)), 128],
  ["its size", [wal("x".repeat(600_000)), wal("x".repeat(600_000))], 1],
  ["its first piece, however large", [wal("x".repeat(2_000_000))], 1],
])("an entry takes %s", (_name, pieces, count) => {
  expect(piecesOfNextEntry(pieces, 1_000_000)).toHaveLength(count);
});

test("a time that no entry can have is damage", () => {
  expect(() => decodePiece(encodePiece({ ...wal("x"), wallTimeMs: 2 ** 60 }))).toThrow(
    expect.objectContaining({ code: "TailDamaged" }),
  );
});

test("an entry has the time of its last piece", () => {
  const pieces = [7, 9].map((wallTimeMs, offset) => ({ ...wal("x", offset), wallTimeMs }));
  expect(mergePieces(pieces).wallTimeMs).toBe(9);
});
