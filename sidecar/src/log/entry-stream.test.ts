import { expect, test } from "@jest/globals";
import { ManualClock } from "../base/testing/test-clock.ts";
import { EMPTY_FILE_SET } from "./format/file-set.ts";
import type { Position, ReadEntry } from "./format/entry.ts";
import type { LogReader } from "./log-types.ts";
import { EntryStream } from "./entry-stream.ts";

const never = new AbortController().signal;

/** A log whose listings are counted. They cost more than ten times as much as reads. */
class CountingReader implements LogReader {
  readonly cluster = { formatVersion: 1, name: "test", uid: "c", createdAt: "" };
  slots = 0;
  listings = 0;

  async next({ slot }: Position): Promise<ReadEntry | undefined> {
    if (slot + 1 >= this.slots) return undefined;
    return { position: { slot: slot + 1, chain: "" } } as ReadEntry;
  }

  read(): Promise<undefined> {
    return Promise.resolve(undefined);
  }

  async findGap(): Promise<undefined> {
    this.listings++;
  }
}

/** Polls every second. */
async function poll(seconds: number, entryEverySeconds: number): Promise<number> {
  const reader = new CountingReader();
  const clock = new ManualClock();
  const stream = new EntryStream(reader, clock, EMPTY_FILE_SET.position);
  for (let second = 0; second < seconds; second++) {
    if (second % entryEverySeconds === 0) reader.slots++;
    while ((await stream.next(never)) !== undefined);
    clock.advance(1000);
  }
  return reader.listings;
}

test("the log is listed once, as long as entries arrive", async () => {
  expect(await poll(3600, 5)).toBe(1);
});

test("a silent log is listed every minute, to find lost entries", async () => {
  expect(await poll(3600, Infinity)).toBe(60);
});

test("a reader that paused lists the log, because entries may be deleted since", async () => {
  const reader = new CountingReader();
  const clock = new ManualClock();
  const stream = new EntryStream(reader, clock, EMPTY_FILE_SET.position);
  await stream.next(never);
  clock.advance(29_000);
  await stream.next(never);
  expect(reader.listings).toBe(1);
  clock.advance(31_000);
  await stream.next(never);
  expect(reader.listings).toBe(2);
});
