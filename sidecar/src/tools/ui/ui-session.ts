import { GOING_BACK_WARNING } from "../../../../api/src/going-back.ts";
import type { Clock } from "../../base/clock.ts";
import { Backoff } from "../../base/concurrency/backoff.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import { messageWithHint } from "../../base/errors.ts";
import { findDeletion, findSpikes, type Period, type Step } from "./deletion.ts";
import { Timeline } from "./timeline.ts";
import type { BackupsView, Feed, FeedMessage, MembersView } from "./ui-types.ts";

/** The data of the page. `metamaster ui` and the kubectl plugin differ only in their `UiSource`. */

export interface UiSource {
  readonly name: string;
  /** The bucket or the namespace. */
  readonly place: string;
  readonly feed: Feed;
  /** `log` is undefined while its end is unknown. */
  members(timeline: Timeline, log: LogEnd | undefined): Promise<MembersView>;
  backups(): Promise<BackupsView>;
  /** Why the cluster can't be restored in place. Undefined: it can. */
  undoRefusal(): Promise<Error | undefined>;
  /** The words of the command line that runs `restore --in-place` or `changes`. */
  command(name: "restore" | "changes", options: readonly string[]): readonly string[];
}

export interface LogEnd {
  /** How long ago its last entry arrived. */
  readonly quietMs: number;
}

export interface View {
  /** Undefined: the start of the timeline. */
  readonly fromMs: number | undefined;
  /** Undefined: now. */
  readonly toMs: number | undefined;
  readonly barsMax: number;
}

/** Without a sign of the log's end for this long, the timeline is not current. */
const LIVE_MS = 10_000;
/** A feed reports at least once in a few seconds. A lost connection to a pod closes nothing. */
const SILENT_MS_MAX = 60_000;
const MEMBERS_MS = 2000;
/** The list costs a request for each backup. */
const BACKUPS_MS = 300_000;
/** An answer that is overdue by this long is unknown. */
const OVERDUE_MS = 15_000;
const BAR_SECONDS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 10_800, 21_600];

/**
 * Holds what the page of `metamaster ui` shows. It follows the log into a timeline, and polls the
 * members and the backups.
 */
export class UiSession {
  readonly #source: UiSource;
  readonly #clock: Clock;
  readonly #timeline = new Timeline();
  readonly #viewed = new Notify();
  readonly #members: Polled<MembersView>;
  readonly #backups: Polled<BackupsView>;
  #entries = 0;
  #oldest: FeedMessage["oldest"];
  /** The time of the log's reader, and the monotonic time here. */
  #endSeen: { readonly wallMs: number; readonly atMs: number } | undefined;
  #grownAtMs = 0;
  #error: string | undefined;
  #search: AbortController | undefined;

  constructor(source: UiSource, clock: Clock) {
    this.#source = source;
    this.#clock = clock;
    const members = (): Promise<MembersView> => {
      const quietMs = clock.monotonicMs() - this.#grownAtMs;
      return source.members(this.#timeline, this.#isLive ? { quietMs } : undefined);
    };
    this.#members = new Polled(clock, MEMBERS_MS, members);
    this.#backups = new Polled(clock, BACKUPS_MS, () => source.backups());
  }

  /** Reads each entry once, until `signal` aborts. After an error it continues where it was. */
  async follow(sinceWallMs: number, signal: AbortSignal): Promise<never> {
    const backoff = new Backoff({ minMs: 1000, maxMs: 60_000 });
    for (;;) {
      const after = this.#timeline.spans.at(-1)?.last;
      try {
        await this.#feed(
          after === undefined ? { sinceWallMs } : { after },
          (message) => {
            if (message.endSeenMs !== undefined) backoff.reset();
            this.#receive(message);
          },
          signal,
        );
      } catch (error) {
        signal.throwIfAborted();
        this.#error = messageWithHint(error);
      }
      await this.#clock.sleep(backoff.nextMs(), signal);
      // Each attempt reads a WAL again, which is wasted while no page is open.
      await this.#viewed.wait(signal);
    }
  }

