import { expect, test } from "@jest/globals";
import { checkBytes, flipped, isNoticed } from "../../src/rocksdb/testing/table-source.ts";
import { decodeTable, encodeTable, type Row } from "./table-file.ts";

const rowsOf = (count: number): Row[] =>
  Array.from({ length: count }, (_, row) => ({
    key: `k${row}`,
    value: `v${row}`,
    sequence: row * 2 ** 30,
  }));

test.each([0, 1, 16, 100])(
  "a table with %i rows passes the product's check and has its rows",
  async (count) => {
    const table = encodeTable(rowsOf(count));
    expect(await checkBytes(table)).toEqual({ kind: "intact" });
    expect(decodeTable(table)).toEqual(rowsOf(count));
  },
);

test("the product's check notices each flipped bit that the model master refuses", async () => {
  const table = encodeTable(rowsOf(20));
  const missed: string[] = [];
  for (let at = 0; at < table.length; at++) {
    for (let bit = 0; bit < 8; bit++) {
      const changed = flipped(table, at, bit);
      if (decodeTable(changed) === undefined && !(await isNoticed(changed))) {
        missed.push(`bit ${bit} of ${at - table.length}`);
      }
    }
  }
  expect(missed).toEqual([]);
});
