import type { AwaitedFile } from "../../../../../api/src/status.ts";
import type { Clock } from "../../../base/clock.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import type { BacklogWatch } from "../append/backlog-watch.ts";

/** A longer wait of the writes for an upload is a problem. */
export const WAIT_SECONDS_MAX = 2;
/** If a round has waited long for fewer bytes, the bucket is the cause and not the files. */
const LARGE_BYTES = 1 << 20;
/** A round that reaches its files this soon after the previous one continues the same wait. */
const NEXT_ROUND_MS_MAX = 1000;

/**
 * Tracks the files that the current round still has to read or upload. No later write becomes
 * durable before them, so the status reports the largest one. A database's own tables are reported
 * only while the log is behind, because the user can't exclude them.
 */
export class AwaitedFiles {
  readonly #clock: Clock;
  readonly #backlog: Pick<BacklogWatch, "isBehind">;
  /** The size of each extra file, by its path relative to the data directory. */
  readonly #sizes = new Map<string, number>();
  /** The same for the databases' tables. */
  readonly #tableSizes = new Map<string, number>();
  /** When the round began to wait for its first file, monotonic. */
  #sinceMs: number | undefined;
  /** The total size of the files of the current plan, including those that are done. */
  #plannedBytes = 0;
  /** When the last round with large files began to wait for them, and when it ended. */
  #previous = { sinceMs: -Infinity, endedMs: -Infinity };

  constructor(clock: Clock, backlog: Pick<BacklogWatch, "isBehind">) {
    this.#backlog = backlog;
    this.#clock = clock;
  }

  /** Records that the round waits for this file. The round's first file starts the timer. */
  add(path: string, bytes: number): void {
    this.#sinceMs ??= this.#clock.monotonicMs();
    this.#plannedBytes += bytes - (this.#sizes.get(path) ?? 0);
    this.#sizes.set(path, bytes);
  }

  /** Like `add`, for a table of a database. */
  addTable(path: string, bytes: number): void {
    this.#sinceMs ??= this.#clock.monotonicMs();
    this.#tableSizes.set(path, bytes);
  }

  /** Records that the round no longer waits for this file. */
  remove(path: string): void {
    this.#sizes.delete(path);
    this.#tableSizes.delete(path);
  }

  /** Forgets the files of an outdated plan. The time keeps running, because writes still wait. */
  beginPlan(): void {
    this.#sizes.clear();
    this.#tableSizes.clear();
    this.#plannedBytes = 0;
  }

  /** Forgets all files, and resets the timer. */
  endRound(): void {
    if (this.#sinceMs !== undefined && this.#plannedBytes >= LARGE_BYTES) {
      this.#previous = { sinceMs: this.#sinceMs, endedMs: this.#clock.monotonicMs() };
    }
    this.beginPlan();
    this.#sinceMs = undefined;
  }

  /**
   * Returns the largest awaited file, with the number of other files and the seconds waited so far.
   * Returns undefined if the round waits for no file.
   */
  get largest(): AwaitedFile | undefined {
    let largest: Pick<AwaitedFile, "path" | "bytes"> | undefined;
    const sizes = [...this.#sizes, ...(this.#backlog.isBehind ? this.#tableSizes : [])];
    for (const [path, bytes] of sizes) {
      if (largest === undefined || bytes > largest.bytes) largest = { path, bytes };
    }
    if (largest === undefined || this.#sinceMs === undefined) return undefined;

    const seconds = (this.#clock.monotonicMs() - this.#sinceMs) / 1000;
    return { ...largest, otherFiles: sizes.length - 1, seconds };
  }

  /**
   * Returns the error `WritesDelayed` if writes have waited too long for large files, or for any
   * file while the log is behind.
   */
  get problem(): Error | undefined {
    const { isBehind } = this.#backlog;
    const file = isBehind || this.#plannedBytes >= LARGE_BYTES ? this.largest : undefined;
    if (file === undefined || this.#sinceMs === undefined) return undefined;

    // A file that is still being written takes several rounds. The writes of this round have been
    // waiting since the previous one began.
    const continues = this.#sinceMs - this.#previous.endedMs < NEXT_ROUND_MS_MAX;
    const sinceMs = continues ? this.#previous.sinceMs : this.#sinceMs;
    if (this.#clock.monotonicMs() - sinceMs <= 1000 * WAIT_SECONDS_MAX) return undefined;

    const files = file.otherFiles === 0 ? file.path : `${file.path} and other files`;
    const what = isBehind
      ? `New writes wait for the bucket although there is a successor, because the primary must first upload ${files}.`
      : `New writes need more than ${WAIT_SECONDS_MAX} s to become durable, because the primary must first upload ${files}.`;
    const exclusion =
      "If a failover doesn't need the file, add it to `exclude`, or create it outside the data directory.";
    const extraFileHint = isBehind
      ? `Make the bucket available again, because removing the file doesn't end this wait. ${exclusion}`
      : exclusion;
    return new MetaMasterError(
      "WritesDelayed",
      `${what} Until then barriers wait, and a failover loses the writes that had none.`,
      {
        hint: this.#tableSizes.has(file.path)
          ? "The master has made a change that needs its new tables, such as an ingestion, a new column family or a compaction with a filter. Make the bucket available again."
          : extraFileHint,
      },
    );
  }
}
