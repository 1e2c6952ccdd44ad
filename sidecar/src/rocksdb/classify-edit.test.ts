import { expect, test } from "@jest/globals";
import { classify } from "./classify-edit.ts";
import { filterEffectOf } from "./compaction-filters.ts";
import { ManifestState } from "./manifest-state.ts";
import { SequenceCoverage } from "./sequence-coverage.ts";
import { ByteWriter } from "./testing/bytes.ts";
import { encodeEdit, type EditSpec, type TableSpec } from "./testing/manifest-writer.ts";
import { decodeVersionEdit } from "./version-edit.ts";

function table(number: number, first: number, last: number, epoch?: number): TableSpec {
  const range = { smallestSequence: BigInt(first), largestSequence: BigInt(last) };
  return { number, ...range, ...(epoch === undefined ? {} : { epoch }) };
}

function unit(...edits: EditSpec[]): Parameters<typeof classify>[0] {
  return {
    edits: edits.map((edit) => decodeVersionEdit(encodeEdit(edit), "test")),
    start: 0,
    end: 1,
  };
}

const state = new ManifestState("test");
state.apply(unit({ columnFamily: 1, addedColumnFamily: "one", logNumber: 4 }));
state.apply(unit({ logNumber: 5, addedTables: [table(10, 100, 200, 3), table(11, 201, 300, 4)] }));
const coverage = new SequenceCoverage();
coverage.add(3, 1n, 300n);
coverage.add(5, 301n, 400n);
coverage.add(6, 402n, 500n);

function kindOf(...edits: EditSpec[]): string {
  const result = classify(unit(...edits), {
    state,
    walCovers: (...range) => coverage.covers(...range),
  });
  return result.kind === "dependent" ? `dependent: ${result.reason}` : result.kind;
}

const deleted = (number: number): { level: number; number: number } => ({ level: 0, number });

test.each<[string, EditSpec[]]>([
  [
    "a flush of rows that are all in WALs",
    [{ logNumber: 8, previousLogNumber: 0, addedTables: [table(12, 310, 390)] }],
  ],
  [
    "an atomic flush",
    [
      { logNumber: 8, addedTables: [table(12, 310, 390)], remainingInGroup: 1 },
      { columnFamily: 1, logNumber: 8, addedTables: [table(13, 391, 400)], remainingInGroup: 0 },
    ],
  ],
  [
    "a flush with a blob file",
    [
      {
        logNumber: 8,
        addedTables: [{ ...table(12, 310, 390), oldestBlobFile: 14 }],
        addedBlobs: [{ number: 14, blobs: 1, bytes: 1 }],
      },
    ],
  ],
  ["a flush of nothing", [{ logNumber: 8, minLogNumberToKeep: 8 }]],
  [
    "a compaction",
    [{ deletedTables: [deleted(10), deleted(11)], addedTables: [table(12, 100, 300, 3)] }],
  ],
  [
    "a compaction to the last level, sequences zeroed",
    [{ deletedTables: [deleted(10)], addedTables: [table(12, 0, 0, 3)] }],
  ],
  [
    "a compaction of a release without epoch numbers",
    [{ deletedTables: [deleted(11)], addedTables: [table(12, 250, 260)] }],
  ],
  [
    "a file that changes level",
    [{ deletedTables: [deleted(11)], addedTables: [{ ...table(11, 201, 300, 4), level: 3 }] }],
  ],
  ["counters", [{ nextFileNumber: 40, lastSequence: 500n, maxColumnFamily: 1 }]],
  [
    "WALs added and deleted",
    [{ raw: new ByteWriter().varint(8200).prefixed(Uint8Array.of(9)).done() }],
  ],
])("%s is deferrable", (_name, edits) => {
  expect(kindOf(...edits)).toBe("deferrable");
});

