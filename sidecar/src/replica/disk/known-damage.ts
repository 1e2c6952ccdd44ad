import { MetaMasterError, messageWithHint } from "../../base/errors.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import type { Logger } from "../../base/logger.ts";
import type { ReplicatedPath } from "../../log/format/entry.ts";

/** A file or database on this disk that is missing or has wrong content. */
export interface Damage {
  readonly path: ReplicatedPath;
  /** What is wrong, as the end of a sentence that begins with the path, such as "is missing". */
  readonly fault: string;
}

/**
 * What this member knows to be wrong with its disk. Every check reports here, and all reports have
 * one consequence: the member leaves its role, and repairs the disk from the bucket.
 */
export class KnownDamage {
  readonly #logger: Logger;
  readonly #reported = new Notify();
  readonly #paths = new Set<ReplicatedPath>();
  #error: MetaMasterError | undefined;
  #repaired = 0;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /**
   * Returns the `LocalDamaged` error of the first report since the last `clear`, or undefined if no
   * damage is known.
   */
  get error(): MetaMasterError | undefined {
    return this.#error;
  }

  /** Returns the files that were reported as damaged since the last `clear`. */
  get paths(): readonly ReplicatedPath[] {
    return [...this.#paths];
  }

  /**
   * Returns whether all damaged files are table or blob files, or none is damaged. Otherwise the
   * master may have opened its databases with less data than the log has, and no checkpoint may
   * follow.
   */
  get isOnlyTables(): boolean {
    return this.paths.every((path) => /\.(sst|ldb|blob)$/.test(path));
  }

  /** Returns how many damaged files were repaired since the process started. */
  get repaired(): number {
    return this.#repaired;
  }

  /**
   * Records damaged files, wakes the callers of `wait`, and returns a `LocalDamaged` error for the
   * caller to throw. Logs the error if no damage was known before.
   */
  report(first: Damage, ...more: readonly Damage[]): MetaMasterError {
    for (const { path } of [first, ...more]) this.#paths.add(path);
    const others = more.length === 0 ? "" : ` (and ${more.length} more files are damaged)`;
    const error = new MetaMasterError(
      "LocalDamaged",
      `This disk is damaged: ${first.path} ${first.fault}${others}.`,
      { details: { file: first.path } },
    );

    if (this.#error === undefined) this.#logger.error({ err: error }, messageWithHint(error));
    this.#error ??= error;
    this.#reported.notify();
    return error;
  }

  /** Reports what a check has found, if anything, and throws the error. */
  throwIfAny([first, ...more]: readonly Damage[]): void {
    if (first !== undefined) throw this.report(first, ...more);
  }

  /** Resolves with `error` as soon as there is one. Rejects with the signal's reason. */
  async wait(signal: AbortSignal): Promise<MetaMasterError> {
    while (this.#error === undefined) await this.#reported.wait(signal);
    return this.#error;
  }

  /**
   * Forgets all damage, and counts the files as repaired. Call it when the disk equals the log
   * again. If the repair is left to a person, pass false, so that they are not counted.
   */
  clear(isRepaired = true): void {
    if (isRepaired) this.#repaired += this.#paths.size;
    this.#paths.clear();
    this.#error = undefined;
  }
}
