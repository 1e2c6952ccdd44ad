import { SPAN_MS, writesOf, type Bars, type Timeline } from "./timeline.ts";
import { KEYS_MAX, type DeletedKey, type Feed, type Point, type Span } from "./ui-types.ts";

/**
 * Finds the deletion behind a bar, and the last point before it. A deletion may begin in an earlier
 * bar, and a master also deletes rows in its normal work. So a deletion is the run of slots with
 * the highest score: its deletes, minus a cost for its duration. The timeline gives that run to the
 * second. A second read of these slots gives the exact slot and the keys.
 */

/** A range deletion counts like this many deletes. */
const RANGE_WEIGHT = 1000;
/** Of a longer deletion only the start is read again. */
const SLOTS_MAX = 5000;
const EARLIER_KEYS = 3;
/** How many steps before a run are compared with its keys. */
const EARLIER_STEPS = 20;
/** After this long without a delete, the deletes within `PAUSE_MS` of a run are a part of it. */
const QUIET_MS = 60_000;
const PAUSE_MS = 5000;
const BACKGROUND_BARS = 200;
/** A spike has this many times the normal rate of deletes. */
const SPIKE_FACTOR = 10;
/** The list of events leaves out a bar with fewer deletes, or this far below the highest one. */
const LISTED = { deletesMin: 20, shareMin: 0.05 };

/** Deleted keys that took effect together, and the restore that brings them back. */
export interface Step {
  readonly slot: number;
  readonly timeMs: number;
  readonly keys: readonly DeletedKey[];
  readonly target: Point;
  /** The writes from the start of the timeline through `target`. */
  readonly writesBefore: number;
  /** The deletes and range deletions from this step to the end of the deletion. */
  readonly deletes: number;
}

export interface Deletion {
  /** The last deletes before it, so that the user can check where it begins. */
  readonly earlier: readonly Step[];
  readonly steps: readonly Step[];
  readonly ranges: number;
  readonly last: Point;
  /** False: its end is known only to the second. */
  readonly isExact: boolean;
  /** It may have begun before the part of the log that was read. */
  readonly isAtStart: boolean;
}

export interface Period {
  readonly fromMs: number;
  readonly toMs: number;
}

const deletesOf = ({ deletes, ranges }: Span): number => deletes + ranges;
const weightOf = ({ deletes, ranges }: Span): number => deletes + ranges * RANGE_WEIGHT;

function sum(spans: readonly Span[], of: (span: Span) => number): number {
  return spans.reduce((total, span) => total + of(span), 0);
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[(values.length - 1) >> 1] ?? 0;
}

/** Adjacent bars with unusually many deletes, or with range deletions. */
export interface Spike {
  readonly timeMs: number;
  readonly deletes: number;
  readonly ranges: number;
  /** The bar with the most deletes, for `findDeletion`. */
  readonly peak: Period;
}

/** The bars before `readFromMs` are empty only because the log was not read there. */
export function findSpikes(
  { fromMs, widthMs, deletes, ranges }: Bars,
  readFromMs: number,
): Spike[] {
  const startOf = (bar: number): number => fromMs + bar * widthMs;
  const normal = median(deletes.filter((_, bar) => startOf(bar + 1) > readFromMs));
  const highest = Math.max(...deletes);
  const limit = Math.max(LISTED.deletesMin, LISTED.shareMin * highest, SPIKE_FACTOR * normal);
  const runs: { first: number; end: number }[] = [];
  for (const [bar, count] of deletes.entries()) {
    if (count < limit && ranges[bar] === 0) continue;
    const run = runs.at(-1);
    if (run?.end === bar) run.end++;
    else runs.push({ first: bar, end: bar + 1 });
  }
  return runs.map(({ first, end }) => {
    const counts = deletes.slice(first, end);
    const peak = first + counts.indexOf(Math.max(...counts));
    return {
      timeMs: startOf(first),
      deletes: counts.reduce((a, b) => a + b),
      ranges: ranges.slice(first, end).reduce((a, b) => a + b),
      peak: { fromMs: startOf(peak), toMs: startOf(peak + 1) },
    };
  });
}

