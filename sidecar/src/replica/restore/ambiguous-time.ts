/**
 * A time selects a slot only if the log passes that time once. If a clock has gone back, the log
 * can pass it again, and nothing shows which clock was right.
 *
 * Reading the whole log to find that out would take hours. But the time can fall back only in known
 * places: around a claim, where another machine's clock takes over, and in the slots that the file
 * set lists as `clockSetbacks`. Between these places it only grows, so a binary search is enough.
 */
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { LogReader, SnapshotReader } from "../../log/log-types.ts";
import { isUnusableObject } from "../../log/strays.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import { findReplayStart } from "./restore-target.ts";

const PARALLEL_READS = 8;
/** How many of the newest candidates an error lists. */
const CANDIDATES_MAX = 5;

/** Reads the time of a slot, in ms since 1970. Undefined if the slot is empty. */
type TimeOf = (slot: number) => Promise<number | "unreadable" | undefined>;

/**
 * Throws `TargetAmbiguous`, with the candidate slots, if the log passes `wallMs` more than once. It
 * reads the newest snapshot, the entries after it, and a few entries for each epoch. Unreadable
 * entries are skipped, because they may be the reason for a restore.
 */
export async function checkTimeIsUnique(
  replica: Pick<ReplicaDeps, "reader" | "layout" | "logger">,
  snapshots: SnapshotReader,
  wallMs: number,
  signal: AbortSignal,
): Promise<void> {
  const timeOf: TimeOf = (slot) => readTime(replica.reader, slot, signal);
  const options = { fileSetOnly: true };
  const { fileSet } = await findReplayStart(replica, snapshots, { kind: "end" }, signal, options);
  const { claims, clockSetbacks = [], position, trimmedThrough } = fileSet;
  const first = trimmedThrough + 1;

  // Collect the slots in which the log falls back from after the time to before it.
  const { falls, end } = await scanForFalls(timeOf, Math.max(first, position.slot), wallMs);
  const places = new Set([...clockSetbacks, ...claims.flatMap((slot) => [slot, slot + 1])]);
  const unscanned = [...places].filter((slot) => slot > first && slot <= position.slot);
  await eachParallel(unscanned, PARALLEL_READS, signal, async (slot) => {
    if (!isAfter(await timeOf(slot - 1), wallMs)) return;
    if (isAtOrBefore(await timeOf(slot), wallMs)) falls.push(slot);
  });
  if (falls.length === 0) return;

  // Each fall begins a part of the log that passes the time at most once.
  falls.sort((left, right) => left - right);
  const parts = [first, ...falls].map((from, index) => ({ from, to: falls[index] ?? end }));
  const candidates: number[] = [];
  for (const part of parts.slice(-CANDIDATES_MAX)) {
    const slot = await findLastBefore(timeOf, part, wallMs);
    if (slot >= part.from) candidates.push(slot);
  }

  const time = new Date(wallMs).toISOString();
  const list = candidates.map((slot) => `slot ${slot}`).join(" or ");
  throw new MetaMasterError(
    "TargetAmbiguous",
    `The log passes ${time} more than once, because the clock went back in slot ${falls.at(-1)}. That time may mean ${list}.`,
    { details: { time, candidates: candidates.join(" ") } },
  );
}

/**
 * Reads the log from slot `from` to its end. Returns the slots in which it falls back from after
 * `wallMs` to before it, and the first empty slot.
 */
async function scanForFalls(
  timeOf: TimeOf,
  from: number,
  wallMs: number,
): Promise<{ readonly falls: number[]; readonly end: number }> {
  const falls: number[] = [];
  let wasAfter = false;
  for (let slot = from; ; slot++) {
    const time = await timeOf(slot);
    // The entry in a snapshot's own slot may be gone, although the log continues.
    if (time === undefined && slot > from) return { falls, end: slot };
    if (wasAfter && isAtOrBefore(time, wallMs)) falls.push(slot);
    if (typeof time === "number") wasAfter = time > wallMs;
  }
}

/**
 * Returns the last slot that is not after `wallMs`, by binary search from slot `from` to just
 * before `to`. Returns `from` - 1 if there is none.
 */
async function findLastBefore(
  timeOf: TimeOf,
  { from, to }: { readonly from: number; readonly to: number },
  wallMs: number,
): Promise<number> {
  let before = from - 1;
  let after = to;
  while (before + 1 < after) {
    const middle = Math.floor((before + after) / 2);
    if (isAfter(await timeOf(middle), wallMs)) after = middle;
    else before = middle;
  }
  return before;
}

function isAfter(time: Awaited<ReturnType<TimeOf>>, wallMs: number): boolean {
  return typeof time === "number" && time > wallMs;
}

function isAtOrBefore(time: Awaited<ReturnType<TimeOf>>, wallMs: number): boolean {
  return typeof time === "number" && time <= wallMs;
}

async function readTime(reader: LogReader, slot: number, signal: AbortSignal): ReturnType<TimeOf> {
  try {
    return (await reader.read(slot, signal))?.header.wallTimeMs;
  } catch (error) {
    if (isUnusableObject(error)) return "unreadable";
    throw error;
  }
}
