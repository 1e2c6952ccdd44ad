import type { Clock } from "../../base/clock.ts";
import type { Progress } from "../../replica/disk/progress.ts";
import { approximateDuration, approximateSize } from "../../runtime/config/units.ts";

/** Phases that report entries or files instead of bytes. */
const counted: ReadonlySet<string> = new Set(["log", "compare"]);
const DRAW_MS = 100;
const LINE_MS = 5000;
const BAR_WIDTH = 24;

/** The rate is that of the last one to two windows, because transfers often start slowly. */
const WINDOW_MS = 15_000;

interface Mark {
  readonly atMs: number;
  readonly bytes: number;
}

interface Phase {
  readonly name: string;
  readonly startMs: number;
  /** Where the last two windows began. */
  marks: readonly [before: Mark, current: Mark];
  doneBytes: number;
  totalBytes: number;
  shownMs: number;
  shown: boolean;
  ended: boolean;
}

export interface ProgressOutput {
  /** For a terminal: every text replaces the last one. */
  readonly draw?: (text: string) => void;
  /** For everything else. */
  readonly line: (text: string, fields: object) => void;
}

/** Shows a progress bar on a terminal, and a line every few seconds elsewhere. */
export class ProgressView implements Progress {
  readonly #clock: Clock;
  readonly #output: ProgressOutput;
  #phase: Phase | undefined;
  #reportedMs = 0;

  constructor(clock: Clock, output: ProgressOutput) {
    this.#clock = clock;
    this.#output = output;
  }

  report(name: string, doneBytes: number, totalBytes: number): void {
    const nowMs = this.#clock.monotonicMs();
    const phase = this.#enter(name, doneBytes, nowMs);
    const now = { atMs: nowMs, bytes: doneBytes };
    // Something was damaged or has changed, and is transferred again.
    if (doneBytes < phase.doneBytes) phase.marks = [now, now];
    else if (nowMs - phase.marks[1].atMs >= WINDOW_MS) phase.marks = [phase.marks[1], now];
    phase.doneBytes = doneBytes;
    phase.totalBytes = Math.max(totalBytes, doneBytes);
    const wasEnded = phase.ended;
    phase.ended = totalBytes > 0 && doneBytes >= totalBytes;
    // A phase that ends before its first line was due is not shown at all.
    const due = nowMs - phase.shownMs >= (this.#output.draw === undefined ? LINE_MS : DRAW_MS);
    if (!due && !(phase.ended && !wasEnded && phase.shown)) return;
    phase.shownMs = nowMs;
    phase.shown = true;
    this.#show(phase, nowMs);
  }

  /** Moves the cursor to a new line if there is an unfinished bar. */
  end(): void {
    if (this.#phase !== undefined && this.#phase.shown && !this.#phase.ended)
      this.#output.draw?.("\n");
    this.#phase = undefined;
  }

  /** Erases an unfinished bar, so that a result can be printed. The next report draws it again. */
  clear(): void {
    if (this.#phase?.shown !== true || this.#phase.ended) return;
    this.#output.draw?.("\u001b[2K");
    this.#phase.shown = false;
  }

  #enter(name: string, doneBytes: number, nowMs: number): Phase {
    // A member uploads and follows again and again.
    const isOver = this.#phase?.ended === true && nowMs - this.#reportedMs >= LINE_MS;
    this.#reportedMs = nowMs;
    if (this.#phase?.name === name && !isOver) return this.#phase;
    this.end();
    const start = { atMs: nowMs, bytes: doneBytes };
    this.#phase = {
      name,
      startMs: nowMs,
      marks: [start, start],
      doneBytes,
      totalBytes: 0,
      shownMs: nowMs,
      shown: false,
      ended: false,
    };
    return this.#phase;
  }

  #show(phase: Phase, nowMs: number): void {
    const { name, marks, startMs, doneBytes, totalBytes, ended } = phase;
    const seconds = (nowMs - startMs) / 1000;
    const [{ atMs, bytes }] = marks;
    const rate = nowMs > atMs ? ((doneBytes - bytes) / (nowMs - atMs)) * 1000 : 0;
    const left = rate > 0 ? (totalBytes - doneBytes) / rate : undefined;
    const amount = counted.has(name)
      ? (value: number): string => String(Math.round(value))
      : approximateSize;
    const amounts = `${amount(doneBytes)} of ${amount(totalBytes)}`;
    const speed = rate > 0 ? `, ${amount(rate)}/s` : "";
    const time = ended
      ? `, took ${approximateDuration(seconds)}`
      : left === undefined
        ? ""
        : `, ${approximateDuration(left)} left`;
    const { draw, line } = this.#output;
    if (draw === undefined) {
      line(`${name}: ${amounts}${speed}${time}`, {
        phase: name,
        doneBytes,
        totalBytes,
        bytesPerSecond: Math.round(rate),
      });
      return;
    }
    // Back to the start of the line, so that a log line overwrites the bar.
    draw(
      `\u001b[2K${name} ${bar(doneBytes / Math.max(1, totalBytes))} ${amounts}${speed}${time}${ended ? "\n" : "\r"}`,
    );
  }
}

function bar(part: number): string {
  const full = Math.round(Math.min(1, part) * BAR_WIDTH);
  return `[${"=".repeat(full)}${" ".repeat(BAR_WIDTH - full)}] ${String(Math.floor(Math.min(1, part) * 100)).padStart(3)}%`;
}