/** Undefined if nothing was deleted in the bar. */
export async function findDeletion(
  timeline: Timeline,
  bar: Period,
  feed: Feed,
  signal: AbortSignal,
): Promise<Deletion | undefined> {
  // The timeline grows while the slots are read again.
  const spans = [...timeline.spans];
  const rough = roughRun(spans, bar, backgroundRate(timeline));
  if (rough === undefined) return undefined;
  // A deletion may have its first or last few keys in the next span. An idle primary may write
  // nothing for hours, and then that span is another matter.
  const isNear = (index: number): boolean =>
    (spans[index + 1]?.fromMs ?? Infinity) - (spans[index]?.last.timeMs ?? -Infinity) <= PAUSE_MS;
  const start = isNear(rough.first - 1) ? rough.first - 1 : rough.first;
  const after = spans[start]?.before;
  if (after === undefined) return undefined;
  const wanted = spans.slice(start, rough.last + (isNear(rough.last) ? 2 : 1));
  const read = wanted.filter(({ last }, index) => index < 2 || last.slot - after.slot <= SLOTS_MAX);
  const unread = spans.slice(start + read.length, rough.last + 1);
  const finder = new RunFinder(rough.costOf, sum(spans.slice(0, start), writesOf));
  const request = { after, throughSlot: read.at(-1)?.last.slot ?? after.slot };
  await feed(request, (message) => message.spans.forEach((span) => finder.add(span)), signal);
  const found = finder.result(unread);
  return (
    found && { ...found, isAtStart: start === 0 && found.steps[0]?.target.slot === after.slot }
  );
}

/** The median, in deletes per millisecond. */
function backgroundRate(timeline: Timeline): number {
  const fromMs = timeline.spans[0]?.fromMs ?? 0;
  const lengthMs = Math.max(1, (timeline.spans.at(-1)?.last.timeMs ?? 0) - fromMs);
  const widthMs = Math.ceil(lengthMs / BACKGROUND_BARS / SPAN_MS) * SPAN_MS;
  const { deletes, ranges } = timeline.bars(fromMs, widthMs, Math.ceil(lengthMs / widthMs));
  const weights = deletes.map((count, bar) => count + (ranges[bar] ?? 0) * RANGE_WEIGHT);
  return median(weights) / widthMs;
}

interface RoughRun {
  readonly first: number;
  readonly last: number;
  /** The cost of the time from the span before to the end of this one. */
  readonly costOf: (span: Span) => number;
}

function roughRun(spans: readonly Span[], bar: Period, background: number): RoughRun | undefined {
  const isInBar = ({ fromMs }: Span): boolean => fromMs >= bar.fromMs && fromMs < bar.toMs;
  const inBar = spans.filter((span) => isInBar(span) && weightOf(span) > 0);
  const [oldest] = inBar;
  if (oldest === undefined) return undefined;
  const peak = inBar.reduce((best, span) => (weightOf(span) > weightOf(best) ? span : best));
  const peakRate = weightOf(peak) / Math.max(SPAN_MS, peak.last.timeMs - peak.fromMs);
  const rate = Math.max(2 * background, peakRate / 100, Math.sqrt(background * peakRate));
  const costOf = ({ before, last }: Span): number =>
    rate * Math.max(0, last.timeMs - before.timeMs);
  const extend = (from: Span, step: 1 | -1): number => {
    let best = spans.indexOf(from);
    // The score is relative to that of the best end so far.
    for (let index = best + step, score = 0; score > -weightOf(peak); index += step) {
      const [span, later] = [spans[index], spans[step === 1 ? index : index + 1]];
      if (span === undefined || later === undefined) break;
      score += weightOf(span) - costOf(later);
      if (score > 0) [best, score] = [index, 0];
    }
    return best;
  };
  const [first, last] = [extend(peak, -1), extend(peak, 1)];
  const alone = quietRun(spans, first, last);
  const explained = sum(spans.slice(first, last + 1).filter(isInBar), weightOf);
  // In a wide bar, normal work may delete more rows than a spike does.
  const isSpike = peakRate > SPIKE_FACTOR * background;
  const normal = isSpike ? background * (bar.toMs - bar.fromMs) : 0;
  if (explained > (sum(inBar, weightOf) - normal) / 2) return alone ?? { first, last, costOf };
  // No run stands out, so the user means all deletes of the bar.
  const newest = inBar.at(-1) ?? oldest;
  const isBetween = (span: Span): boolean =>
    span.last.slot > oldest.before.slot && span.last.slot <= newest.last.slot;
  return {
    first: extend(oldest, -1),
    last: extend(newest, 1),
    costOf: (span) => (isBetween(span) ? 0 : costOf(span)),
  };
}

function deletesIn(startMs: number, endMs: number): (span: Span) => boolean {
  return (span) => deletesOf(span) > 0 && span.fromMs >= startMs && span.fromMs <= endMs;
}

