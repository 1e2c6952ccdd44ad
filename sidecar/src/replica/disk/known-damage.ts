import { MetaMasterError, messageWithHint } from "../../base/errors.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import type { Logger } from "../../base/logger.ts";
import type { ImagePath } from "../../log/format/entry.ts";

/** A file of this disk that is not what it must be. */
export interface Damage {
  readonly path: ImagePath;
  /** The end of a sentence that begins with the path. */
  readonly fault: string;
}

/**
 * What this member knows to be wrong with its disk. Every check reports here, and all reports have
 * one consequence: the member leaves its role, and repairs the disk from the bucket.
 */
export class KnownDamage {
  readonly #logger: Logger;
  readonly #reported = new Notify();
  readonly #paths = new Set<ImagePath>();
  #error: MetaMasterError | undefined;
  #repaired = 0;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** `LocalDamaged`, from the first report until the repair. */
  get error(): MetaMasterError | undefined {
    return this.#error;
  }

  get paths(): readonly ImagePath[] {
    return [...this.#paths];
  }

  /** If not, a master may have opened with less than the log has, and no checkpoint may follow. */
  get isOnlyTables(): boolean {
    return this.paths.every((path) => /\.(sst|ldb|blob)$/.test(path));
  }

  /** Files since the process started. */
  get repaired(): number {
    return this.#repaired;
  }

  /** Returns the error for the caller to throw. */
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

  /** The disk equals the log again, or a person takes over. */
  clear(isRepaired = true): void {
    if (isRepaired) this.#repaired += this.#paths.size;
    this.#paths.clear();
    this.#error = undefined;
  }
}
