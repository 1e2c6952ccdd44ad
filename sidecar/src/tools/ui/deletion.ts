/**
 * Lists the deletes around the moment that a person has chosen on the page.
 *
 * Nothing here decides where a mistake began, because the log can't tell a pause within a deletion
 * from its start. The timeline in memory knows the deletes of each second. Reading those slots from
 * the bucket again gives the exact slots and the keys.
 */
import { addSpan, noTotals, SPAN_MS, type Totals } from "./timeline.ts";
import type { DeletedKey, Feed, Point, Span } from "./ui-types.ts";

/** How many steps are returned on each side of the chosen one. */
const STEPS_MAX = 200;
/** Each read decodes a WAL from its start, so spans that are this close are read together. */
const NEAR_SLOTS = 500;
/** A spike has this many times the usual rate of deletes. */
const SPIKE_FACTOR = 10;
/** A spike without a range deletion needs this many deletes. */
const SPIKE_DELETES_MIN = 20;
const SPIKES_MAX = 50;
/** The usual rate is taken over at least this time, so that a short timeline can have a spike. */
const USUAL_MS_MIN = 60_000;

/** Deleted keys that took effect together, and the restore that brings them back. */
export interface Step {
  readonly slot: number;
  readonly timeMs: number;
  /** The number of deletes and range deletions. `keys` may have only the first of them. */
  readonly deletes: number;
  readonly keys: readonly DeletedKey[];
  /** The point to restore in order to get these keys back. */
  readonly target: Point;
  /** The writes from the start of the timeline through `target`. */
  readonly before: Totals;
}

/** The deletes on both sides of a moment, in the order of the log. */
export interface Steps {
  readonly earlier: readonly Step[];
  /** Empty if nothing was deleted at that moment. */
  readonly steps: readonly Step[];
}

/** A slot, or the first deletes in a period that includes `fromMs` and excludes `toMs`. */
export type Choice = { readonly slot: number } | { readonly fromMs: number; readonly toMs: number };

/** Consecutive seconds with unusually many deletes, or with range deletions. */
export interface Spike {
  /** The first slot of these seconds. */
  readonly slot: number;
  readonly timeMs: number;
  /** The time of their last slot. */
  readonly lastMs: number;
  readonly deletes: number;
  readonly ranges: number;
}

const deletesOf = ({ deletes, ranges }: Span): number => deletes + ranges;
const hasDeletes = (span: Span): boolean => deletesOf(span) > 0;
const durationOf = ({ fromMs, last }: Span): number => Math.max(SPAN_MS, last.timeMs - fromMs);
const rateOf = (span: Span): number => span.deletes / durationOf(span);

/** Returns the median rate of deletes per millisecond. Times without a span count as zero. */
function usualRate(spans: readonly Span[]): number {
  const lengthMs = (spans.at(-1)?.last.timeMs ?? 0) - (spans[0]?.fromMs ?? 0);
  let leftMs = Math.max(USUAL_MS_MIN, lengthMs) / 2;
  for (const span of spans.filter(hasDeletes).toSorted((a, b) => rateOf(b) - rateOf(a))) {
    leftMs -= durationOf(span);
    if (leftMs < 0) return rateOf(span);
  }
  return 0;
}

/**
 * Returns the 50 largest spikes of the timeline, those with a range deletion first. They are only
 * shortcuts for choosing a moment: one mistake may cause several spikes, or none.
 */
