import { expect, test } from "@jest/globals";
import { logKey } from "../../log/format/entry.ts";
import { never } from "../../log/testing/log-harness.ts";
import { TailLog, type Step } from "../testing/tail-log.ts";
import { findShortfall, shortfallText, type Shortfall } from "./time-shortfall.ts";

const restored: Step = { ms: -100, pieces: [5, 5] };
const heartbeat: Step = { kind: "heartbeat", ms: 100, pieces: [5, 5] };
const group: Step[] = [{ ms: 100, more: true }, heartbeat, { ms: 200 }];

/** Returns the shortfall of a restore to the start of the clock, which has ended at slot 1. */
function shortfallIn(log: TailLog): Promise<Shortfall | undefined> {
  return findShortfall(log.reader, { kind: "time", wallMs: log.startMs }, 1, never);
}

test.each<[string, string, readonly Step[], number | "complete" | "given up"]>([
  ["OnReply", "no entry", [], "complete"],
  ["OnReply", "a heartbeat", [heartbeat, { ms: 200, pieces: [6, 6] }], "complete"],
  ["OnReply", "an entry of pieces", [{ ms: 100, pieces: [6, 6] }], 2],
  ["OnReply", "a write that waited for the bucket", [{ ms: 100, pieces: [5, 5] }], "complete"],
  ["OnReply", "a group", group, "complete"],
  ["OnReply", "a checkpoint of pieces", [{ kind: "checkpoint", ms: 100, pieces: [6, 6] }], 2],
  [
    "OnReply",
    "the end of a group of pieces",
    [
      { ms: -50, more: true, pieces: [6, 8] },
      { ms: 100, pieces: [8, 8] },
    ],
    3,
  ],
  ["OnReply", "an unfinished group of pieces", [{ ms: 9, more: true, pieces: [6, 6] }], "complete"],
  ["OnReply", "a release", [{ kind: "release", ms: 100 }], "complete"],
  ["OnReply", "an accepted loss", [{ kind: "release", ms: 100, acceptedLoss: {} }], "given up"],
  ["Async", "any write", [{ ms: 100 }], 2],
  ["Async", "a write after a restart", [{ kind: "claim", ms: 100 }, { ms: 200 }], 3],
  ["Async", "a group", group, 4],
  [
    "Async",
    "a long idle time",
    [...Array.from({ length: 9 }, () => heartbeat), { ms: 900 }],
    "complete",
  ],
])(
  "with %s, %s after the time is reported only if it may have earlier writes",
  async (durability, _, later, outcome) => {
    const log = await TailLog.of([restored, ...later], { durability });
    const completeUntil = new Date(log.startMs - 100).toISOString();
    const nextSlot = typeof outcome === "number" ? outcome : undefined;
    expect(await shortfallIn(log)).toEqual(
      outcome === "complete" ? undefined : { completeUntil, nextSlot },
    );
  },
);

test("the next slot is reported even if the last restored entry is gone", async () => {
  const log = await TailLog.of([restored, { ms: 100, pieces: [6, 6] }]);
  await log.store.delete(logKey(1), {});
  expect(shortfallText((await shortfallIn(log))!)).toMatch(/may end before.* Slot 2 is left out/);
});
