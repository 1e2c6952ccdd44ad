import * as shlex from "shlex";
import { GOING_BACK_WARNING } from "../../../../api/src/going-back.ts";
import type { Clock } from "../../base/clock.ts";
import { Backoff } from "../../base/concurrency/backoff.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import { messageWithHint } from "../../base/errors.ts";
import { findSpikes, readSteps, type Choice, type Step } from "./deletion.ts";
import { Timeline } from "./timeline.ts";
import type { BackupsView, Feed, FeedMessage, MembersView } from "./ui-types.ts";

/** Supplies the web UI's data. `metamaster ui` and the kubectl plugin each have their own source. */
export interface UiSource {
  readonly name: string;
  /** The bucket or the namespace. */
  readonly place: string;
  readonly feed: Feed;
  /** Fetches the members' state. `log` is undefined while the end of the log is unknown. */
  members(timeline: Timeline, log: LogEnd | undefined): Promise<MembersView>;
  /** Fetches the list of backups to show. */
  backups(): Promise<BackupsView>;
  /**
   * Returns an error that says why the cluster can't be restored in place, or undefined if it can.
   */
  undoRefusal(): Promise<Error | undefined>;
  /** Returns the words of the command line with which the user can run `restore` or `changes`. */
  command(name: "restore" | "changes", options: readonly string[]): readonly string[];
}

/** What is known about the end of the log. */
export interface LogEnd {
  /** How long ago its last entry arrived. */
  readonly quietMs: number;
}

/** The period that the chart should show, and roughly how many bars fit. */
export interface View {
  /** Defaults to the start of the timeline. */
  readonly fromMs: number | undefined;
  /** Defaults to now. */
  readonly toMs: number | undefined;
  readonly barsMax: number;
}

/** The timeline counts as current for this long after the feed last reached the end of the log. */
const LIVE_MS = 10_000;
/**
 * A feed is aborted after this long without a message. A working feed reports every few seconds,
 * and a lost connection to a pod causes no error by itself.
 */
const SILENT_MS_MAX = 60_000;
const MEMBERS_MS = 2000;
const BACKUPS_MS = 5000;
/** A polled answer is no longer shown once its refresh is overdue by this long. */
const OVERDUE_MS = 15_000;
/** The preferred widths of a bar. */
const BAR_SECONDS = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 10_800, 21_600];

/**
 * Holds what the page of `metamaster ui` shows. It follows the log into a timeline, and polls the
 * members and the backups.
 */
export class UiSession {
  readonly #source: UiSource;
  readonly #clock: Clock;
  readonly #timeline = new Timeline();
  /** Is notified whenever an open page asks for the state. */
  readonly #viewed = new Notify();
  readonly #members: Polled<MembersView>;
  readonly #backups: Polled<BackupsView>;
  #entries = 0;
  #oldest: FeedMessage["oldest"];
  /** When the feed last reached the log's end, by its wall clock and by our monotonic clock. */
  #endSeen: { readonly wallMs: number; readonly atMs: number } | undefined;
  /** The monotonic time at which the last span arrived. */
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

  /**
   * Reads the log from `sinceWallMs` on into the timeline, and rejects only when `signal` aborts.
   * After an error, it keeps the message for the page, backs off, waits until a page is open, and
   * continues where it stopped.
   */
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

  /** Runs the source's feed, and aborts it if it sends no message for a minute. */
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

  /** Adds a feed message to the timeline, and updates the progress and the error that are shown. */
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

  /** Returns whether the feed has no error, and has reached the log's end in the last 10 s. */
  get #isLive(): boolean {
    const sinceMs = this.#clock.monotonicMs() - (this.#endSeen?.atMs ?? -Infinity);
    return this.#error === undefined && sinceMs < LIVE_MS;
  }

  /**
   * Returns the response of `/api/state`: the chart's bars for `view`, the events, the members, the
   * backups and the progress of reading the log. The call also shows that a page is open, so it
   * starts polls that are due and lets a failed feed retry.
   */
  state(view: View): object {
    this.#viewed.notify();
    const { spans, events, totals } = this.#timeline;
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
      // Only a reader that reaches the bucket would notice that its history is gone.
      oldest: this.#isLive ? this.#oldest : undefined,
      log: {
        isLive: this.#isLive,
        error: this.#error,
        entries: this.#entries,
        fromMs: readFromMs,
        toMs: Math.max(readFromMs, readToMs),
        slot: spans.at(-1)?.last.slot,
        isFromStart: spans[0]?.before.slot === -1,
        ...totals,
      },
      events,
      bars,
      spikes: findSpikes(spans),
    };
  }

  /**
   * Returns the response of `/api/deletion`: the deletes on both sides of the chosen moment. Each
   * step has the commands that undo it with all later writes, and that list the keys from there on.
   * It aborts the previous search, so that only one search reads the bucket at a time.
   */
  async deletion(choice: Choice, signal: AbortSignal): Promise<object> {
    this.#search?.abort(new Error("Another search has started."));
    this.#search = new AbortController();
    const either = AbortSignal.any([signal, this.#search.signal]);
    const spans = [...this.#timeline.spans];
    const source = { spans, oldestSlot: this.#oldest?.slot ?? -1, feed: this.#feed };
    const { earlier, steps } = await readSteps(source, choice, either);

    const refusal = await this.#source.undoRefusal();
    const withCommands = (step: Step): object => {
      const { slot, cursor } = step.target;
      const plan = this.#source.command("restore", ["--in-place", "--slot", String(slot)]);
      return {
        ...step,
        restore: refusal === undefined ? shlex.join(plan) : undefined,
        list: shlex.join(this.#source.command("changes", ["--after", cursor, "--op", "delete"])),
      };
    };
    return {
      warning: refusal === undefined ? GOING_BACK_WARNING : messageWithHint(refusal),
      earlier: earlier.map(withCommands),
      steps: steps.map(withCommands),
    };
  }
}

type Answer<T> = { readonly value: T } | { readonly error: string };

/**
 * Caches the result of a request, and repeats the request only when the result is read, which means
 * that a page is open. An old result is never returned as the current one.
 */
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

  /**
   * Returns the cached value or error, and starts a refresh in the background if one is due.
   * Returns undefined if there is no result yet, or if it is too old.
   */
  read(): Answer<T> | undefined {
    const ageMs = this.#clock.monotonicMs() - this.#answeredMs;
    if (ageMs >= this.#everyMs && !this.#isAsking) void this.#refresh();
    return ageMs < this.#everyMs + OVERDUE_MS ? this.#answer : undefined;
  }

  /** Makes the request, and caches its value or error with the time. Never rejects. */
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