export function findSpikes(spans: readonly Span[]): Spike[] {
  const limit = SPIKE_FACTOR * usualRate(spans);
  const spikes: Spike[] = [];
  for (const span of spans.filter((each) => each.ranges > 0 || rateOf(each) > limit)) {
    const { before, fromMs, last, deletes, ranges } = span;
    const previous = spikes.at(-1);
    if (previous === undefined || Math.abs(fromMs - previous.lastMs) > SPAN_MS) {
      spikes.push({ slot: before.slot + 1, timeMs: fromMs, lastMs: last.timeMs, deletes, ranges });
      continue;
    }
    spikes[spikes.length - 1] = {
      ...previous,
      lastMs: last.timeMs,
      deletes: previous.deletes + deletes,
      ranges: previous.ranges + ranges,
    };
  }

  return spikes
    .filter(({ deletes, ranges }) => ranges > 0 || deletes >= SPIKE_DELETES_MIN)
    .toSorted((a, b) => b.ranges - a.ranges || b.deletes - a.deletes)
    .slice(0, SPIKES_MAX);
}

/** What `readSteps` knows of the log, and how it reads more. */
interface StepSource {
  /** The timeline. It must not change during the call. */
  readonly spans: readonly Span[];
  /** The entries before this slot may be trimmed. */
  readonly oldestSlot: number;
  readonly feed: Feed;
}

/**
 * Reads the first deletes at or after `choice` through `feed`, and the nearest deletes on both
 * sides, however far away those are. Returns no steps if the timeline has no such deletes, or
 * begins after the chosen slot.
 */
export async function readSteps(
  source: StepSource,
  choice: Choice,
  signal: AbortSignal,
): Promise<Steps> {
  const { spans, oldestSlot } = source;
  const withDeletes = spans.filter(hasDeletes);
  const index = withDeletes.findIndex((span) => isChosen(span, choice));
  const chosen = withDeletes[index];
  const isUnread = "slot" in choice && choice.slot <= (spans[0]?.before.slot ?? Infinity);
  if (chosen === undefined || isUnread) return { earlier: [], steps: [] };

  const wanted = withDeletes
    .slice(Math.max(0, index - 1), index + 2)
    .filter((span) => span === chosen || span.before.slot >= oldestSlot);
  let all: Step[] = [];
  for (const range of rangesOf(wanted)) all = all.concat(await readRange(source, range, signal));

  const firstSlot = "slot" in choice ? choice.slot : chosen.before.slot + 1;
  return {
    earlier: all.filter(({ slot }) => slot < firstSlot).slice(-STEPS_MAX),
    steps: all.filter(({ slot }) => slot >= firstSlot).slice(0, STEPS_MAX),
  };
}

/** Whether the span reaches the chosen slot, or is counted in the chosen period of the chart. */
function isChosen({ fromMs, last }: Span, choice: Choice): boolean {
  if ("slot" in choice) return last.slot >= choice.slot;
  return fromMs >= choice.fromMs && fromMs < choice.toMs;
}

/** The slots that one request reads. `after` is where a span of the timeline begins. */
interface Range {
  readonly after: Point;
  throughSlot: number;
}

/** Returns the ranges that cover these spans, and joins those that are near each other. */
function rangesOf(spans: readonly Span[]): Range[] {
  const ranges: Range[] = [];
  for (const { before, last } of spans) {
    const previous = ranges.at(-1);
    if (previous !== undefined && before.slot - previous.throughSlot <= NEAR_SLOTS) {
      previous.throughSlot = last.slot;
    } else {
      ranges.push({ after: before, throughSlot: last.slot });
    }
  }
  return ranges;
}

/** Reads a range of the log again, and returns a step for each point with deletes. */
async function readRange(
  { spans, feed }: StepSource,
  range: Range,
  signal: AbortSignal,
): Promise<Step[]> {
  let before = spans.filter(({ last }) => last.slot <= range.after.slot).reduce(addSpan, noTotals);
  const steps: Step[] = [];
  const add = (span: Span): void => {
    const { before: target, last, keys = [] } = span;
    const { slot, timeMs } = last;
    const deletes = deletesOf(span);
    if (deletes > 0) steps.push({ slot, timeMs, deletes, keys, target, before });
    before = addSpan(before, span);
  };
  await feed(range, (message) => message.spans.forEach(add), signal);
  return steps;
}
