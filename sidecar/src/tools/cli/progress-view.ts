import type { Clock } from "../../base/clock.ts";
import type { Progress } from "../../replica/disk/progress.ts";
import { approximateDuration, approximateSize } from "../../runtime/config/units.ts";

/** Phases that report entries or files instead of bytes. */
const COUNTED_PHASES: ReadonlySet<string> = new Set(["log", "compare"]);
const DRAW_MS = 100;
const LINE_MS = 5000;
const BAR_WIDTH = 24;

/**
 * The length of a window for measuring the rate. Only the current and the previous window count,
 * because transfers often start slowly.
 */
const WINDOW_MS = 15_000;

/** How many bytes were done at a point in time. */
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

/** Where a `ProgressView` writes. */
export interface ProgressOutput {
  /** Writes a bar to the terminal, where it replaces the last one. Undefined without a terminal. */
  readonly draw?: (text: string) => void;
  /** Prints or logs a line of progress. Used only if there is no `draw`. */
  readonly line: (text: string, fields: object) => void;
}

/**
 * Shows a progress bar on a terminal, and a line every few seconds elsewhere.
 *
 * `cli-progress` can't share a stream with a member's logger. It leaves the cursor behind its bar
 * and turns off line wrapping, so log lines would be cut off. Without a terminal it writes plain
 * text between the JSON lines.
 */
export class ProgressView implements Progress {
  readonly #clock: Clock;
  readonly #output: ProgressOutput;
  #phase: Phase | undefined;
  #reportedMs = 0;

  constructor(clock: Clock, output: ProgressOutput) {
    this.#clock = clock;
    this.#output = output;
  }

  /**
   * Records the progress of the phase `name`, and displays it if an update is due or the phase has
   * just finished. A new name starts a new phase.
   */
  report(name: string, doneBytes: number, totalBytes: number): void {
    const nowMs = this.#clock.monotonicMs();
    const phase = this.#enterPhase(name, doneBytes, nowMs);

    const now = { atMs: nowMs, bytes: doneBytes };
    // The count drops if something was damaged or has changed, and is transferred again.
    if (doneBytes < phase.doneBytes) phase.marks = [now, now];
    else if (nowMs - phase.marks[1].atMs >= WINDOW_MS) phase.marks = [phase.marks[1], now];
    phase.doneBytes = doneBytes;
    phase.totalBytes = Math.max(totalBytes, doneBytes);
    const wasEnded = phase.ended;
    phase.ended = totalBytes > 0 && doneBytes >= totalBytes;

    // A phase that ends before its first line was due is not shown at all.
    const due = nowMs - phase.shownMs >= (this.#output.draw === undefined ? LINE_MS : DRAW_MS);
    const hasJustEnded = phase.ended && !wasEnded;
    const needsLastLine = hasJustEnded && phase.shown;
    if (!due && !needsLastLine) return;
    phase.shownMs = nowMs;
    phase.shown = true;
    this.#show(phase, nowMs);
  }

  /** Ends the current phase, and moves the cursor to a new line if its bar is unfinished. */
  end(): void {
    if (this.#phase !== undefined && this.#phase.shown && !this.#phase.ended) {
      this.#output.draw?.("\n");
    }
    this.#phase = undefined;
  }

  /** Erases an unfinished bar, so that a result can be printed. The next report draws it again. */
  clear(): void {
    if (this.#phase?.shown !== true || this.#phase.ended) return;
    this.#output.draw?.("\u001b[2K");
    this.#phase.shown = false;
  }

  /**
   * Notes the time of a report, and returns the phase that it belongs to. Starts a new phase if the
   * name has changed, or if the current one has finished and had no report for `LINE_MS`.
   */
  #enterPhase(name: string, doneBytes: number, nowMs: number): Phase {
    // The same name can start a new phase, because a member uploads and follows again and again.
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

  /** Prints a phase's amounts, rate and time, as a bar on a terminal and otherwise as a line. */
  #show(phase: Phase, nowMs: number): void {
    const { name, marks, startMs, doneBytes, totalBytes, ended } = phase;
    const seconds = (nowMs - startMs) / 1000;
    const [{ atMs, bytes }] = marks;
    const rate = nowMs > atMs ? ((doneBytes - bytes) / (nowMs - atMs)) * 1000 : 0;
    const left = rate > 0 ? (totalBytes - doneBytes) / rate : undefined;

    const amount = COUNTED_PHASES.has(name)
      ? (value: number): string => String(Math.round(value))
      : approximateSize;
    const amounts = `${amount(doneBytes)} of ${amount(totalBytes)}`;
    const speed = rate > 0 ? `, ${amount(rate)}/s` : "";
    let time = "";
    if (ended) time = `, took ${approximateDuration(seconds)}`;
    else if (left !== undefined) time = `, ${approximateDuration(left)} left`;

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
    // The cursor returns to the start of an unfinished bar, so that a log line overwrites it.
    const lineEnd = ended ? "\n" : "\r";
    const part = doneBytes / Math.max(1, totalBytes);
    draw(`\u001b[2K${name} ${bar(part)} ${amounts}${speed}${time}${lineEnd}`);
  }
}

/** Formats a fraction from 0 to 1 as a progress bar with a percentage. */
function bar(part: number): string {
  const full = Math.round(Math.min(1, part) * BAR_WIDTH);
  const percent = String(Math.floor(Math.min(1, part) * 100)).padStart(3);
  return `[${"=".repeat(full)}${" ".repeat(BAR_WIDTH - full)}] ${percent}%`;
}
