import { describe, expect, test } from "@jest/globals";
import { snapshotKey } from "./format/entry.ts";
import { EMPTY_FILE_SET, type ReplicatedFile, type FileSet } from "./format/file-set.ts";
import {
  keptSnapshots,
  planTrim,
  retentionDefaults,
  type SnapshotSummary,
  type TrimInput,
} from "./trim.ts";

const hour = 3_600_000;
const sha256 = "ab".repeat(32);

function snapshot(slot: number, fields: Partial<SnapshotSummary> = {}): SnapshotSummary {
  const time = slot * hour;
  const summary = { slot, wallTimeMs: time, storedMs: time, oldestSlotNeeded: slot - 2, bases: [] };
  return { ...summary, ...fields };
}

function facts(fields: Partial<TrimInput> = {}, fileSet: Partial<FileSet> = {}): TrimInput {
  return {
    fileSet: {
      ...EMPTY_FILE_SET,
      position: { slot: 100, chain: sha256 },
      epoch: 5,
      claims: [0, 12],
      ...fileSet,
    },
    snapshots: [10, 20, 30, 40].map((slot) => snapshot(slot)),
    damaged: [],
    pinned: new Set(),
    listed: [],
    now: { wallMs: 100 * hour, storeMs: 100 * hour },
    executedThrough: -1,
    ...fields,
  };
}

const table = (key: string): ReplicatedFile => ({
  kind: "table",
  size: 1,
  sha256,
  key,
  permissions: 0,
});
const retention = { ...retentionDefaults, snapshots: 3 };

const kept = (windowMs: number, snapshots: number, all = facts()): number[] =>
  keptSnapshots(all, { ...retention, windowMs, snapshots }).map(({ slot }) => slot);

describe("the kept snapshots", () => {
  test.each([
    ["the newest", 0, 1, [40]],
    ["the newest few", 0, 3, [20, 30, 40]],
    ["all if there are no more", 0, 9, [10, 20, 30, 40]],
    ["at least one", 0, 0, [40]],
    ["those of the window and the one before it", 75 * hour, 1, [20, 30, 40]],
    ["exactly the start of the window", 70 * hour, 1, [20, 30, 40]],
    ["all if the window reaches back further", 1000 * hour, 1, [10, 20, 30, 40]],
    ["the newest if all are older than the window", 10 * hour, 1, [40]],
    ["the newest few if the window is shorter than that", 10 * hour, 2, [30, 40]],
  ])("are %s", (_what, windowMs, count, slots) => {
    expect(kept(windowMs, count)).toEqual(slots);
  });

  test.each([
    ["this member's clock", { wallMs: 148 * hour, storeMs: 100 * hour }],
    ["the store's clock", { wallMs: 100 * hour, storeMs: 148 * hour }],
  ])("are the same if %s is two days ahead", (_which, now) => {
    expect(kept(75 * hour, 1, facts({ now }))).toEqual([20, 30, 40]);
  });

  test("include those whose primary had a clock in 1970", () => {
    const snapshots = [10, 20, 30, 40].map((slot) => snapshot(slot, { wallTimeMs: slot }));
    expect(kept(75 * hour, 1, facts({ snapshots }))).toEqual([20, 30, 40]);
  });

  test("exclude those that are marked for deletion or can't be restored", () => {
    const trims = [{ slot: 90, throughSlot: -1, keys: [snapshotKey(40)] }];
    expect(kept(0, 2, facts({}, { trims }))).toEqual([20, 30]);
    expect(kept(0, 9, facts({}, { trimmedThrough: 20 }))).toEqual([30, 40]);
  });
});