test.each<[string, EditSpec[], string]>([
  [
    "a flush with a row outside the WALs in the middle",
    [{ logNumber: 8, addedTables: [table(12, 390, 410)] }],
    "not all are in WALs",
  ],
  [
    "a flush of rows outside the WALs",
    [{ logNumber: 8, addedTables: [table(12, 501, 510)] }],
    "not all are in WALs",
  ],
  [
    "a flush that may have merged a row outside the WALs into a later one",
    [{ logNumber: 8, addedTables: [table(12, 402, 500)] }],
    "not all are in WALs",
  ],
  [
    "a flush of rows whose numbers are only in a WAL that recovery skips",
    [{ logNumber: 8, addedTables: [table(12, 291, 300)] }],
    "not all are in WALs",
  ],
  [
    "a flush with the same log number",
    [{ logNumber: 5, addedTables: [table(12, 310, 390)] }],
    "the same log number",
  ],
  [
    "a flush of one family that is not covered in an atomic group",
    [
      { logNumber: 8, addedTables: [table(12, 310, 390)], remainingInGroup: 1 },
      { columnFamily: 1, logNumber: 8, addedTables: [table(13, 401, 401)], remainingInGroup: 0 },
    ],
    "table 13",
  ],
  ["an ingestion", [{ addedTables: [table(12, 301, 301)] }], "ingestion or import"],
  ["an ingestion with sequence 0", [{ addedTables: [table(12, 0, 0)] }], "ingestion or import"],
  [
    "an ingestion that replaces, with a new sequence",
    [{ deletedTables: [deleted(10)], addedTables: [table(12, 301, 301, 5)] }],
    "does not come from",
  ],
  [
    "an ingestion that replaces, with sequence 0 and a new epoch",
    [{ deletedTables: [deleted(11)], addedTables: [table(12, 0, 0, 5)] }],
    "does not come from",
  ],
  ["a deletion without an added table", [{ deletedTables: [deleted(10)] }], "none is added"],
  [
    "the deletion of a table that is not live",
    [{ deletedTables: [deleted(99)], addedTables: [table(12, 100, 100, 1)] }],
    "not live",
  ],
  ["a larger family number", [{ maxColumnFamily: 2 }], "largest column family number"],
  ["a family added", [{ columnFamily: 2, addedColumnFamily: "two" }], "column family two is added"],
  [
    "a family dropped",
    [{ columnFamily: 1, droppedColumnFamily: true }],
    "column family 1 is dropped",
  ],
  ["an edit of an unknown family", [{ columnFamily: 7, logNumber: 9 }], "unknown column family 7"],
  [
    "an unknown ignorable tag",
    [{ raw: new ByteWriter().varint(8300).prefixed("x").done() }],
    "unknown tags 8300",
  ],
  [
    "a low timestamp",
    [{ raw: new ByteWriter().varint(8198).prefixed("12345678").done() }],
    "low timestamp",
  ],
  ["a previous log number", [{ previousLogNumber: 3 }], "previous log number"],
])("%s is dependent", (_name, edits, reason) => {
  expect(kindOf(...edits)).toMatch(/^dependent: /);
  expect(kindOf(...edits)).toContain(reason);
});

test("a flush in a database without WALs is dependent", () => {
  const context = { state, walCovers: () => false };
  expect(classify(unit({ logNumber: 8, addedTables: [table(12, 310, 390)] }), context).kind).toBe(
    "dependent",
  );
});

const compaction = { deletedTables: [deleted(10)], addedTables: [table(12, 100, 200, 3)] };
const move = { deletedTables: [deleted(10)], addedTables: [table(10, 100, 200, 3)] };
const flush = { logNumber: 8, addedTables: [table(12, 310, 390)] };
const filterEdits = { compaction, move, flush };

test.each([
  { family: "default", name: "Expiry", isFactory: false, merges: false, waits: ["compaction"] },
  {
    family: "default",
    name: "Expiry",
    isFactory: true,
    merges: false,
    waits: ["compaction", "flush"],
  },
  { family: "default", name: "Declared", isFactory: true, merges: false, waits: [] },
  { family: "default", name: "SubKeyFilterFactory", isFactory: true, merges: false, waits: [] },
  { family: "default", name: "Declared", isFactory: true, merges: true, waits: ["compaction"] },
  { family: "one", name: "Expiry", isFactory: true, merges: true, waits: [] },
])(
  "the filter $name (factory: $isFactory, merges: $merges) of $family makes $waits dependent",
  ({ family, name, isFactory, merges, waits }) => {
    const options = { name: family, filters: [{ name, isFactory }], hasMergeOperator: merges };
    const filtered = new Map([[family, filterEffectOf(options, ["Declared"])]]);
    const dependent = Object.entries(filterEdits).filter(
      ([, edit]) =>
        classify(unit(edit), { state, walCovers: () => true, filtered }).kind === "dependent",
    );
    expect(dependent.map(([kind]) => kind)).toEqual(waits);
  },
);

test.each([
  ["__system__", "Rdb_compact_filter_factory", false],
  ["__system__", "Declared", true],
  ["default", "Rdb_compact_filter_factory", true],
])("beside a merge operator in %s, the filter %s affects merges: %s", (family, name, affects) => {
  const options = { name: family, filters: [{ name, isFactory: true }], hasMergeOperator: true };
  expect(filterEffectOf(options, ["Declared"]).affectsMerges).toBe(affects);
});
