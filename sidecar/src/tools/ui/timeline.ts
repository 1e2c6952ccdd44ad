import type { Span, TimelineEvent } from "./ui-types.ts";

/** How many spans are kept: five hours of a busy log. Beyond that, older spans are merged. */
const SPANS_MAX = 20_000;
/** How many events are kept. It applies per kind, so that frequent gaps displace no failover. */
const EVENTS_MAX = 500;
/** The finest resolution of the timeline. */
export const SPAN_MS = 1000;

/** The data of the bar chart. Element `i` of each list counts from `fromMs + i * widthMs` on. */
export interface Bars {
  readonly fromMs: number;
  readonly widthMs: number;
  readonly puts: number[];
  readonly deletes: number[];
  readonly ranges: number[];
  readonly gaps: number[];
}

/** Returns one span that covers two consecutive spans, with their counts added and no keys. */
function joined(first: Span, second: Span): Span {
  return {
    before: first.before,
    last: second.last,
    fromMs: first.fromMs,
    puts: first.puts + second.puts,
    deletes: first.deletes + second.deletes,
    ranges: first.ranges + second.ranges,
    gaps: first.gaps + second.gaps,
  };
}

/** Appends `span` to `spans`, or merges it into the last one if both begin in the same interval. */
export function appendSpan(spans: Span[], span: Span, intervalMs = SPAN_MS): void {
  const last = spans.at(-1);
  const interval = Math.floor(span.fromMs / intervalMs);
  if (last === undefined || Math.floor(last.fromMs / intervalMs) !== interval) spans.push(span);
  else spans[spans.length - 1] = joined(last, span);
}

/** The numbers of writes in a part of the log. */
export interface Totals {
  /** All puts, deletes and range deletions. */
  readonly writes: number;
  /** The deletes and range deletions among them. */
  readonly deletes: number;
  readonly ranges: number;
}

export const noTotals: Totals = { writes: 0, deletes: 0, ranges: 0 };

/** Returns the totals with the writes of one more span. */
export function addSpan(totals: Totals, { puts, deletes, ranges }: Span): Totals {
  return {
    writes: totals.writes + puts + deletes + ranges,
    deletes: totals.deletes + deletes + ranges,
    ranges: totals.ranges + ranges,
  };
}

/**
 * Holds the counts of writes and the events that were read from the log, in bounded memory.
 * Timestamps may jump backward at a failover.
 */
export class Timeline {
  /** In the order of the log. */
  spans: Span[] = [];
  readonly events: TimelineEvent[] = [];
  /** The writes in all spans. */
  totals: Totals = noTotals;
  readonly #spansMax: number;

  constructor(spansMax = SPANS_MAX) {
    this.#spansMax = spansMax;
  }

  /** Appends spans and events. At the limits, merges old spans and drops the oldest events. */
  add(spans: readonly Span[], events: readonly TimelineEvent[]): void {
    for (const span of spans) {
      appendSpan(this.spans, span);
      this.totals = addSpan(this.totals, span);
    }
    if (this.spans.length > this.#spansMax) this.#coarsen();

    for (const event of events) {
      const same = this.events.filter(({ kind }) => kind === event.kind);
      if (same[0] !== undefined && same.length >= EVENTS_MAX) {
        this.events.splice(this.events.indexOf(same[0]), 1);
      }
      this.events.push(event);
    }
  }

  /**
   * Merges older spans into longer intervals until they take at most half of the limit. The newest
   * quarter keeps its precision.
   */
  #coarsen(): void {
    const newest = this.spans.splice(-Math.floor(this.#spansMax / 4));
    for (let intervalMs = 2 * SPAN_MS; this.spans.length > this.#spansMax / 2; intervalMs *= 2) {
      const coarser: Span[] = [];
      for (const span of this.spans) appendSpan(coarser, span, intervalMs);
      this.spans = coarser;
    }
    this.spans = [...this.spans, ...newest];
  }

  /** Returns the spans' counts summed into `count` bars of `widthMs` each, starting at `fromMs`. */
  bars(fromMs: number, widthMs: number, count: number): Bars {
    const zeros = (): number[] => Array.from({ length: count }, () => 0);
    const sums = { puts: zeros(), deletes: zeros(), ranges: zeros(), gaps: zeros() };
    for (const span of this.spans) {
      const bar = Math.floor((span.fromMs - fromMs) / widthMs);
      if (bar < 0 || bar >= count) continue;
      for (const name of ["puts", "deletes", "ranges", "gaps"] as const) {
        sums[name][bar] = (sums[name][bar] ?? 0) + span[name];
      }
    }
    return { fromMs, widthMs, ...sums };
  }
}
