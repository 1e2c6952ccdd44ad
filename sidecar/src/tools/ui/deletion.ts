import { SPAN_MS, writesOf, type Bars, type Timeline } from "./timeline.ts";
import { KEYS_MAX, type DeletedKey, type Feed, type Point, type Span } from "./ui-types.ts";

/**
 * When the user clicks a bar of the UI's chart, this file finds the mass deletion behind that bar,
 * and the last slot before it, to which an undo should return.
 *
 * The bar's edges are not enough, because a deletion may begin in an earlier bar, and a master also
 * deletes rows in its normal work. So we look for the "run" of consecutive slots with the highest
 * score: its number of deletes, minus a cost for its duration. The timeline in memory locates that
 * run to the second. Reading those slots from the bucket again gives the exact slot and the keys.
 */

/** A range deletion counts like this many deletes. */
const RANGE_WEIGHT = 1000;
/** How many slots are read again. If a deletion is longer, only its start is read. */
const SLOTS_MAX = 5000;
/** How many deleted keys from before the deletion are shown. */
const EARLIER_KEYS = 3;
/** How many steps before a run are compared with its keys. */
const EARLIER_STEPS = 20;
/** If nothing was deleted for this long before a run, all deletes near the run belong to it. */
const QUIET_MS = 60_000;
/** The longest distance from a run that counts as near. */
const PAUSE_MS = 5000;
/** Into how many intervals the timeline is divided to estimate the normal rate of deletes. */
const BACKGROUND_BARS = 200;
/** A spike has this many times the normal rate of deletes. */
const SPIKE_FACTOR = 10;
/** To be listed as a spike, a bar needs this many deletes, and this share of the highest bar. */
const LISTED = { deletesMin: 20, shareMin: 0.05 };

/** Deleted keys that took effect together, and the restore that brings them back. */
export interface Step {
  readonly slot: number;
  readonly timeMs: number;
  readonly keys: readonly DeletedKey[];
  /** The point to restore in order to get these keys back. */
  readonly target: Point;
  /** The writes from the start of the timeline through `target`. */
  readonly writesBefore: number;
  /** The deletes and range deletions from this step to the end of the deletion. */
  readonly deletes: number;
}

/** A mass deletion that was found in the log. */
export interface Deletion {
  /** The last deletes before the deletion, so that the user can check where it begins. */
  readonly earlier: readonly Step[];
  /** The first steps of the deletion, with about `KEYS_MAX` keys at most. */
  readonly steps: readonly Step[];
  /** The number of range deletions. */
  readonly ranges: number;
  readonly last: Point;
  /** False if the end of the deletion is known only to the second. */
  readonly isExact: boolean;
  /** True if the deletion may have begun before the part of the log that was read. */
  readonly isAtStart: boolean;
}

/** An interval of wall-clock time that includes `fromMs` and excludes `toMs`. */
export interface Period {
  readonly fromMs: number;
  readonly toMs: number;
}

/** Returns the number of deletes and range deletions in a span. */
const deletesOf = ({ deletes, ranges }: Span): number => deletes + ranges;
/** Returns the number of deletes in a span, counting each range deletion as `RANGE_WEIGHT`. */
const weightOf = ({ deletes, ranges }: Span): number => deletes + ranges * RANGE_WEIGHT;

function sum(spans: readonly Span[], of: (span: Span) => number): number {
  return spans.reduce((total, span) => total + of(span), 0);
}

/** Returns the median (the lower one for an even count), or 0 if there are no values. */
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

/**
 * Returns each group of adjacent bars that have unusually many deletes, or any range deletion. Bars
 * before `readFromMs` don't count toward the normal rate, because the log was not read there.
 */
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

/**
 * Finds the mass deletion that a bar of the chart belongs to, with its first keys and the slot to
 * restore. It locates the deletion in the timeline, and then reads those slots again through
 * `feed`. Returns undefined if nothing was deleted in the bar.
 */
