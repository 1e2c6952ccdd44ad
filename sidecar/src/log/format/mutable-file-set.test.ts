import { crc32c } from "../../rocksdb/crc32c.ts";
import { describe, expect, test } from "@jest/globals";
import type { EntryKind, Operation, ReadEntry, SequenceRange } from "./entry.ts";
import {
  MutableFileSet,
  objectKeysOf,
  oldestSlotNeeded,
  withChecksum,
} from "./mutable-file-set.ts";
import { fileSetToJson } from "./file-set-json.ts";
import { EMPTY_FILE_SET, type FileSet } from "./file-set.ts";

const sha256 = "cd".repeat(32);

interface Line {
  readonly kind: EntryKind;
  readonly operations?: readonly Operation[];
  readonly more?: boolean;
  readonly sequences?: readonly SequenceRange[];
}

function append(file: string, offset: number, length: number): Operation {
  return { type: "append", file, offset, bytes: new Uint8Array(length) };
}

function table(file: string, key: string): Operation {
  return { type: "table", file, permissions: 0o644, size: 9, sha256, key };
}

function write(file: string, text: string): Operation {
  return { type: "write", file, permissions: 0o644, bytes: Buffer.from(text) };
}

const remove = (file: string): Operation => ({ type: "remove", file });
const claim: Line = { kind: "claim" };
const heartbeat: Line = { kind: "heartbeat" };
const wal = (...operations: Operation[]): Line => ({ kind: "wal", operations });
const part = (...operations: Operation[]): Line => ({ kind: "wal", operations, more: true });
const trim = (
  through: number,
  keys: readonly string[] = [],
  executedThrough = -1,
  from = 0,
): Line => ({
  kind: "trim",
  operations: [{ type: "trim", fromSlot: from, throughSlot: through, keys, executedThrough }],
});

/** Makes a log from the lines: slots from 0, and a new epoch with each claim. */
function historyOf(lines: readonly Line[]): ReadEntry[] {
  let epoch = 0;
  return lines.map(({ kind, operations = [], more = false, sequences = [] }, slot) => {
    if (kind === "claim") epoch++;
    const writer = { member: "m", nonce: "00" };
    return {
      header: {
        version: 1,
        cluster: "c",
        slot,
        epoch,
        kind,
        previous: "",
        writer,
        wallTimeMs: 0,
        more,
        sequences,
      },
      operations,
      position: { slot, chain: `chain ${slot}` },
      size: 1,
    };
  });
}

function apply(lines: readonly Line[], state: FileSet = EMPTY_FILE_SET): MutableFileSet {
  const fileSet = new MutableFileSet(state);
  for (const entry of historyOf(lines)) fileSet.push(entry);
  return fileSet;
}

const text = (fileSet: MutableFileSet): string => JSON.stringify(fileSetToJson(fileSet.state()));

