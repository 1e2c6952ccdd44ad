import { describe, expect, test } from "@jest/globals";
import { snapshotKey } from "../../log/format/entry.ts";
import { recordType } from "../../rocksdb/record-framing.ts";
import { prepared, type BatchOperation } from "../../rocksdb/testing/batch-builder.ts";
import { ByteWriter } from "../../rocksdb/testing/bytes.ts";
import type { EditSpec, TableSpec } from "../../rocksdb/testing/manifest-writer.ts";
import { cursorOf } from "./change-cursor.ts";
import { brief, put, WrittenLog } from "./testing/written-log.ts";

const table = (number: number, first: number, last: number): TableSpec => ({
  number,
  smallestSequence: BigInt(first),
  largestSequence: BigInt(last),
});
/** Also the copy of a column family with which a MANIFEST begins. */
const flush = (logNumber: number, ...addedTables: TableSpec[]): EditSpec => ({
  logNumber,
  addedTables,
  lastSequence: addedTables.at(-1)?.largestSequence ?? 0n,
});
const ingest = (added: TableSpec): EditSpec => ({ addedTables: [added] });
const addFamily = (id: number, name: string): EditSpec => ({
  columnFamily: id,
  addedColumnFamily: name,
  logNumber: 0,
});
const commit = (name: string): BatchOperation[] => [{ type: "commit", name }];
const merge = (key: string): BatchOperation => ({ type: "merge", key, value: "v" });
const raw = (sequence: number, count: number): ByteWriter =>
  new ByteWriter().fixed64(BigInt(sequence)).fixed32(count);
const WAL_2 = "db/000002.log";

/** Each begins in slot 2, and returns the lines that it must give. */
type History = (log: WrittenLog) => Promise<readonly string[]>;

const rows: Record<string, History> = {
  "each kind of operation": async (log) => {
    await log.write(
      log.batch(2, 1, [
        { type: "noop" },
        put(""),
        { type: "delete", key: Uint8Array.of(0, 0xff, 0x20) },
        { type: "logData", value: "note" },
        { type: "singleDelete", key: "s" },
        merge("m"),
        { type: "deleteRange", key: "a", value: "c" },
      ]),
      log.batch(2, 6, []),
    );
    const entity = new ByteWriter().varint(1).varint(2).prefixed("").varint(1).prefixed("c");
    const columns = entity.varint(2).raw(Buffer.from("xyz")).done();
    const batch = raw(6, 2).byte(0x16).prefixed("wide").prefixed(columns);
    await log.write(log.batch(2, 6, batch.byte(0x18).prefixed("t").prefixed("v12345678").done()));
    return [
      '2 default put #1 "" v',
      "2 default delete #2 \\x00\\xff\\x20",
      "2 - logData note",
      "2 default delete #3 s",
      "2 default merge #4 m v",
      "2 default deleteRange #5 a c",
      '3 default put #6 wide ""=x c=yz',
      "3 default put #7 t v",
    ];
  },
  "timestamps from the WAL, the comparator and the commit": async (log) => {
    const sizes = new ByteWriter().fixed32(1).byte(2).byte(0).done();
    const comparator = "leveldb.BytewiseComparator.u64ts";
    await log.write(
      log.manifest(1, [addFamily(1, "new"), { ...addFamily(2, "old"), comparator }]),
      log.batch(2, 1, [put("plain")]),
      log.record(2, (writer) => writer.special(recordType.timestampSizes, sizes)),
    );
    const range = { type: "deleteRange", key: "a11", value: "b11", columnFamily: 1 } as const;
    await log.write(log.batch(2, 2, [put("k11", 1), range, put("k12345678", 2)]));
    await log.write(log.batch(2, 5, prepared("x", [put("p00", 1), put("q")])));
    await log.write(log.batch(3, 5, raw(5, 0).byte(0x15).prefixed("22").prefixed("x").done()));
    return [
      "2 default put #1 plain v",
      "3 new put #2 k @3131 v",
      "3 new deleteRange #3 a b @3131",
      "3 old put #4 k @3132333435363738 v",
      "5 new put #5 p @3232 v",
      "5 default put #6 q v",
    ];
  },
  "transactions across WALs and epochs, with a name that is used again": async (log) => {
    await log.write(log.batch(2, 1, [...prepared("x", [put("a")]), put("b")]));
    await log.write(log.batch(2, 2, prepared("y", [put("c"), put("d")])));
    await log.entry("claim");
    await log.write(log.batch(3, 2, [{ type: "rollback", name: "x" }]));
    await log.write(log.batch(3, 2, prepared("x", [put("e")])));
    await log.write(log.batch(4, 2, [put("f"), ...commit("y"), ...commit("x"), put("g")]));
    return ["2 default put #1 b v"].concat(
      ["f", "c", "d", "e", "g"].map((key, index) => `7 default put #${index + 2} ${key} v`),
    );
  },
  "a column family that is dropped and created again": async (log) => {
    await log.write(log.batch(2, 1, [put("a", 1)]), log.manifest(1, [addFamily(1, "f")]));
    await log.write(log.batch(2, 2, prepared("x", [put("b", 1), put("c")])));
    await log.write(
      log.batch(2, 2, [put("d", 1), put("e", 2)]),
      log.manifest(1, [{ columnFamily: 1, droppedColumnFamily: true }, addFamily(2, "f")]),
    );
    await log.write(log.batch(2, 4, commit("x")));
    await log.write(log.manifest(5, [flush(0)]));
    return [
      "2 f put #1 a v",
      "4 f dropColumnFamily",
      "4 f put #3 e v",
      "5 default put #5 c v",
      "6 f dropColumnFamily",
    ];
  },
  "a group that a claim discards, and one with a heartbeat": async (log) => {
    await log.write(log.batch(2, 1, prepared("x", [put("a")])));
    await log.entry("wal", log.batch(3, 1, [...commit("x"), put("lost")]), true);
    await log.entry("claim");
    log.forget("db/000003.log");
    await log.entry("wal", log.batch(3, 1, [put("b")]), true);
    await log.entry("heartbeat");
    await log.write(log.batch(3, 2, commit("x")));
    return ["7 default put #1 b v", "7 default put #2 a v"];
  },
  "a discarded group that continues a WAL": async (log) => {
    await log.write(log.batch(2, 1, [put("a")]));
    const next = log.batch(2, 2, [put("b")]);
    await log.entry(
      "wal",
      next.map((each) => ({ ...each, bytes: Buffer.from("noise") })),
      true,
    );
    await log.entry("claim");
    await log.write(next);
    await log.write(log.batch(2, 3, [put("c")]));
    return ["2 default put #1 a v", "5 default put #2 b v", "6 default put #3 c v"];
  },
};

