import { describe, expect, test } from "@jest/globals";
import { findDeletion, findSpikes, type Deletion } from "./deletion.ts";
import { Timeline } from "./timeline.ts";
import { KEYS_MAX, type Feed, type Span } from "./ui-types.ts";

interface Write {
  readonly timeMs: number;
  readonly puts?: number;
  readonly deletes?: number;
  readonly ranges?: number;
  readonly text?: string;
  readonly isMistake?: boolean;
}

const LENGTH_MS = 600_000;
const series = (fromMs: number, everyMs: number, count: number, write: object): Write[] =>
  Array.from({ length: count }, (_, index) => ({ timeMs: fromMs + index * everyMs, ...write }));

/** One slot for each write. */
function logOf(writes: readonly Write[]): { spans: Span[]; mistakes: Span[] } {
  const sorted = writes.toSorted((a, b) => a.timeMs - b.timeMs);
  const point = (slot: number) => ({ slot, cursor: "", timeMs: sorted[slot]?.timeMs ?? 0 });
  const spans = sorted.map(({ timeMs, puts = 0, deletes = 0, ranges = 0 }, slot): Span => {
    const text = sorted[slot]?.text ?? "k";
    const key = { op: "delete", database: "meta", columnFamily: "default", text } as const;
    const keys = Array.from({ length: Math.min(KEYS_MAX, deletes + ranges) }, () => key);
    const counts = { puts, deletes, ranges, gaps: 0 };
    return { before: point(slot - 1), last: point(slot), fromMs: timeMs, ...counts, keys };
  });
  return { spans, mistakes: spans.filter((_, slot) => sorted[slot]?.isMistake) };
}

async function click(
  spans: readonly Span[],
  atMs: number,
  barMs: number,
  timeline = new Timeline(),
): Promise<(Deletion & { slotsRead: number }) | undefined> {
  timeline.add(spans, []);
  let slotsRead = 0;
  const feed: Feed = async (request, onMessage) => {
    if (!("throughSlot" in request)) throw new Error("A search has an end");
    const part = spans.slice(request.after.slot + 1, request.throughSlot + 1);
    slotsRead += part.length;
    onMessage({ spans: part, events: [], entries: 0 });
  };
  const fromMs = atMs - (atMs % barMs);
  const bar = { fromMs, toMs: fromMs + barMs };
  const found = await findDeletion(timeline, bar, feed, new AbortController().signal);
  return found && { ...found, slotsRead };
}

const total = (spans: Span[], of: (span: Span) => number): number =>
  spans.reduce((sum, span) => sum + of(span), 0);

const puts = series(7, 100, LENGTH_MS / 100, { puts: 3 });
const backgrounds: Record<string, Write[]> = {
  "an idle master": series(0, 3000, LENGTH_MS / 3000, {}),
  "only puts": puts,
  "rare deletes": [...puts, ...series(1234, 7000, LENGTH_MS / 7000, { deletes: 1 })],
  "steady deletes": [...puts, ...series(133, 500, LENGTH_MS / 500, { deletes: 1 })],
};
const mistakes: Record<string, Write[]> = {
  "one batch": [{ timeMs: 300_400, deletes: 5000 }],
  "fifty rows": series(300_400, 2, 50, { deletes: 1 }),
  "a start just before the bar": series(299_995, 4, 500, { deletes: 2 }),
  "an end just after the bar": series(300_402, 4, 152, { deletes: 2 }),
  "batches with pauses": series(291_400, 2000, 10, { deletes: 300 }),
  "a range deletion": [{ timeMs: 300_400, ranges: 1 }],
};

describe.each(Object.keys(backgrounds))("next to %s", (background) => {
  test.each(
    Object.keys(mistakes).flatMap((mistake) => [1, 10, 60].map((bar) => [mistake, bar] as const)),
  )("the target is the last slot before %s, with bars of %d s", async (mistake, barSeconds) => {
    const wrong = mistakes[mistake]!.map((write) => ({ ...write, isMistake: true }));
    const log = logOf([...backgrounds[background]!, ...wrong]);
    const first = log.mistakes[0]!;
    const last = log.mistakes.at(-1)!;
    const found = await click(log.spans, wrong[wrong.length >> 1]!.timeMs, barSeconds * 1000);
    expect(found).toMatchObject({ isExact: true, isAtStart: false, last: last.last });
    expect(found?.steps[0]).toMatchObject({
      target: first.before,
      deletes: total(
        log.spans.slice(first.last.slot, last.last.slot + 1),
        (s) => s.deletes + s.ranges,
      ),
      writesBefore: total(
        log.spans.slice(0, first.last.slot),
        (s) => s.puts + s.deletes + s.ranges,
      ),
    });
    expect(found?.steps.flatMap(({ keys }) => keys).length).toBeLessThanOrEqual(KEYS_MAX);
    expect(found?.slotsRead).toBeLessThan(600);
  });
});

