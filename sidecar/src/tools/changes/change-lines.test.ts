import { randomBytes } from "node:crypto";
import { expect, test } from "@jest/globals";
import type { Change, RowChange } from "./change.ts";
import { escapeBytes, jsonLines, textLines, unescapeBytes } from "./change-lines.ts";

const origin = { slot: 7, wallTimeMs: 0, database: 'a "b"' };
const bytes = (text: string): Buffer => Buffer.from(text);
const row = (fields: Partial<RowChange>): RowChange => ({
  op: "put",
  ...origin,
  columnFamily: "\u001b[2Jü",
  sequence: 9,
  key: bytes("k"),
  value: undefined,
  end: undefined,
  columns: undefined,
  timestamp: undefined,
  ...fields,
});

const large = randomBytes(1_000_001);
const changes: Change[] = [
  row({ key: bytes(""), value: bytes("") }),
  row({ value: bytes("\n"), slot: 8, wallTimeMs: 1 }),
  ...Array.from({ length: 16 }, (_, n) =>
    row({ sequence: 10 ** n - (n % 2), key: randomBytes(n), value: randomBytes(376 + n) }),
  ),
  row({ op: "delete", columnFamily: "\u{1f600}" }),
  row({ op: "delete", columnFamily: "other" }),
  row({ op: "merge", value: large, timestamp: bytes("t") }),
  row({ op: "deleteRange", end: bytes("z") }),
  row({ columns: [] }),
  row({ columns: ["", "c"].map((name) => ({ name: bytes(name), value: large })) }),
  { op: "logData", ...origin, value: bytes("") },
  { op: "dropColumnFamily", ...origin, columnFamily: "f" },
  { op: "gap", ...origin, reason: "ingested" },
  { op: "resolved", slot: 7, wallTimeMs: 0, epoch: 2, cursor: "7-00000000" },
];

test("JSON has all fields of a change, and long values come in pieces", () => {
  const pieces = [...jsonLines(changes)];
  expect(Math.max(...pieces.map(({ length }) => length))).toBeLessThan(300_000);
  const expected = changes.map(({ wallTimeMs, ...fields }): unknown =>
    JSON.parse(
      JSON.stringify(
        { ...fields, time: new Date(wallTimeMs) },
        function (this: Record<string, unknown>, name, value) {
          const own = this[name];
          if (own instanceof Buffer) return own.toString("base64");
          return name === "sequence" ? String(value) : value;
        },
      ),
    ),
  );
  const lines = pieces.join("").trimEnd().split("\n");
  expect(lines.map((line): unknown => JSON.parse(line))).toEqual(expected);
});

test("text has one short line of printable characters for each change", () => {
  const lines = textLines(changes).trimEnd().split("\n");
  expect(lines.filter((line) => /^[ -~]{1,700}$/.test(line))).toHaveLength(changes.length - 1);
});

test("every key that text shows can be given as a filter", () => {
  const all = Buffer.concat([
    Buffer.from(Array.from({ length: 256 }, (_, n) => n)),
    bytes("\\x41"),
  ]);
  expect(unescapeBytes(escapeBytes(all))).toEqual(all);
  expect(unescapeBytes("ü \\x4A")).toEqual(bytes("ü J"));
});
