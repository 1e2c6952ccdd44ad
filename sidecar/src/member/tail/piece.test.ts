import { expect, test } from "@jest/globals";
import { wal } from "../../log/testing/log-harness.ts";
import { decodePiece, encodePiece, mergePieces, pieceCost } from "./piece.ts";
import { PIECE_OVERHEAD_BYTES } from "./tail.ts";

const sequences = [{ database: "a] \t", first: "1", last: "2" }];

test.each([undefined, 0, 1, 1_800_000_000_123, Number.MAX_SAFE_INTEGER])(
  "a piece keeps the time %s, and stays within its cost",
  (wallTimeMs) => {
    for (const draft of [wal("x"), { ...wal("] \t"), sequences }]) {
      const bytes = encodePiece({ ...draft, wallTimeMs });
      expect(decodePiece(bytes).wallTimeMs).toBe(wallTimeMs);
      expect(bytes.length + PIECE_OVERHEAD_BYTES).toBeLessThanOrEqual(pieceCost(draft)!);
    }
  },
);

/** Encodes a piece, and reads it like version 0.4.0, which parses the whole text as JSON. */
function readAsBefore(wallTimeMs?: number): unknown {
  const bytes = Buffer.from(encodePiece({ ...wal("x"), sequences, wallTimeMs }));
  const end = 4 + bytes.readUInt32LE();
  return [JSON.parse(bytes.subarray(4, end).toString()), bytes.subarray(end)];
}

test("a time changes nothing for a reader of version 0.4.0", () => {
  expect(readAsBefore(1_800_000_000_123)).toEqual(readAsBefore());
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