test("a bar without a spike shows all its deletes, and one without deletes shows nothing", async () => {
  const { spans } = logOf(backgrounds["steady deletes"]!);
  const found = await click(spans, 305_000, 10_000);
  expect(found?.last.timeMs).toBeGreaterThanOrEqual(309_633);
  expect(found?.steps[0]).toMatchObject({ timeMs: 300_133 });
  expect(await click(logOf(puts).spans, 300_000, 10_000)).toBeUndefined();
});

test.each([
  ["only puts", 297_000, "other"],
  ["steady deletes", 299_700, "users/1"],
])("next to %s, a deletion includes its slow start", async (background, timeMs, text) => {
  const rest = series(300_900, 10, 100, { deletes: 9, text: "users/1" });
  const log = logOf([
    ...backgrounds[background]!,
    { timeMs, deletes: 1, text, isMistake: true },
    ...rest,
  ]);
  const found = await click(log.spans, 301_000, 1000);
  expect(found?.steps[0]?.target).toEqual(log.mistakes[0]?.before);
});

test("a larger deletion minutes earlier is another one", async () => {
  const earlier = { timeMs: 100_000, deletes: 1_000_000 };
  const { spans } = logOf([...puts, earlier, { timeMs: 300_400, deletes: 500 }]);
  expect((await click(spans, 300_400, 1000))?.steps[0]).toMatchObject({ deletes: 500 });
});

test("on an idle cluster, the deletes of another hour are no part of a deletion", async () => {
  const log = logOf([
    { timeMs: 0, puts: 5 },
    { timeMs: 60_000, puts: 40, deletes: 1 },
    { timeMs: 3_000_000, deletes: 50, isMistake: true },
    { timeMs: 6_000_000, deletes: 500 },
  ]);
  const found = await click(log.spans, 3_000_000, 15_000);
  expect(found?.steps).toMatchObject([{ target: log.mistakes[0]?.before, deletes: 50 }]);
});

test("only the start of a long deletion is read again", async () => {
  const log = logOf([...puts, ...series(300_400, 4, 30_000, { deletes: 1, isMistake: true })]);
  const found = await click(log.spans, 400_000, 1000);
  expect(found?.steps[0]).toMatchObject({ target: log.mistakes[0]?.before, deletes: 30_000 });
  expect(found?.isExact).toBe(false);
  expect(found?.slotsRead).toBeLessThanOrEqual(5000);
});

test("a deletion at the start of the timeline may have begun earlier", async () => {
  const { spans } = logOf([...puts, ...series(0, 4, 100, { deletes: 9 })]);
  expect(await click(spans, 0, 1000)).toMatchObject({ isAtStart: true });
});

test("a full timeline gets coarser, and keeps its sums and exact targets", async () => {
  const log = logOf([...puts, { timeMs: 100_400, deletes: 900, isMistake: true }]);
  const timeline = new Timeline(100);
  const found = await click(log.spans, 100_400, 60_000, timeline);
  expect(timeline.spans.length).toBeLessThanOrEqual(100);
  expect(timeline.bars(0, LENGTH_MS, 1)).toMatchObject({ puts: [18_000], deletes: [900] });
  expect(found?.steps[0]).toMatchObject({ target: log.mistakes[0]?.before, deletes: 900 });
});

test("a spike counts both its deletes and its range deletions, and normal deletes are none", () => {
  const deletes = [0, 0, 0, 0, 0, 9, 9, 160, 0, 9, 30, 9];
  const ranges = [0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0];
  const bars = { fromMs: 0, widthMs: 1000, deletes, ranges, puts: [], gaps: [] };
  expect(findSpikes(bars, 5000)).toEqual([
    { timeMs: 7000, deletes: 160, ranges: 1, peak: { fromMs: 7000, toMs: 8000 } },
  ]);
});
