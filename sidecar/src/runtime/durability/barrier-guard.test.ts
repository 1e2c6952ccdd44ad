import { expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import type { BarrierCaller } from "../../member/rules/acknowledgement.ts";
import { BarrierGuard } from "./barrier-guard.ts";
import type { Inspection } from "./master-inspector.ts";
import type { UnprotectedFiles } from "./protection.ts";
import { inspection } from "./testing/inspection.ts";

const { signal } = new AbortController();
const CALLERS = ["Reply", "Sync", "Call"] as const;

/** Returns a guard whose inspections find `master.state`, and a clock that the test sets. */
function guardOf(state: Partial<Inspection> | Error, durability: "OnReply" | "Async" = "OnReply") {
  const master = { state, inspections: 0, nowMs: 0, hasStarted: true, usesWal: false };
  const inspector = {
    latest: undefined as Inspection | undefined,
    update: async (): Promise<void> => {
      master.inspections++;
      if (master.state instanceof Error) throw master.state;
      inspector.latest = inspection(master.state);
    },
  };
  const clock = Object.assign(new SystemClock(), { monotonicMs: () => master.nowMs });
  return {
    master,
    inspector,
    guard: new BarrierGuard({
      clock,
      inspector,
      durability,
      hasStarted: () => master.hasStarted,
      usesWal: () => master.usesWal,
    }),
  };
}

type File = Omit<UnprotectedFiles[number], "path">;
type Row = readonly [
  what: string,
  found: Partial<Inspection>,
  file: File | undefined,
  refused: string,
];
const hidden = [{ name: "process 7", locksOutside: true, hasExtraFile: true }];

const rows: readonly Row[] = [
  ["manual_wal_flush", { manualWalFlush: ["x"] }, undefined, "Reply"],
  ["a mapped file", { mapped: ["x"] }, undefined, "Reply"],
  ["a database without a WAL", {}, { reason: "NoWal" }, "Reply"],
  ["unflushed rows that are in no WAL", {}, { reason: "NoWal", missesWrites: true }, "Reply"],
  ["an unsupported name", {}, { reason: "Name" }, "Reply Sync Call"],
  [
    "a database outside",
    { outsideDatabases: ["/x"], outside: ["/x/LOCK"] },
    undefined,
    "Reply Sync Call",
  ],
  [
    "a checkpoint that is being written outside",
    { outsideDatabases: ["/x"], outside: ["/x/MANIFEST-000005"] },
    undefined,
    "",
  ],
  ["a hidden process", { hidden }, undefined, ""],
  ["O_DSYNC and io_uring", { syncEachWrite: ["x"], hasIoUring: true }, undefined, ""],
  ...(
    [
      "TooLarge",
      "NoOwnWal",
      "Unreadable",
      "Link",
      "CrashDump",
      "Restless",
      "Unordered",
      "ChangesWhileRead",
    ] as const
  ).map((reason): Row => [`a file that is only ${reason}`, {}, { reason }, ""]),
];

/** Asks the guard as a barrier does. */
async function refusalFor(guard: BarrierGuard, caller: BarrierCaller, files: UnprotectedFiles) {
  await guard.inspectIfDue(caller, signal);
  return guard.findRefusal(caller, files);
}

test.each(rows)(
  "the first barriers after a start go by %s",
  async (_what, found, file, refused) => {
    const files = file === undefined ? [] : [{ path: "x", ...file }];
    const callers = [];
    for (const caller of CALLERS) {
      const refusal = await refusalFor(guardOf(found).guard, caller, files);
      if (refusal !== undefined) callers.push(caller);
    }
    expect(callers.join(" ")).toBe(refused);
  },
);

test("barriers inspect each run of the master until it has a database, and then no more", async () => {
  const { guard, master, inspector } = guardOf({ hasDatabase: false });
  // A periodic inspection has read the OPTIONS of the previous run.
  inspector.latest = inspection();
  await refusalFor(guard, "Reply", []);
  master.state = {};
  for (let count = 0; count < 3; count++) await refusalFor(guard, "Reply", []);
  expect(master.inspections).toBe(2);

  guard.recordMasterStart();
  master.state = { manualWalFlush: ["db"] };
  expect(await refusalFor(guard, "Reply", [])).toMatchObject({ code: "WritesUnprotected" });
});

test("the barriers of a start inspect the master once, and the first after it does so again", async () => {
  const { guard, master } = guardOf({});
  master.hasStarted = false;
  for (let count = 0; count < 3; count++) await refusalFor(guard, "Sync", []);
  Object.assign(master, {
    hasStarted: true,
    state: { outsideDatabases: ["/x"], outside: ["/x/LOCK"] },
  });
  expect(await refusalFor(guard, "Sync", [])).toBeDefined();
  expect(master.inspections).toBe(2);
});

test("an inspection that fails refuses nothing", async () => {
  const { guard } = guardOf(new Error("no permission"));
  expect(await refusalFor(guard, "Reply", [])).toBeUndefined();
});

test("a refusal ends within a second of its cause", async () => {
  const { guard, master } = guardOf({ mapped: ["x"] });
  await refusalFor(guard, "Reply", []);
  expect(guard.problem([])).toBeDefined();
  Object.assign(master, { state: {}, nowMs: 1000 });
  expect(await refusalFor(guard, "Reply", [])).toBeUndefined();
  expect(guard.problem([])).toBeUndefined();
});

test("with Async, the status has a problem only while calls are refused", async () => {
  const { guard, master } = guardOf({}, "Async");
  const files = [{ path: "x", reason: "Name" }] as const;
  expect(guard.problem(files)).toBeUndefined();
  await refusalFor(guard, "Call", files);
  expect(guard.problem(files)).toBeDefined();
  master.nowMs = 60_000;
  expect(guard.problem(files)).toBeUndefined();
});

test("a bulk load without the WAL is not refused if the master has used its WAL for clients", async () => {
  const { master, guard } = guardOf({});
  const files = [{ path: "x/", reason: "NoWal" }] as const;
  const refusal = () => refusalFor(guard, "Reply", files);
  expect(await refusal()).toMatchObject({ code: "WritesUnprotected" });
  master.usesWal = true;
  expect([await refusal(), guard.problem(files)]).toEqual([undefined, undefined]);
});