describe("a file set", () => {
  test("has the files from the entries", () => {
    const fileSet = apply([
      claim,
      wal(append("db/1.log", 0, 10), write("db/CURRENT", "a")),
      wal(append("db/1.log", 10, 5), table("db/2.sst", "tables/1/db/2"), {
        type: "directory",
        file: "@extra/d",
        permissions: 0o700,
      }),
      wal(write("db/CURRENT", "b"), append("db/3.log", 0, 1)),
      wal(remove("db/1.log")),
    ]);
    expect([...fileSet.files.keys()].toSorted()).toEqual([
      "@extra/d",
      "db/2.sst",
      "db/3.log",
      "db/CURRENT",
    ]);
    expect(fileSet.files.get("db/3.log")).toMatchObject({ kind: "append", size: 1, firstSlot: 3 });
    expect(fileSet.files.get("db/CURRENT")).toEqual({
      kind: "small",
      permissions: 0o644,
      bytes: new Uint8Array(Buffer.from("b")),
    });
    expect(fileSet.files.get("db/2.sst")).toMatchObject({
      kind: "table",
      key: "tables/1/db/2",
      sha256,
      size: 9,
    });
    expect(fileSet.position).toEqual({ slot: 4, chain: "chain 4" });
    expect(oldestSlotNeeded(fileSet.state())).toBe(3);
    expect(objectKeysOf(fileSet.state())).toEqual(new Set(["tables/1/db/2"]));
  });

  test("has the claims and the last sequence number of each database", () => {
    const fileSet = apply([
      claim,
      {
        kind: "wal",
        operations: [append("a/1.log", 0, 1)],
        sequences: [{ database: "a", first: "1", last: "7" }],
      },
      claim,
      {
        kind: "wal",
        operations: [append("b/1.log", 0, 1)],
        sequences: [{ database: "b", first: "2", last: "3" }],
      },
    ]).state();
    expect(fileSet.sequences).toEqual(
      new Map([
        ["a", "7"],
        ["b", "3"],
      ]),
    );
    expect(fileSet.claims).toEqual([0, 2]);
    expect(fileSet.epoch).toBe(2);
  });

  test("returns a copy of its state", () => {
    const fileSet = apply([claim, wal(append("db/1.log", 0, 1))]);
    const state = fileSet.state();
    const [, , next] = historyOf([
      claim,
      heartbeat,
      wal(append("db/1.log", 1, 1), write("db/CURRENT", "x")),
    ]);
    if (next !== undefined) fileSet.push(next);
    expect(state.files.size).toBe(1);
    expect(state.files.get("db/1.log")).toMatchObject({ size: 1 });
  });

  test("copies the bytes of small files", () => {
    const bytes = Buffer.from("abc");
    const fileSet = apply([
      claim,
      wal({ type: "write", file: "db/CURRENT", permissions: 0, bytes }),
    ]);
    bytes.fill(0);
    expect(fileSet.files.get("db/CURRENT")).toMatchObject({
      bytes: new Uint8Array(Buffer.from("abc")),
    });
  });
});

const begun: readonly Line[] = [
  claim,
  wal(append("db/1.log", 0, 10), table("db/2.sst", "tables/1/db/2"), write("db/CURRENT", "x")),
];

const impossible: readonly (readonly [string, Line, RegExp])[] = [
  ["appends behind the end", wal(append("db/1.log", 11, 1)), /at 11, which has 10/],
  ["appends before the end", wal(append("db/1.log", 9, 1)), /at 9, which has 10/],
  ["creates a file with an offset", wal(append("db/9.log", 1, 1)), /at 1, which has 0/],
  ["appends to a table", wal(append("db/2.sst", 9, 1)), /not a WAL or MANIFEST/],
  ["appends to a small file", wal(append("db/CURRENT", 1, 1)), /not a WAL or MANIFEST/],
  ["replaces a WAL by a small file", wal(write("db/1.log", "x")), /can only grow/],
  ["replaces a WAL by a table", wal(table("db/1.log", "tables/1/db/3")), /can only grow/],
  ["removes a missing file", wal(remove("db/3.log")), /does not exist/],
  ["removes a file twice", wal(remove("db/1.log"), remove("db/1.log")), /does not exist/],
  ["deletes an object in use", trim(0, ["tables/1/db/2"]), /in use/],
  ["trims later slots", trim(2), /trims slots 0 to 2/],
];

