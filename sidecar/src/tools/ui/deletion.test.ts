import { describe, expect, test } from "@jest/globals";
import { findSpikes, readSteps, type Choice, type Step, type Steps } from "./deletion.ts";
import { Timeline } from "./timeline.ts";
import { KEYS_MAX, type Feed, type Span } from "./ui-types.ts";

// The rule: wherever the line is, the page has the deletes on both sides of it, and counts them all.

interface Write {
  readonly timeMs: number;
  readonly puts?: number;
  readonly deletes?: number;
  readonly ranges?: number;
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
    const key = { op: "delete", database: "meta", columnFamily: "default", text: "k" } as const;
    const keys = Array.from({ length: Math.min(KEYS_MAX, deletes + ranges) }, () => key);
    const counts = { puts, deletes, ranges, gaps: 0 };
    return { before: point(slot - 1), last: point(slot), fromMs: timeMs, ...counts, keys };
  });
  return { spans, mistakes: spans.filter((_, slot) => sorted[slot]?.isMistake) };
}

function timelineOf(spans: readonly Span[], spansMax?: number): Timeline {
  const timeline = new Timeline(spansMax);
  timeline.add(spans, []);
  return timeline;
}

/** Reads the steps for a choice from a log whose entries before `oldestSlot` are trimmed. */
async function choose(
  log: readonly Span[],
  choice: Choice,
  { timeline = timelineOf(log), oldestSlot = -1 } = {},
): Promise<Steps & { slotsRead: number }> {
  let slotsRead = 0;
  const feed: Feed = async (request, onMessage) => {
    if (!("throughSlot" in request)) throw new Error("A search has an end");
    if (request.after.slot < oldestSlot) throw new Error("These slots are trimmed");
    const part = log.slice(request.after.slot + 1, request.throughSlot + 1);
    slotsRead += part.length;
    onMessage({ spans: part, events: [], entries: 0 });
  };
  const source = { spans: timeline.spans, oldestSlot, feed };
  return { ...(await readSteps(source, choice, new AbortController().signal)), slotsRead };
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
  "batches with long pauses": series(100_400, 90_000, 5, { deletes: 100 }),
  "a range deletion": [{ timeMs: 300_400, ranges: 1 }],
};

/** Returns the step that a span of the log must become. */
function stepOf(log: Span[], span: Span): Partial<Step> {
  const earlier = log.slice(0, span.last.slot);
  const before = {
    writes: total(earlier, (each) => each.puts + each.deletes + each.ranges),
    deletes: total(earlier, (each) => each.deletes + each.ranges),
    ranges: total(earlier, (each) => each.ranges),
  };
  return { slot: span.last.slot, target: span.before, before };
}

describe.each(Object.keys(backgrounds))("next to %s", (background) => {
  describe.each(Object.keys(mistakes))("with %s", (mistake) => {
    const wrong = mistakes[mistake]!.map((write) => ({ ...write, isMistake: true }));
    const log = logOf([...backgrounds[background]!, ...wrong]);
    const withDeletes = log.spans.filter(({ deletes, ranges }) => deletes + ranges > 0);
    const middle = log.mistakes[wrong.length >> 1]!;

    async function expectLineBefore(span: Span, choice: Choice): Promise<void> {
      const { earlier, steps, slotsRead } = await choose(log.spans, choice);
      const index = withDeletes.indexOf(span);
      const expected = [-1, 0, 1].map((offset) => withDeletes[index + offset]);
      expect([earlier.at(-1), steps[0], steps[1]]).toMatchObject(
        expected.map((each) => each && stepOf(log.spans, each)),
      );
      expect(slotsRead).toBeLessThan(1000);
    }

    test.each([1, 10, 60])(
      "a bar of %d s puts the line before its first delete",
      async (seconds) => {
        const fromMs = middle.fromMs - (middle.fromMs % (seconds * 1000));
        const first = withDeletes.find((span) => span.fromMs >= fromMs)!;
        await expectLineBefore(first, { fromMs, toMs: fromMs + seconds * 1000 });
      },
    );

    test("a slot puts the line before that slot", async () => {
      for (const span of [log.mistakes[0]!, middle, log.mistakes.at(-1)!]) {
        await expectLineBefore(span, { slot: span.last.slot });
      }
    });

    test("the spikes have all wrong deletes, and no time without one", () => {
      const spikes = findSpikes(timelineOf(log.spans).spans);
      const wrongOnes = total(log.mistakes, ({ deletes, ranges }) => deletes + ranges);
      const listed = spikes.reduce((sum, { deletes, ranges }) => sum + deletes + ranges, 0);
      // A second with only a few wrong deletes may look like normal work.
      expect(listed).toBeGreaterThan(0.99 * wrongOnes);
      for (const { timeMs, lastMs } of spikes) {
        expect(wrong.some((each) => each.timeMs >= timeMs && each.timeMs <= lastMs)).toBe(true);
      }
    });
  });
});

test("a bar without deletes, or a slot before the timeline, has no steps", async () => {
  const { spans } = logOf([...puts, { timeMs: 400_000, deletes: 5 }]);
  expect((await choose(spans, { fromMs: 300_000, toMs: 310_000 })).steps).toEqual([]);
  const timeline = timelineOf(spans.slice(100));
  expect((await choose(spans, { slot: 99 }, { timeline })).steps).toEqual([]);
});

test("earlier deletes that are trimmed are still counted, and not read", async () => {
  const { spans } = logOf([...puts, ...series(100_000, 200_000, 2, { deletes: 7 })]);
  expect(await choose(spans, { slot: 2500 }, { oldestSlot: 2000 })).toMatchObject({
    earlier: [],
    steps: [{ before: { deletes: 7 } }],
  });
});

test("a full timeline gets coarser, and keeps its sums, its spikes and exact targets", async () => {
  const wrong = { timeMs: 100_400, deletes: 900, isMistake: true };
  const log = logOf([...puts, wrong]);
  const timeline = timelineOf(log.spans, 100);
  expect(timeline.spans.length).toBeLessThanOrEqual(100);
  expect(timeline.bars(0, LENGTH_MS, 1)).toMatchObject({ puts: [18_000], deletes: [900] });

  const [{ slot } = { slot: 0 }] = findSpikes(timeline.spans);
  const { steps } = await choose(log.spans, { slot }, { timeline });
  expect(steps).toMatchObject([stepOf(log.spans, log.mistakes[0]!)]);
});

test("a huge deletion hides no smaller one, also if an idle primary writes nothing else", () => {
  const { spans } = logOf([
    { timeMs: 100_000, deletes: 1_000_000 },
    { timeMs: 3_000_000, deletes: 50 },
  ]);
  expect(findSpikes(spans)).toMatchObject([{ deletes: 1_000_000 }, { deletes: 50 }]);
});
