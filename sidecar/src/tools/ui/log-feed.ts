import type { Clock } from "../../base/clock.ts";
import type { ReadEntry } from "../../log/format/entry.ts";
import { targetText, undoIn } from "../../log/format/undos.ts";
import type { Change, Resolved } from "../changes/change.ts";
import { escapeBytes, gapTexts, unescapeBytes } from "../changes/change-lines.ts";
import type { ChangesDeps, ChangeStart } from "../changes/change-start.ts";
import { readChanges, type ChangesRequest } from "../changes/read-changes.ts";
import { countChange, noWrites } from "../changes/write-counts.ts";
import type { Progress } from "../../replica/disk/progress.ts";
import { RestorableWindow } from "./restorable-window.ts";
import { appendSpan } from "./timeline.ts";
import {
  KEYS_MAX,
  type DeletedKey,
  type Feed,
  type FeedMessage,
  type FeedRequest,
  type Point,
  type Span,
  type TimelineEvent,
} from "./ui-types.ts";

const MESSAGE_MS = 500;
const KEY_BYTES_MAX = 256;
/** After this many keys in one request, a span has only its first key. */
const REQUEST_KEYS_MAX = 20_000;
const MESSAGE_EVENTS_MAX = 1000;
/** The escapes of a first byte of UTF-8 and of its continuation bytes. */
const ESCAPED_UTF8 = /\\x[c-f][\da-f](?:\\x[89ab][\da-f])+/g;
/** One character that is no control, no space, not invisible, and no sign of invalid UTF-8. */
const VISIBLE = /^[^\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\uFFFD]$/u;

/** What `logFeed` needs to read the log. */
export interface FeedDeps {
  readonly clock: Clock;
  /** Returns what is needed to read the change stream. It is called anew for each feed request. */
  readonly open: (progress: Progress) => ChangesDeps;
  /** Returns why requests to the store are being retried, or undefined if they are not. */
  readonly storeError: () => string | undefined;
}

/**
 * Returns a `Feed` that reads the change stream from the bucket, and sends a summary every 500 ms:
 * counts of writes, events, and deleted keys if they were requested. Values never leave this
 * process.
 */
export function logFeed(deps: FeedDeps): Feed {
  return async (request, onMessage, signal) => {
    const { clock } = deps;
    const counter = new Counter(deps, request, onMessage, signal);
    let timer = clock.after(MESSAGE_MS, function report() {
      timer = clock.after(MESSAGE_MS, report);
      counter.send();
    });

    try {
      for await (const batch of readChanges(counter.changesDeps, counter.request, signal)) {
        for (const change of batch) counter.count(change);
      }
    } finally {
      timer.cancel();
    }
    counter.send();
  };
}

/** Summarizes the change stream for one feed request, and collects the next message. */
class Counter {
  readonly changesDeps: ChangesDeps;
  readonly request: ChangesRequest;
  readonly #deps: FeedDeps;
  readonly #onMessage: (message: FeedMessage) => void;
  readonly #window: RestorableWindow;
  /** Whether the request asks for the deleted keys. */
  readonly #hasKeys: boolean;
  #spans: Span[] = [];
  #events: TimelineEvent[] = [];
  #endSeenMs: number | undefined;
  #entries = 0;
  #keysLeft = REQUEST_KEYS_MAX;
  /** The last restorable point that was read. Undefined until the stream has started. */
  #point: Point | undefined;
  #previous: Pick<ReadEntry, "header"> | undefined;
  /** Whether the previous entry has recorded a failure. */
  #hasMasterFailed = false;
  /** What was counted since `#point`. */
  #open = emptyTally();

  constructor(
    deps: FeedDeps,
    request: FeedRequest,
    onMessage: (message: FeedMessage) => void,
    signal: AbortSignal,
  ) {
    const { clock } = deps;
    this.#deps = deps;
    this.#onMessage = onMessage;
    this.changesDeps = deps.open({
      report: () => {
        this.#entries++;
      },
    });
    this.#window = new RestorableWindow(deps.open({ report: () => undefined }));
    this.#hasKeys = "throughSlot" in request;

    const start = startOf(request);
    this.request = {
      start,
      ...("throughSlot" in request
        ? { until: { kind: "slot", slot: request.throughSlot } }
        : { follow: true }),
      observer: {
        started: (at) => this.#start(pointOf(at), start),
        read: (entry, at) => this.#finishEntry(entry, pointOf(at)),
        caughtUp: () => {
          this.#endSeenMs = clock.wallMs();
          this.#window.refresh(signal);
        },
      },
    };
  }

