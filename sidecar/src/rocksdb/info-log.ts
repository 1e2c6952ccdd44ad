/** Time, thread, level unless it is `INFO`, and place in the source. A header has no place. */
const LINE = /^[\d/]{10}-[\d:.]+ [\da-f]+ (\[[A-Z]+\] )?(\[[^\s\]]+:\d+\] )?(.*)/;
// The messages are from db/error_handler.cc and db/db_impl/db_impl.cc.
const CAUSE = /^Background IO error (.*)/;
const HANDLED = /^ErrorHandler: (Set|A potentially WAL error)/;
const WRITABLE = /^(RocksDB version: |Successfully resumed DB)/;
/** Older versions don't print the fields. */
const HARMLESS = /auto_recovery=1|stop=0|retryable IO error/;
const FINAL = /auto_recovery=0|fatal error|unrecoverable error/;

export interface BackgroundError {
  readonly cause: string;
  /** False: the cause is lost. It may be a full disk, after which RocksDB resumes by itself. */
  readonly isFinal: boolean;
}

/** `Writable`: the database was opened or resumed, so earlier errors are over. */
export type InfoLogResult = BackgroundError | "Writable" | "NoError";

/**
 * Finds in the lines of RocksDB's `LOG` a background error after which the database rejects all
 * writes until it is opened again.
 */
export class InfoLogScanner {
  #cause: string | undefined;
  #found: BackgroundError | "Writable" | undefined;
  #hasInfo = false;

  add(line: string): void {
    const [, level, place, message = ""] = LINE.exec(line) ?? [];
    this.#hasInfo ||= level === undefined && place !== undefined;
    if (WRITABLE.test(message)) [this.#cause, this.#found] = [undefined, "Writable"];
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

  /** What the lines since the last call show. Undefined: the level of this `LOG` may hide errors. */
  take(): InfoLogResult | undefined {
    const found = this.#found;
    this.#found = undefined;
    return found ?? (this.#hasInfo ? "NoError" : undefined);
  }
}