  readonly #feed: Feed = async (request, onMessage, signal) => {
    const silent = new AbortController();
    const giveUp = (): void => silent.abort(new Error("The reader of the log doesn't answer."));
    let timer = this.#clock.after(SILENT_MS_MAX, giveUp);
    const receive = (message: FeedMessage): void => {
      timer.cancel();
      timer = this.#clock.after(SILENT_MS_MAX, giveUp);
      onMessage(message);
    };
    try {
      await this.#source.feed(request, receive, AbortSignal.any([signal, silent.signal]));
    } finally {
      timer.cancel();
    }
  };

  #receive({ spans, events, entries, endSeenMs, oldest, error }: FeedMessage): void {
    const atMs = this.#clock.monotonicMs();
    this.#timeline.add(spans, events);
    this.#entries = entries;
    this.#oldest = oldest;
    if (spans.length > 0) this.#grownAtMs = atMs;
    if (endSeenMs !== undefined) this.#endSeen = { wallMs: endSeenMs, atMs };
    if (spans.length > 0 || endSeenMs !== undefined) this.#error = undefined;
    this.#error = error ?? this.#error;
  }

  get #isLive(): boolean {
    const sinceMs = this.#clock.monotonicMs() - (this.#endSeen?.atMs ?? -Infinity);
    return this.#error === undefined && sinceMs < LIVE_MS;
  }

  state(view: View): object {
    this.#viewed.notify();
    const { spans, events, writes } = this.#timeline;
    const { name, place } = this.#source;
    const readToMs = Math.max(spans.at(-1)?.last.timeMs ?? 0, this.#endSeen?.wallMs ?? 0);
    const nowMs = Math.max(this.#clock.wallMs(), readToMs);
    const readFromMs = spans[0]?.fromMs ?? nowMs;
    const { toMs = nowMs, fromMs = Math.min(readFromMs, toMs - 30_000), barsMax } = view;
    const wantedSeconds = (toMs - fromMs) / barsMax / 1000;
    const seconds = BAR_SECONDS.find((each) => each >= wantedSeconds) ?? Math.ceil(wantedSeconds);
    const widthMs = seconds * 1000;
    const firstMs = Math.floor(fromMs / widthMs) * widthMs;
    const count = Math.max(1, Math.ceil((toMs + 1 - firstMs) / widthMs));
    const bars = this.#timeline.bars(firstMs, widthMs, count);
    return {
      name,
      place,
      nowMs,
      members: this.#members.read(),
      backups: this.#backups.read(),
      oldest: this.#oldest,
      log: {
        isLive: this.#isLive,
        error: this.#error,
        entries: this.#entries,
        fromMs: readFromMs,
        toMs: Math.max(readFromMs, readToMs),
        slot: spans.at(-1)?.last.slot,
        writes,
      },
      events,
      bars,
      spikes: findSpikes(bars, readFromMs),
    };
  }

  /** A new search ends the one before, so that only one reads the bucket. */
  async deletion(bar: Period, signal: AbortSignal): Promise<object> {
    this.#search?.abort(new Error("Another search has started."));
    this.#search = new AbortController();
    const either = AbortSignal.any([signal, this.#search.signal]);
    const found = await findDeletion(this.#timeline, bar, this.#feed, either);
    if (found === undefined) return { steps: [] };
    const filter = ["--until", String(found.last.slot), "--op", "delete"];
    const refusal = await this.#source.undoRefusal();
    const withCommands = (step: Step): object => {
      const { slot, cursor } = step.target;
      const plan = this.#source.command("restore", ["--in-place", "--slot", String(slot)]);
      return {
        ...step,
        restore: refusal === undefined ? shellText(plan) : undefined,
        list: shellText(this.#source.command("changes", ["--after", cursor, ...filter])),
      };
    };
    const { earlier, steps } = found;
    const warning = refusal === undefined ? GOING_BACK_WARNING : messageWithHint(refusal);
    return {
      ...found,
      warning,
      earlier: earlier.map(withCommands),
      steps: steps.map(withCommands),
    };
  }
}

function shellText(words: readonly string[]): string {
  return words
    .map((word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`))
    .join(" ");
}

type Answer<T> = { readonly value: T } | { readonly error: string };

/** Asks only while a page is open. An old answer is never shown as the current one. */
class Polled<T> {
  readonly #clock: Clock;
  readonly #everyMs: number;
  readonly #ask: () => Promise<T>;
  #answer: Answer<T> | undefined;
  #answeredMs = -Infinity;
  #isAsking = false;

  constructor(clock: Clock, everyMs: number, ask: () => Promise<T>) {
    this.#clock = clock;
    this.#everyMs = everyMs;
    this.#ask = ask;
  }

  read(): Answer<T> | undefined {
    const ageMs = this.#clock.monotonicMs() - this.#answeredMs;
    if (ageMs >= this.#everyMs && !this.#isAsking) void this.#refresh();
    return ageMs < this.#everyMs + OVERDUE_MS ? this.#answer : undefined;
  }

  async #refresh(): Promise<void> {
    this.#isAsking = true;
    try {
      this.#answer = { value: await this.#ask() };
    } catch (error) {
      this.#answer = { error: messageWithHint(error) };
    }
    this.#answeredMs = this.#clock.monotonicMs();
    this.#isAsking = false;
  }
}
