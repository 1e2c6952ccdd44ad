// The lines are from db/error_handler.cc and db/db_impl/db_impl.cc.
const CAUSE = /Background IO error (.*)/;
const HANDLED = /ErrorHandler: (Set|A potentially WAL error).*/;
const WRITABLE = /RocksDB version: |Successfully resumed DB/;
/** Older versions don't print these fields. */
const HARMLESS = /auto_recovery=1|stop=0/;
const FINAL = /auto_recovery=0|fatal error/;

/**
 * Finds in the lines of RocksDB's `LOG` a background error after which the database rejects all
 * writes until it is opened again.
 */
export class InfoLogScanner {
  #cause: string | undefined;
  #error: string | undefined;

  add(line: string): void {
    if (WRITABLE.test(line)) this.#cause = this.#error = undefined;
    this.#cause = CAUSE.exec(line)?.[1] ?? this.#cause;
    // The line with the cause is lost if it is flushed at once, to the disk that has just failed.
    const handled = HANDLED.exec(line)?.[0];
    if (handled === undefined) return;
    const cause = this.#cause ?? handled;
    this.#cause = undefined;
    const resumes = HARMLESS.test(line) || (cause.includes("No space left") && !FINAL.test(line));
    // The master has set this limit, so a restart would not help.
    if (!resumes && !cause.includes("Max allowed space")) this.#error ??= cause;
  }

  /** Returns each error once. */
  take(): string | undefined {
    const error = this.#error;
    this.#error = undefined;
    return error;
  }
}
