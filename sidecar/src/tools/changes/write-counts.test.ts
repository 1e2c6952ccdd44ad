import { expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { logKey, type Position } from "../../log/format/entry.ts";
import type { ChangesDeps } from "./change-start.ts";
import { put, WrittenLog } from "./testing/written-log.ts";
import { countLaterWrites } from "./write-counts.ts";

/** Each of the slots 2 to 9 has one put. */
async function written(): Promise<WrittenLog> {
  const log = await WrittenLog.create();
  for (let slot = 2; slot <= 9; slot++) await log.write(log.batch(2, slot - 1, [put("k")]));
  return log;
}

function count(deps: ChangesDeps, after: Position, msMax = 60_000) {
  const range = { after, throughSlot: 9, msMax };
  const signal = new AbortController().signal;
  return countLaterWrites({ clock: new SystemClock(), open: () => deps }, range, signal);
}

test("the count is complete only after a position that the log still has", async () => {
  const log = await written();
  const { position } = log.fileSets.get(4)!;
  const complete = { puts: 5, deletes: 0, ranges: 0, gaps: 0, isLate: false, hasUndo: false };
  expect(await count(log.deps, position)).toEqual(complete);
  for (const slot of [4, 99]) {
    const ofAnotherLog = { slot, chain: "0".repeat(64) };
    expect(await count(log.deps, ofAnotherLog)).toEqual({ ...complete, puts: 8, isLate: true });
  }
  await log.snapshot(6, 1);
  for (let slot = 1; slot <= 6; slot++) await log.store.delete(logKey(slot), {});
  expect(await count(log.deps, position)).toEqual({ ...complete, puts: 3, isLate: true });
});

test("a count that fails or takes too long says so", async () => {
  const log = await written();
  const { position } = log.fileSets.get(4)!;
  const deps = log.deps;
  const hanging = {
    ...deps,
    snapshots: { ...deps.snapshots, list: () => new Promise<never>(() => {}) },
  };
  expect((await count(hanging, position, 1)).stopped).toEqual({});
  log.store.poke(logKey(7), Uint8Array.of(1));
  expect(await count(log.deps, position)).toMatchObject({
    puts: 2,
    stopped: { error: expect.stringContaining("7") },
  });
});