describe("an entry that", () => {
  test.each(impossible)("%s is rejected", (_what, line, reason) => {
    const fileSet = apply(begun);
    const before = text(fileSet);
    const last = historyOf([...begun, line]).at(-1) as ReadEntry;
    expect(() => fileSet.push(last)).toThrow(reason);
    expect(() => fileSet.push(last)).toThrow(
      expect.objectContaining({ code: "HistoryInvalid", kind: "corrupt" }),
    );
    expect(text(fileSet)).toBe(before);
  });

  test("fails at its last operation changes nothing", () => {
    const fileSet = apply(begun);
    const before = text(fileSet);
    const operations = [
      remove("db/2.sst"),
      table("db/3.sst", "tables/1/db/3"),
      append("db/1.log", 10, 3),
      append("db/4.log", 0, 1),
      write("db/CURRENT", "y"),
      remove("db/nothing"),
    ];
    expect(() =>
      fileSet.push(historyOf([...begun, wal(...operations)]).at(-1) as ReadEntry),
    ).toThrow(/does not exist/);
    expect(text(fileSet)).toBe(before);
    const trims = historyOf([
      ...begun,
      {
        kind: "trim",
        operations: [...(trim(0, ["x"]).operations ?? []), ...(trim(9).operations ?? [])],
      },
    ]);
    const other = apply(begun);
    expect(() => other.push(trims.at(-1) as ReadEntry)).toThrow(/trims slots/);
    expect(text(other)).toBe(before);
  });

  test.each([
    ["has a later epoch without a claim", 2, "wal" as const],
    ["has an earlier epoch", 0, "wal" as const],
    ["claims the same epoch", 1, "claim" as const],
    ["skips an epoch", 3, "claim" as const],
  ])("%s is rejected", (_what, epoch, kind) => {
    const fileSet = apply(begun);
    const entry = historyOf([...begun, { kind }]).at(-1);
    if (entry === undefined) throw new Error("no entry");
    const changed = { ...entry, header: { ...entry.header, epoch } };
    expect(() => fileSet.push(changed)).toThrow(
      expect.objectContaining({ code: "HistoryInvalid", kind: "corrupt" }),
    );
  });

  test("was already applied is rejected", () => {
    const fileSet = apply(begun);
    expect(() => fileSet.push(historyOf(begun)[1] as ReadEntry)).toThrow(/already applied/);
  });
});

describe("a group", () => {
  test("takes effect with its last entry, also with heartbeats in between", () => {
    const lines = [
      claim,
      part(append("db/1.log", 0, 1)),
      heartbeat,
      part(append("db/1.log", 1, 1)),
      wal(append("db/1.log", 2, 1)),
    ];
    const fileSet = new MutableFileSet(EMPTY_FILE_SET);
    const took = historyOf(lines).map((entry) => {
      const slots = fileSet.push(entry).map(({ header }) => header.slot);
      return { slots, at: fileSet.position.slot, files: fileSet.files.size };
    });
    expect(took).toEqual([
      { slots: [], at: 0, files: 0 },
      { slots: [], at: 0, files: 0 },
      { slots: [2], at: 0, files: 0 },
      { slots: [], at: 0, files: 0 },
      { slots: [1, 3, 4], at: 4, files: 1 },
    ]);
    expect(fileSet.files.get("db/1.log")).toMatchObject({ kind: "append", size: 3, firstSlot: 1 });
  });

  test("never takes effect if a claim comes first", () => {
    const fileSet = apply([
      claim,
      part(append("db/1.log", 0, 5)),
      claim,
      wal(append("db/1.log", 0, 1)),
    ]);
    expect(fileSet.files.get("db/1.log")).toMatchObject({ kind: "append", size: 1, firstSlot: 3 });
    expect(fileSet.position.slot).toBe(3);
  });

  test("changes nothing if it fails", () => {
    const fileSet = apply([claim, wal(append("db/1.log", 0, 1)), part(append("db/1.log", 1, 1))]);
    const before = text(fileSet);
    const last = historyOf([claim, claim, claim, wal(append("db/1.log", 1, 1))]).at(
      -1,
    ) as ReadEntry;
    expect(() => fileSet.push({ ...last, header: { ...last.header, epoch: 1 } })).toThrow(
      /at 1, which has 2/,
    );
    expect(text(fileSet)).toBe(before);
  });

  test("is read again from its start after a restart", () => {
    const lines = [
      claim,
      wal(append("db/1.log", 0, 1)),
      part(append("db/1.log", 1, 1)),
      trim(0),
      wal(append("db/1.log", 2, 1)),
      heartbeat,
    ];
    const whole = text(apply(lines));
    for (let stop = 0; stop <= lines.length; stop++) {
      const fileSet = new MutableFileSet(apply(lines.slice(0, stop)).state());
      const from = fileSet.position.slot;
      for (const entry of historyOf(lines)) if (entry.header.slot > from) fileSet.push(entry);
      expect(text(fileSet)).toBe(whole);
    }
  });
});

