import { expect, test } from "@jest/globals";
import { table } from "./text-table.ts";

test.each([
  [["a", "1 B"], "file  size\na     1 B"],
  [["a long name", ""], "file         size\na long name"],
  [["日本語", "1"], "file    size\n日本語  1"],
  [["a\t\n", "1"], "file     size\na%09%0A  1"],
])("the row %j takes one line, aligned with the header", (row, text) => {
  expect(table([["file", "size"], row])).toBe(text);
});