/** Lines of rows are left out. */
const gaps: Record<string, History> = {
  "none for flushes, compactions and their WALs in one group": async (log) => {
    await log.write(log.batch(2, 1, [put("a"), put("b")]));
    await log.write(log.remove(WAL_2), log.manifest(1, [flush(3, table(10, 1, 2))]));
    await log.write(log.manifest(1, [flush(4, table(11, 3, 3))]), log.batch(3, 3, [put("c")]));
    const deletedTables = [10, 11].map((number) => ({ level: 0, number }));
    await log.write(log.manifest(1, [{ deletedTables, addedTables: [table(12, 0, 0)] }]));
    return [];
  },
  "one for each ingestion, and none for the flush around it": async (log) => {
    await log.write(log.manifest(1, [ingest(table(9, 0, 0))]), log.batch(2, 1, [put("a")]));
    await log.write(log.manifest(1, [ingest(table(10, 2, 2))]));
    await log.write(log.batch(2, 3, [put("b")]));
    await log.write(log.manifest(1, [flush(3, table(11, 1, 3))]));
    return ["2 gap ingested", "3 gap ingested"];
  },
  ...Object.fromEntries(
    Object.entries({ first: [2, 3], middle: [1, 3], last: [1, 2] }).map(([where, logged]) => [
      `at the flush if the ${where} write is in no WAL`,
      async (log: WrittenLog) => {
        for (const sequence of logged) await log.write(log.batch(2, sequence, [put("a")]));
        await log.write(log.remove(WAL_2), log.manifest(1, [flush(3, table(10, 1, 3))]));
        await log.write(log.batch(3, 4, [put("b")]));
        await log.write(log.manifest(1, [flush(4, table(11, 4, 4))]));
        return ["4 gap notInWal"];
      },
    ]),
  ),
  "for an operand that the flush has merged into a later one": async (log) => {
    await log.write(log.batch(2, 1, [merge("a")]));
    await log.write(log.remove(WAL_2), log.manifest(1, [flush(3, table(10, 1, 1))]));
    await log.write(log.batch(3, 3, [merge("a")]));
    await log.write(log.manifest(1, [flush(4, table(11, 3, 3))]));
    return ["5 gap notInWal"];
  },
  "for such an operand before the flush of another column family": async (log) => {
    await log.write(log.manifest(1, [addFamily(1, "f")]), log.batch(2, 2, [put("b", 1)]));
    await log.write(log.manifest(1, [{ ...flush(3, table(10, 2, 2)), columnFamily: 1 }]));
    await log.write(log.batch(3, 3, [merge("a")]));
    await log.write(log.manifest(1, [flush(4, table(11, 3, 3))]));
    return ["5 gap notInWal"];
  },
  "none for an operand after a deleted WAL that ends in another column family": async (log) => {
    await log.write(log.manifest(1, [addFamily(1, "f")]), log.batch(2, 1, [put("a"), put("b", 1)]));
    await log.write(log.manifest(1, [flush(3, table(10, 1, 1))]));
    await log.write(log.batch(3, 3, [merge("a"), put("c", 1)]));
    const other = { ...flush(4, table(11, 2, 4)), columnFamily: 1 };
    await log.write(log.remove(WAL_2), log.manifest(1, [other]));
    await log.write(log.manifest(1, [flush(4, table(12, 3, 3))]));
    return [];
  },
  "for a write without a WAL that only a new MANIFEST has, in a compaction": async (log) => {
    await log.write(log.manifest(1, [addFamily(1, "f")]), log.batch(2, 1, [put("a"), put("b")]));
    await log.write(log.remove(WAL_2), log.manifest(1, [flush(3, table(10, 1, 2))]));
    const other = { ...flush(4, table(11, 4, 4)), columnFamily: 1 };
    await log.write(log.batch(3, 4, [put("c", 1)]), log.manifest(1, [other]));
    const compacted = { ...flush(5, table(13, 0, 0)), lastSequence: 4n };
    await log.write(log.manifest(6, [compacted, { ...other, addedColumnFamily: "f" }]));
    return ["5 gap notInWal"];
  },
  "for each flush of a database without a WAL": async (log) => {
    await log.write(log.manifest(1, [flush(2, table(10, 1, 5))]));
    await log.write(log.manifest(1, [flush(2, table(11, 6, 9))]));
    await log.write(log.manifest(3, [flush(2, table(12, 0, 0), table(13, 10, 11))]));
    return ["2 gap notInWal", "3 gap notInWal", "4 gap notInWal"];
  },
  ...Object.fromEntries(
    Object.entries({ none: 5, one: 4 }).map(([count, first]) => [
      `${count} after a commit whose prepare record is deleted`,
      async (log: WrittenLog) => {
        await log.write(
          log.manifest(1, [addFamily(1, "f")]),
          log.batch(2, 1, prepared("x", [put("a"), put("b")])),
        );
        await log.write(log.batch(3, 1, [put("c", 1)]), log.batch(3, 2, commit("x")));
        await log.write(log.batch(3, 5, [put("d", 1)]));
        await log.write(log.remove(WAL_2), log.manifest(1, [flush(3, table(10, 2, 3))]));
        const added = table(11, first === 5 ? 1 : first, 5);
        await log.write(log.manifest(1, [{ ...flush(4, added), columnFamily: 1 }]));
        return first === 5 ? [] : ["6 gap notInWal"];
      },
    ]),
  ),
  "for a commit whose prepare record is in no WAL of the log": async (log) => {
    await log.write(log.batch(3, 1, commit("x")));
    return ["2 gap notInWal"];
  },
  ...Object.fromEntries(
    (
      [
        ["the same tables", [flush(3, table(10, 1, 1))], undefined],
        ["a flush", [flush(4, table(10, 1, 1), table(11, 2, 3))], undefined],
        ["a recovery", [flush(3, table(10, 1, 1)), flush(4, table(11, 2, 3))], undefined],
        ["a compaction", [{ ...flush(4, table(12, 0, 0)), lastSequence: 3n }], undefined],
        ["a partial compaction", [flush(4, table(12, 0, 3))], undefined],
        ["a flush of more", [flush(4, table(10, 1, 1), table(11, 2, 4))], "notInWal"],
        ["a compaction of more", [{ ...flush(4, table(12, 0, 0)), lastSequence: 4n }], "notInWal"],
        ["a compaction that leaves nothing", [{ ...flush(4), lastSequence: 4n }], "notInWal"],
        ["an ingestion in its copy", [flush(3, table(11, 0, 0), table(10, 1, 1))], "ingested"],
        ["an ingestion after it", [flush(3, table(10, 1, 1)), ingest(table(11, 0, 0))], "ingested"],
        ["an older state", [flush(0)], "replaced"],
      ] as const
    ).map(([what, edits, reason]) => [
      `${reason === undefined ? "none" : "one"} for a new MANIFEST with ${what}`,
      async (log: WrittenLog) => {
        await log.write(log.batch(2, 1, [put("a")]));
        await log.write(log.remove(WAL_2), log.manifest(1, [flush(3, table(10, 1, 1))]));
        await log.write(log.batch(3, 2, [put("b"), put("c")]));
        await log.write(log.remove("db/MANIFEST-000001"), log.manifest(5, edits));
        return reason === undefined ? [] : [`5 gap ${reason}`];
      },
    ]),
  ),
};