  /**
   * Records the point at which the stream starts. For a request by time it also queues an empty
   * span, which tells the UI where the timeline begins even if no entry follows.
   */
  #start(point: Point, start: ChangeStart): void {
    this.#point = point;
    if (start.kind !== "time" || point.slot < 0) return;
    const fromMs = Math.max(start.wallMs, point.timeMs);
    this.#spans.push({ before: point, last: point, fromMs, ...emptyTally().counts });
  }

  /**
   * Adds a change to the counts of the current span. Also records the description of a gap and, if
   * keys were requested and their limit is not reached, a deleted key.
   */
  count(change: Change): void {
    const { counts, keys, gaps } = this.#open;
    const { op } = change;
    if (!countChange(counts, change)) return;
    if (op === "gap") {
      gaps.add(`${change.database}: ${gapTexts[change.reason]}`);
    } else if (op === "delete" || op === "deleteRange" || op === "dropColumnFamily") {
      if (!this.#hasKeys || keys.length >= (this.#keysLeft > 0 ? KEYS_MAX : 1)) return;
      this.#keysLeft--;
      const { database, columnFamily } = change;
      const bounds = "key" in change ? [change.key, ...(change.end ? [change.end] : [])] : [];
      const text = bounds.map(keyText).join(" to ") || "(all rows)";
      keys.push({ op, database, columnFamily: columnFamily.slice(0, KEY_BYTES_MAX), text });
    }
  }

  /**
   * Processes a log entry whose changes have been counted. If `last` is a new restorable point,
   * closes the current span and queues it, with the entry's event if any. Sends the message early
   * if many events are queued.
   */
  #finishEntry(entry: ReadEntry, last: Point): void {
    this.#window.add(entry);
    const before = this.#point;
    const event = this.#eventOf(entry);
    this.#previous = { header: entry.header };
    this.#hasMasterFailed = entry.operations.some(({ type }) => type === "failure");
    if (before === undefined || last.slot === before.slot) return;

    if (event !== undefined) this.#events.push({ ...event, slot: last.slot, timeMs: last.timeMs });
    const { counts, keys } = this.#open;
    const span = { before, last, fromMs: last.timeMs, ...counts };
    if (this.#hasKeys) this.#spans.push({ ...span, keys });
    else appendSpan(this.#spans, span);
    this.#point = last;
    this.#open = emptyTally();
    if (this.#events.length >= MESSAGE_EVENTS_MAX) this.send();
  }

  /**
   * Returns the timeline event for a log entry, if any: an undo, a gap in the change stream, or a
   * claim, which is classified as a start, a switchover or a failover.
   */
  #eventOf(entry: ReadEntry): Omit<TimelineEvent, "slot" | "timeMs"> | undefined {
    const undo = undoIn(entry);
    if (undo !== undefined) {
      return {
        kind: "Undo",
        text: `Back to ${targetText(undo)}. Slot ${undo.replaced} takes it back.`,
      };
    }
    if (this.#open.gaps.size > 0) {
      return { kind: "Gap", text: [...this.#open.gaps].slice(0, 3).join("; ") };
    }

    const { kind, writer, epoch } = entry.header;
    if (kind !== "claim") return undefined;
    const { member } = writer;
    const previous = this.#previous?.header;
    if (previous === undefined || previous.writer.member === member) {
      return { kind: "Start", text: `${member} begins epoch ${epoch}` };
    }
    const isPlanned = previous.kind === "release" && !previous.by && !this.#hasMasterFailed;
    const text = `${previous.writer.member} to ${member}, epoch ${epoch}`;
    return { kind: isPlanned ? "Switchover" : "Failover", text };
  }

  /** Passes the queued spans and events to `onMessage` with the progress, and clears the queues. */
  send(): void {
    const message = {
      spans: this.#spans,
      events: this.#events,
      entries: this.#entries,
      endSeenMs: this.#endSeenMs,
      oldest: this.#window.oldest,
      error: this.#deps.storeError(),
    };
    this.#spans = [];
    this.#events = [];
    this.#endSeenMs = undefined;
    this.#onMessage(message);
  }
}

/** Returns the empty counts, keys and gaps with which a span begins. */
function emptyTally() {
  const keys: DeletedKey[] = [];
  return { counts: noWrites(), keys, gaps: new Set<string>() };
}

/**
 * Returns where the change stream must start for a request: a time, a cursor or the oldest slot.
 */
function startOf(request: FeedRequest): ChangeStart {
  if ("sinceWallMs" in request) return { kind: "time", wallMs: request.sinceWallMs };
  const { slot, cursor } = request.after;
  return slot < 0 ? { kind: "oldest" } : { kind: "cursor", cursor };
}

/** Converts a position of the change stream to a `Point`. */
function pointOf({ slot, cursor, wallTimeMs }: Resolved): Point {
  return { slot, cursor, timeMs: wallTimeMs };
}

/**
 * Formats a key for display, shortened to 256 bytes. It is escaped as in `metamaster changes`, so
 * that no key can hide or reorder text, except that visible characters in UTF-8 stay readable.
 */
function keyText(key: Buffer): string {
  if (key.length === 0) return "(empty key)";
  const text = escapeBytes(key.subarray(0, KEY_BYTES_MAX)).replaceAll(ESCAPED_UTF8, (escaped) => {
    const character = String(unescapeBytes(escaped));
    return VISIBLE.test(character) ? character : escaped;
  });
  return key.length > KEY_BYTES_MAX ? `${text}… (${key.length} bytes)` : text;
}
