import { expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import type { Operation } from "../../log/format/entry.ts";
import type { EditSpec, TableSpec } from "../../rocksdb/testing/manifest-writer.ts";
import { brief, put, WrittenLog } from "./testing/written-log.ts";
import { countLaterWrites } from "./write-counts.ts";

const table = (number: number): TableSpec => ({
  number,
  smallestSequence: 1n,
  largestSequence: 1n,
});
const deletedTables = [{ level: 0, number: 5 }];
const compaction: EditSpec = { deletedTables, addedTables: [table(6)] };
const copyWith = (...addedTables: TableSpec[]): EditSpec => ({
  logNumber: 3,
  addedTables,
  lastSequence: 1n,
});

/**
 * What happens to table 5: the number of the MANIFEST, its edits, and the reason of the gap with
 * and without a compaction filter.
 */
const events: Readonly<Record<string, readonly [number, EditSpec[], string?, string?]>> = {
  "a compaction": [1, [compaction], "compacted"],
  "a move to another level": [1, [{ deletedTables, addedTables: [table(5)] }]],
  "a deletion of the table": [1, [{ deletedTables }], "compacted", "compacted"],
  "a compaction that only the next MANIFEST shows": [7, [copyWith(table(6))], "compacted"],
  "a deletion that only the next MANIFEST shows": [7, [copyWith()], "compacted", "compacted"],
  "a new MANIFEST with the same table": [7, [copyWith(table(5))]],
  "a compaction and an ingestion": [
    1,
    [compaction, { addedTables: [table(8)] }],
    "ingested",
    "ingested",
  ],
};
const cells = Object.entries(events).flatMap(([event, [manifest, edits, filtered, plain]]) => [
  { event, manifest, edits, family: "default", reason: filtered },
  { event, manifest, edits, family: "another", reason: plain },
]);

test.each(cells)(
  "$event gives the gap $reason if the column family $family has a compaction filter",
  async ({ manifest, edits, family, reason }) => {
    const log = await WrittenLog.create();
    const bytes = Buffer.from(`[CFOptions "${family}"]\n  compaction_filter=Expiry\n`);
    const options: Operation = {
      type: "write",
      file: "db/OPTIONS-000004",
      permissions: 0o644,
      bytes,
    };
    await log.write([options], log.batch(2, 1, [put("key")]));
    await log.write(log.manifest(1, [copyWith(table(5))]));
    await log.snapshot(3);
    await log.write(log.manifest(manifest, edits));

    const gaps = reason === undefined ? [] : [`4 gap ${reason}`];
    expect(brief(await log.read())).toEqual(["2 default put #1 key v", ...gaps]);
    expect(brief(await log.read({ start: { kind: "slot", slot: 3 } }))).toEqual(gaps);
  },
);

test.each([
  { option: "compaction_style=kCompactionStyleLevel", level: 0, gaps: [] },
  { option: "compaction_style=kCompactionStyleLevel", level: 1, gaps: ["4 gap compacted"] },
  { option: "compaction_style=kCompactionStyleFIFO", level: 0, gaps: ["4 gap compacted"] },
  { option: "compaction_filter=Expiry", level: 0, gaps: ["4 gap compacted"] },
])(
  "with $option, the removal of two tables from level $level gives $gaps, and no count",
  async ({ option, level, gaps }) => {
    const log = await WrittenLog.create();
    const bytes = Buffer.from(`[CFOptions "default"]\n  ${option}\n`);
    const file = "db/OPTIONS-000004";
    await log.write(
      [{ type: "write", file, permissions: 0o644, bytes }],
      log.batch(2, 1, [put("key")]),
    );
    await log.write(log.manifest(1, [copyWith({ ...table(5), level }, { ...table(6), level })]));
    await log.write(
      log.manifest(1, [{ deletedTables: [5, 6].map((number) => ({ level, number })) }]),
    );
    expect(brief(await log.read())).toEqual(["2 default put #1 key v", ...gaps]);

    const deps = { clock: new SystemClock(), open: () => log.deps };
    const range = { after: log.fileSets.get(3)!.position, throughSlot: 4, msMax: 60_000 };
    const counts = await countLaterWrites(deps, range, new AbortController().signal);
    expect(counts).toEqual({
      puts: 0,
      deletes: 0,
      ranges: 0,
      gaps: 0,
      isLate: false,
      hasUndo: false,
    });
  },
);