const databases: Record<string, History> = {
  "a restore in place is a gap, and brings back prepared transactions": async (log) => {
    const target = () => [
      ...log.manifest(1, [{ logNumber: 0 }, addFamily(1, "f")]),
      ...log.batch(2, 1, [put("a"), ...prepared("x", [put("old", 1)])]),
      ...log.manifest(1, [{ logNumber: 0 }], "other"),
      ...log.batch(2, 1, [put("o")], "other"),
    ];
    await log.write(log.remove(), target());
    await log.write(log.batch(2, 2, [...commit("x"), ...prepared("x", [put("new")])]));
    await log.write(log.remove("other/CURRENT", "other/MANIFEST-000001", "other/000002.log"));
    await log.write(log.manifest(1, [{ columnFamily: 1, droppedColumnFamily: true }]));
    await log.write(log.remove(), target());
    await log.write(log.batch(2, 2, [put("b"), ...commit("x")]));
    await log.write(log.manifest(1, [flush(3, table(10, 1, 2))]));
    return [
      "2 gap replaced",
      "2 gap replaced",
      "3 f put #2 old v",
      "4 gap removed",
      "5 f dropColumnFamily",
      "6 gap replaced",
      "6 gap replaced",
      "7 default put #2 b v",
      "7 f put #3 old v",
    ];
  },
  "a new database is a gap only if it has rows that no WAL shows": async (log) => {
    await log.write(log.manifest(1, [flush(0)], "a"), log.batch(2, 1, [put("a")], "a"));
    await log.write(
      log.manifest(1, [flush(3, table(10, 1, 5))], "b"),
      log.batch(3, 6, [put("b")], "b"),
    );
    return ["2 default put #1 a v", "3 default put #6 b v", "3 gap notInWal"];
  },
};

describe.each([
  ["rows", rows, [{}, { compressed: true }]],
  ["gaps", gaps, [{ recyclable: true }]],
  ["databases", databases, [{}]],
])("%s", (group, histories, styles) => {
  const cases = Object.keys(histories).flatMap((name) => styles.map((s) => [name, s] as const));

  test.each(cases)("%s, from every cursor and snapshot (%j)", async (name, style) => {
    const log = await WrittenLog.create(style);
    const expected = await histories[name]!(log);
    const all = await log.read();
    expect(brief(all).filter((line) => group !== "gaps" || line.includes(" gap "))).toEqual(
      expected,
    );
    for (const [slot, { position }] of log.fileSets) {
      const rest = all.filter((change) => change.slot > slot);
      for (const baseShare of [undefined, 0, 0.5, 1]) {
        if (baseShare !== undefined) await log.snapshot(slot, baseShare);
        const resumed = await log.read({ start: { kind: "cursor", cursor: cursorOf(position) } });
        expect(resumed.filter((change) => change.slot > slot)).toEqual(rest);
        expect(resumed.at(-1)).toEqual(all.at(-1));
      }
      await log.store.delete(snapshotKey(slot), {});
    }
    expect(log.logger.lines).toEqual([]);
  });
});