export async function findDeletion(
  timeline: Timeline,
  bar: Period,
  feed: Feed,
  signal: AbortSignal,
): Promise<Deletion | undefined> {
  // Copy the spans, because the timeline grows while the slots are read again.
  const spans = [...timeline.spans];
  const rough = findRoughRun(spans, bar, backgroundRate(timeline));
  if (rough === undefined) return undefined;

  // Also read the spans on either side, which may hold the first or last few keys. Skip a span that
  // is far away in time, because an idle primary may write nothing for hours.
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

/** Estimates the master's normal rate of deletes per millisecond, as the timeline's median. */
function backgroundRate(timeline: Timeline): number {
  const fromMs = timeline.spans[0]?.fromMs ?? 0;
  const lengthMs = Math.max(1, (timeline.spans.at(-1)?.last.timeMs ?? 0) - fromMs);
  const widthMs = Math.ceil(lengthMs / BACKGROUND_BARS / SPAN_MS) * SPAN_MS;
  const { deletes, ranges } = timeline.bars(fromMs, widthMs, Math.ceil(lengthMs / widthMs));
  const weights = deletes.map((count, bar) => count + (ranges[bar] ?? 0) * RANGE_WEIGHT);
  return median(weights) / widthMs;
}

/** The approximate extent of a deletion, as the indexes of its first and last span. */
interface RoughRun {
  readonly first: number;
  readonly last: number;
  /** Returns what a run's score loses for the time from the previous span to this span's end. */
  readonly costOf: (span: Span) => number;
}

/**
 * Finds the spans of the deletion behind a bar, by extending the bar's span with the most deletes
 * in both directions. If no run stands out, the result covers all deletes of the bar. `background`
 * is the normal rate of deletes per millisecond. Returns undefined if the bar has no deletes.
 */
function findRoughRun(
  spans: readonly Span[],
  bar: Period,
  background: number,
): RoughRun | undefined {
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
      const span = spans[index];
      const later = spans[step === 1 ? index : index + 1];
      if (span === undefined || later === undefined) break;
      score += weightOf(span) - costOf(later);
      if (score > 0) {
        best = index;
        score = 0;
      }
    }
    return best;
  };

  const first = extend(peak, -1);
  const last = extend(peak, 1);
  const alone = widenRunIfQuiet(spans, first, last);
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

/** Returns a test for spans that have deletes and begin between the two times, inclusive. */
function deletesIn(startMs: number, endMs: number): (span: Span) => boolean {
  return (span) => deletesOf(span) > 0 && span.fromMs >= startMs && span.fromMs <= endMs;
}

/**
 * Returns the range of spans from index `first` to `last`, widened to all deletes within 5 s of it,
 * because a mass deletion may start or end slowly. Returns undefined if there were deletes in the
 * minute before that, because the nearby ones may then be normal work.
 */
function widenRunIfQuiet(
  spans: readonly Span[],
  first: number,
  last: number,
): RoughRun | undefined {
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
 * Returns the index of the first step in `earlier` that has a key with the same prefix as the run's
 * typical keys. Such steps belong to the deletion, which may have started slowly. Returns
 * `earlier.length` if no step or every step matches, because the prefix then doesn't tell the
 * deletion from normal work.
 */
function firstSimilarStepIndex({ earlier, steps }: Run): number {
  // The typical prefix is the one that the middle half of the sorted keys share.
  const texts = steps.flatMap(({ keys }) => keys.map(({ text }) => text)).toSorted();
  const [low = "", high = ""] = [0.25, 0.75].map((at) => texts[Math.floor(at * texts.length)]);
  let length = 0;
  while (length < low.length && low[length] === high[length]) length++;
  const prefix = low.slice(0, length);

  const alike = earlier.map(({ keys }) => keys.some(({ text }) => text.startsWith(prefix)));
  return alike.includes(true) && alike.includes(false) ? alike.indexOf(true) : earlier.length;
}

/**
 * A candidate for the deletion. In its steps, `deletes` counts the deletes before the step instead
 * of those from it on, because the end is not known yet.
 */
interface Run {
  readonly earlier: readonly Step[];
  readonly steps: Step[];
  readonly rangesBefore: number;
  keys: number;
}

/**
 * Finds a mass deletion in a stream of spans: the run of consecutive spans with the highest score,
 * which is its deletes minus a cost for its duration. This is Kadane's algorithm for the maximum
 * subarray. It keeps only the first keys of a run.
 */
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

  /**
   * Processes the next span of the log. Its deletes extend the current run, or begin a new run if
   * the score has dropped to zero. Remembers the best run so far.
   */
  add(span: Span): void {
    const { before: target, last, keys = [] } = span;
    const writesBefore = this.#writes;
    const deletes = this.#deletes;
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
    if (this.#score > (this.#best?.score ?? 0)) {
      this.#best = { run, score: this.#score, deletes: this.#deletes, ranges: this.#ranges, last };
    }
  }

  /**
   * Returns the best run as a deletion, or undefined if no added span had deletes. `unread` holds
   * the deletion's remaining spans, which were not added. They count toward its totals, and make
   * its end inexact.
   */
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
    const start = firstSimilarStepIndex(run);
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
