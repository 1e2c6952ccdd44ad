/**
 * Matches a line of `LOG`: time, thread, level (left out for `INFO`), source location (left out in
 * header lines), and message.
 */
const LINE = /^[\d/]{10}-[\d:.]+ [\da-f]+ (\[[A-Z]+\] )?(\[[^\s\]]+:\d+\] )?(.*)/;
// The messages are from db/error_handler.cc and db/db_impl/db_impl.cc.
const CAUSE = /^Background IO error (.*)/;
const HANDLED = /^ErrorHandler: (Set|A potentially WAL error)/;
const WRITABLE = /^(RocksDB version: |Successfully resumed DB)/;
/** Matches errors that don't stop writes for good. Older versions don't print the two fields. */
const HARMLESS = /auto_recovery=1|stop=0|retryable IO error/;
const FINAL = /auto_recovery=0|fatal error|unrecoverable error/;

/** An error after which RocksDB rejects writes. */
export interface BackgroundError {
  readonly cause: string;
  /**
   * Whether the error is known to last. False if the line with its cause is missing: the cause may
   * then be a full disk, after which RocksDB resumes by itself.
   */
  readonly isFinal: boolean;
}

/**
 * What new lines of `LOG` show. `Writable` means that the database was opened or resumed, so that
 * earlier errors are over.
 */
export type InfoLogResult = BackgroundError | "Writable" | "NoError";

/**
 * Searches RocksDB's info log (`LOG`) for a background error after which the database rejects all
 * writes until it is opened again.
 */
export class InfoLogScanner {
  #cause: string | undefined;
  #found: BackgroundError | "Writable" | undefined;
  #hasInfo = false;

  /** Scans the next line of `LOG`, and keeps any finding for `take`. */
  add(line: string): void {
    const [, level, place, message = ""] = LINE.exec(line) ?? [];
    this.#hasInfo ||= level === undefined && place !== undefined;
    if (WRITABLE.test(message)) {
      this.#cause = undefined;
      this.#found = "Writable";
    }

    this.#cause = CAUSE.exec(message)?.[1] ?? this.#cause;
    if (!HANDLED.test(message)) return;

    // The line with the cause is lost if it is flushed at once, to the disk that has just failed.
    const cause = this.#cause ?? message;
    const isFinal = this.#cause !== undefined || FINAL.test(message);
    this.#cause = undefined;

    if (HARMLESS.test(message) || (cause.includes("No space left") && !FINAL.test(message))) return;
    // The master has set this limit, so a restart would not help.
    if (cause.includes("Max allowed space")) return;
    if (typeof this.#found !== "object" || !this.#found.isFinal) this.#found = { cause, isFinal };
  }

  /**
   * Returns and forgets what the lines since the last call show: an error that stops writes,
   * `Writable` if the database was opened or resumed, or else `NoError`. Returns undefined instead
   * of `NoError` if no `INFO` line was ever seen, because the log level may then hide errors.
   */
  take(): InfoLogResult | undefined {
    const found = this.#found;
    this.#found = undefined;
    return found ?? (this.#hasInfo ? "NoError" : undefined);
  }
}