describe("a trim", () => {
  test("names the slots that no kept snapshot needs and the snapshots that are not kept", () => {
    expect(planTrim(facts(), retention)).toEqual({
      type: "trim",
      fromSlot: 0,
      throughSlot: 17,
      keys: [snapshotKey(10)],
      executedThrough: -1,
    });
  });

  test("continues after the last trim, and is undefined if there is nothing new", () => {
    const trims = [{ slot: 90, throughSlot: 17, keys: [snapshotKey(10)] }];
    expect(planTrim(facts({}, { trimmedThrough: 17, trims }), retention)).toBeUndefined();
    const later = facts(
      { snapshots: [20, 30, 40, 50].map((slot) => snapshot(slot)), executedThrough: 90 },
      { trimmedThrough: 17 },
    );
    expect(planTrim(later, retention)).toMatchObject({
      fromSlot: 18,
      throughSlot: 27,
      keys: [snapshotKey(20)],
      executedThrough: 90,
    });
  });

  test("stops before the oldest slot that any kept snapshot needs", () => {
    const snapshots = [
      snapshot(20, { oldestSlotNeeded: 19 }),
      snapshot(30, { oldestSlotNeeded: 5 }),
      snapshot(40),
    ];
    expect(planTrim(facts({ snapshots }), retention)).toMatchObject({ throughSlot: 4 });
  });

  test("keeps the whole log while the first snapshot is in the retention window", () => {
    const window = { ...retention, windowMs: 95 * hour };
    expect(planTrim(facts(), window)).toBeUndefined();
    expect(planTrim(facts(), { ...retention, windowMs: 75 * hour })).toBeDefined();
  });

  test("is undefined without a restorable snapshot", () => {
    expect(planTrim(facts({ snapshots: [], damaged: [10, 20] }), retention)).toBeUndefined();
  });

  test("does not count corrupt snapshots as kept, and removes them when they expire", () => {
    const snapshots = [10, 20, 30].map((slot) => snapshot(slot));
    expect(planTrim(facts({ snapshots, damaged: [5, 40] }), retention)?.keys).toEqual([
      snapshotKey(5),
    ]);
  });

  test("names garbage only if the oldest kept snapshot does not refer to it", () => {
    const garbage = new Map([
      ["tables/1/db/a", 20],
      ["tables/1/db/b", 21],
      ["tables/1/db/c", 5],
    ]);
    const keys = planTrim(facts({}, { garbage }), retention)?.keys;
    expect(keys).toContain("tables/1/db/a");
    expect(keys).not.toContain("tables/1/db/b");
    expect(keys).toContain("tables/1/db/c");
  });

  test("never names objects that are pinned, in use, or marked already", () => {
    const garbage = new Map(["a", "b", "c"].map((name) => [`tables/1/db/${name}`, 5]));
    const all = facts(
      { pinned: new Set(["tables/1/db/a"]), listed: ["tables/1/db/d", "tables/2/db/e"] },
      {
        garbage,
        files: new Map([["db/d", table("tables/1/db/d")]]),
        trims: [
          { slot: 50, throughSlot: 17, keys: ["tables/1/db/b", "tables/2/db/e", snapshotKey(10)] },
        ],
      },
    );
    expect(planTrim(all, retention)?.keys).toEqual(["tables/1/db/c"]);
  });

  test("names chunks that this epoch has given up", () => {
    const all = facts({ abandoned: ["tables/5/_extra/file"] });
    expect(planTrim(all, retention)?.keys).toContain("tables/5/_extra/file");
  });

  test("names base objects that only expired snapshots refer to", () => {
    const snapshots = [
      snapshot(8, { bases: ["tables/5/db/old", "tables/5/db/kept", "tables/5/db/fileSet"] }),
      snapshot(20, { bases: ["tables/5/db/other"] }),
      snapshot(30, { bases: ["tables/5/db/kept"] }),
      snapshot(40),
    ];
    const base = { size: 1, parts: [{ key: "tables/5/db/fileSet", size: 1, sha256 }] };
    const files = new Map<string, ReplicatedFile>([
      ["db/1.log", { kind: "append", crc32c: 7, size: 2, firstSlot: 9, base }],
    ]);
    expect(planTrim(facts({ snapshots }, { files }), retention)?.keys).toEqual([
      snapshotKey(8),
      "tables/5/db/old",
    ]);
  });

  test("names unused uploads of earlier epochs only", () => {
    const listed = [
      "tables/4/db/lost",
      "tables/5/db/now",
      "tables/6/db/later",
      "tables/x/db/odd",
      "tables/4/db/garbage",
    ];
    const garbage = new Map([["tables/4/db/garbage", 35]]);
    expect(planTrim(facts({ listed }, { garbage }), retention)?.keys).toEqual([
      snapshotKey(10),
      "tables/4/db/lost",
    ]);
  });

  test("leaves an upload of an earlier epoch that the file set lists", () => {
    const key = "tables/4/db/inherited";
    const uploads = new Map([[key, { key, size: 1, sha256, slot: 5 }]]);
    expect(planTrim(facts({ listed: [key] }, { uploads }), retention)?.keys).not.toContain(key);
  });

  test("has a limited size", () => {
    const garbage = new Map(
      Array.from({ length: 25_000 }, (_, number) => [`tables/1/db/${number}`, 5] as const),
    );
    expect(planTrim(facts({}, { garbage }), retention)?.keys).toHaveLength(10_000);
  });
});