describe("garbage", () => {
  test("is an object that no file uses any more, with the slot of the removal", () => {
    const lines = [
      claim,
      wal(table("db/1.sst", "k"), table("db/2.sst", "k")),
      wal(remove("db/1.sst")),
      heartbeat,
      wal(remove("db/2.sst")),
    ];
    expect(apply(lines.slice(0, 4)).state().garbage).toEqual(new Map());
    expect(apply(lines).state().garbage).toEqual(new Map([["k", 4]]));
  });

  test("is not an object that another file still uses", () => {
    const same = apply([claim, wal(table("db/1.sst", "k")), wal(table("db/1.sst", "k"))]);
    const moved = apply([
      claim,
      wal(table("db/1.sst", "k")),
      wal(remove("db/1.sst"), table("db/2.sst", "k")),
    ]);
    expect([same.state().garbage.size, moved.state().garbage.size]).toEqual([0, 0]);
  });

  test("that is scheduled for deletion can't be used again", () => {
    const lines = [claim, wal(table("db/1.sst", "k")), wal(remove("db/1.sst")), trim(1, ["k"])];
    const state = apply(lines).state();
    expect(state.garbage.size).toBe(0);
    expect(state.trims).toEqual([{ slot: 3, throughSlot: 1, keys: ["k"] }]);
    expect(state.trimmedThrough).toBe(1);
    expect(() => apply([...lines, wal(table("db/4.sst", "k"))])).toThrow(
      /k, which is scheduled for deletion/,
    );
    const again = [...lines, heartbeat, trim(1, [], 3, 2)];
    expect(apply(again).state().trims).toEqual([{ slot: 5, throughSlot: 1, keys: [] }]);
  });

  test("that is scheduled for deletion can't be used again after a restart either", () => {
    const lines = [claim, wal(table("db/1.sst", "k")), wal(remove("db/1.sst")), trim(1, ["k"])];
    const fileSet = new MutableFileSet(apply(lines).state());
    const last = historyOf([...lines, wal(table("db/4.sst", "k"))]).at(-1) as ReadEntry;
    expect(() => fileSet.push(last)).toThrow(/k, which is scheduled for deletion/);
  });
});

test("random logs: continuing from the state at any position gives the same file set", () => {
  let seed = 7;
  const next = (below: number): number =>
    ((seed = (Math.imul(seed, 1664525) + 1013904223) >>> 0) >>> 8) % below;
  for (let round = 0; round < 40; round++) {
    const sizes = new Map<string, number>();
    const lines: Line[] = [claim];
    let open = false;
    for (let step = 0; step < 25; step++) {
      const file = `db/${next(4)}.log`;
      const size = sizes.get(file) ?? 0;
      const dice = next(10);
      if (dice === 0 && !open) {
        lines.push(claim);
      } else if (dice === 1) {
        lines.push(heartbeat);
      } else if (dice === 2 && size > 0) {
        lines.push({ ...wal(remove(file)), more: open });
        sizes.delete(file);
      } else {
        const length = 1 + next(5);
        open = dice > 7;
        lines.push({ kind: "checkpoint", operations: [append(file, size, length)], more: open });
        sizes.set(file, size + length);
      }
    }
    const whole = text(apply(lines));
    const stop = next(lines.length);
    const fileSet = new MutableFileSet(apply(lines.slice(0, stop)).state());
    const from = fileSet.position.slot;
    for (const entry of historyOf(lines)) if (entry.header.slot > from) fileSet.push(entry);
    expect(text(fileSet)).toBe(whole);
  }
});

test("the checksum of a file is that of its bytes, also if they were released before", () => {
  const bytes = Buffer.from(Array.from({ length: 70_000 }, (_, index) => index * 7));
  const parts = [0, 1, 1, 900, 70_000];
  for (const change of [(operation: Operation) => operation, withChecksum]) {
    const operations = parts.slice(1).map((end, index) =>
      change({
        type: "append",
        file: "db/1.log",
        offset: parts[index]!,
        bytes: bytes.subarray(parts[index], end),
      }),
    );
    const fileSet = new MutableFileSet(EMPTY_FILE_SET);
    const header = { slot: 0, epoch: 0, kind: "wal", more: false, sequences: [] };
    fileSet.push({ header, operations, position: { slot: 0, chain: "" } } as unknown as ReadEntry);
    expect(fileSet.files.get("db/1.log")).toMatchObject({ crc32c: crc32c(bytes) });
  }
});