/** Without normal deletes, a few slow ones at the start or the end belong to the run too. */
function quietRun(spans: readonly Span[], first: number, last: number): RoughRun | undefined {
  const fromMs = (spans[first]?.fromMs ?? 0) - PAUSE_MS;
  const toMs = (spans[last]?.last.timeMs ?? 0) + PAUSE_MS;
  if (spans.some(deletesIn(fromMs - QUIET_MS, fromMs))) return undefined;
  return {
    first: Math.min(first, spans.findIndex(deletesIn(fromMs, toMs))),
    last: Math.max(last, spans.findLastIndex(deletesIn(fromMs, toMs))),
    costOf: () => 0,
  };
}

/**
 * A deletion may start slowly. Returns the index of the first earlier step with a key like those of
 * the run, if such keys differ from those of the normal deletes.
 */
function firstAlike({ earlier, steps }: Run): number {
  const texts = steps.flatMap(({ keys }) => keys.map(({ text }) => text)).toSorted();
  const [low = "", high = ""] = [0.25, 0.75].map((at) => texts[Math.floor(at * texts.length)]);
  let length = 0;
  while (length < low.length && low[length] === high[length]) length++;
  const prefix = low.slice(0, length);
  const alike = earlier.map(({ keys }) => keys.some(({ text }) => text.startsWith(prefix)));
  return alike.includes(true) && alike.includes(false) ? alike.indexOf(true) : earlier.length;
}

/** In its steps, `deletes` counts those before the step, because the end is not known yet. */
interface Run {
  readonly earlier: readonly Step[];
  readonly steps: Step[];
  readonly rangesBefore: number;
  keys: number;
}

/** Kadane's algorithm for the run with the highest score. It keeps only the first keys. */
class RunFinder {
  readonly #costOf: RoughRun["costOf"];
  #writes: number;
  #deletes = 0;
  #ranges = 0;
  #recent: Step[] = [];
  #run: Run | undefined;
  #score = 0;
  #best: { run: Run; score: number; deletes: number; ranges: number; last: Point } | undefined;

  constructor(costOf: RoughRun["costOf"], writesBefore: number) {
    this.#costOf = costOf;
    this.#writes = writesBefore;
  }

  add(span: Span): void {
    const { before: target, last, keys = [] } = span;
    const [writesBefore, deletes] = [this.#writes, this.#deletes];
    this.#score -= this.#costOf(span);
    this.#writes += writesOf(span);
    if (deletesOf(span) === 0) return;
    if (this.#run === undefined || this.#score <= 0) {
      this.#run = { earlier: this.#recent, steps: [], rangesBefore: this.#ranges, keys: 0 };
      this.#score = 0;
    }
    const run = this.#run;
    const step = { slot: last.slot, timeMs: last.timeMs, target, writesBefore, deletes };
    if (run.keys < KEYS_MAX) run.steps.push({ ...step, keys: keys.slice(0, KEYS_MAX - run.keys) });
    run.keys += keys.length;
    this.#recent = [...this.#recent, { ...step, keys }].slice(-EARLIER_STEPS);
    this.#deletes += deletesOf(span);
    this.#ranges += span.ranges;
    this.#score += weightOf(span);
    if (this.#score > (this.#best?.score ?? 0))
      this.#best = { run, score: this.#score, deletes: this.#deletes, ranges: this.#ranges, last };
  }

  /** `unread`: the spans of the deletion after those that were added. */
  result(unread: readonly Span[]): Omit<Deletion, "isAtStart"> | undefined {
    if (this.#best === undefined) return undefined;
    const { run } = this.#best;
    const last = unread.at(-1)?.last ?? this.#best.last;
    const { deletes, ranges } =
      unread.length === 0
        ? this.#best
        : {
            deletes: this.#deletes + sum(unread, deletesOf),
            ranges: this.#ranges + sum(unread, (span) => span.ranges),
          };
    const closed = (step: Step): Step => ({ ...step, deletes: deletes - step.deletes });
    const start = firstAlike(run);
    const steps = [...run.earlier.slice(start), ...run.steps];
    const earlier = run.earlier.slice(0, start).slice(-EARLIER_KEYS);
    return {
      earlier: earlier.map((step) => closed({ ...step, keys: step.keys.slice(0, 1) })),
      steps: steps.filter(({ slot }) => slot <= last.slot).map(closed),
      ranges: ranges - run.rangesBefore,
      last,
      isExact: unread.length === 0,
    };
  }
}
