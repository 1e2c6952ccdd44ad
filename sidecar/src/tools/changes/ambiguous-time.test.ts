import { expect, test } from "@jest/globals";
import { hasCode } from "../../base/errors.ts";
import { logKey } from "../../log/format/entry.ts";
import { never } from "../../log/testing/log-harness.ts";
import { checkTimeIsUnique } from "../../replica/restore/ambiguous-time.ts";
import { FIRST_MS, WrittenLog } from "./testing/written-log.ts";

const LAST_SLOT = 30;

/** By how many seconds the clock is wrong from each of these slots on. */
const clocks: Readonly<Record<string, Readonly<Record<number, number>>>> = {
  "is right": {},
  "jumps forward": { 12: 100 },
  "jumps back": { 12: -5 },
  "jumps back by a day": { 12: -86_400 },
  "is ahead for a while": { 12: 100, 18: 0 },
  "is ahead for one entry": { 12: 100, 13: 0 },
  "jumps back twice": { 12: -4, 14: -8 },
};
/** A claim in the slot of the jump, just before it, or nowhere near it. */
const claims = [12, 11, 25];
const snapshots = [[], [8], [12], [8, 20], [LAST_SLOT]];
const cells = Object.entries(clocks).flatMap(([clock, offsets]) =>
  claims.flatMap((claim) => snapshots.map((slots) => ({ clock, offsets, claim, slots }))),
);

/** Returns the candidates in the error, or undefined if the time is accepted. */
async function candidatesFor(log: WrittenLog, wallMs: number): Promise<unknown> {
  const { replica, snapshots: reader } = log.deps;
  try {
    return await checkTimeIsUnique(replica, reader, wallMs, never);
  } catch (error) {
    if (!hasCode(error, "TargetAmbiguous")) throw error;
    return error.details["candidates"];
  }
}

test.each(cells)(
  "a time is refused exactly if the log passes it twice: the clock $clock, claim $claim, snapshots $slots",
  async ({ offsets, claim, slots }) => {
    const log = await WrittenLog.create();
    const times = [FIRST_MS, FIRST_MS + 1000];
    for (let slot = 2; slot <= LAST_SLOT; slot++) {
      if (slot in offsets) log.clockOffsetMs = offsets[slot]! * 1000;
      times.push(FIRST_MS + slot * 1000 + log.clockOffsetMs);
      await log.entry(slot === claim ? "claim" : "heartbeat");
      if (slots.includes(slot)) await log.snapshot(slot);
    }

    for (const wallMs of times.filter((_, slot) => slot % 3 === 0).map((time) => time + 500)) {
      const isBefore = times.map((time) => time <= wallMs);
      const hasFall = isBefore.some((each, slot) => each && isBefore[slot - 1] === false);
      const lastBefore = [...times.keys()].filter((slot) => isBefore[slot] && !isBefore[slot + 1]);
      const expected = hasFall ? lastBefore.join(" ") : undefined;
      expect([wallMs, await candidatesFor(log, wallMs)]).toEqual([wallMs, expected]);
    }
  },
);

test("the check reads few entries before the newest snapshot, and passes a damaged one after it", async () => {
  const log = await WrittenLog.create();
  for (let slot = 2; slot < 500; slot++) await log.entry("heartbeat");
  await log.snapshot(495);
  log.store.poke(logKey(497), Buffer.from("damaged"));
  expect(await candidatesFor(log, FIRST_MS + 100_000)).toBeUndefined();
  expect(log.bucket.calls.filter((call) => call.startsWith("get log/")).length).toBeLessThan(30);
});
