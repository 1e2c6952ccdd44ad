import { watch, type FSWatcher } from "node:fs";
import { clearTimeout, setTimeout } from "node:timers";
import { errnoOf } from "./node-file-errors.ts";
import type { Watch } from "../file-system.ts";

/**
 * The watch ignores events for this time after a change. A master that writes 200,000 records a
 * second would otherwise wake this process as often, and lose the processor time to it.
 */
const QUIET_MS = 4;
/** How often a directory is polled while it can't be watched (out of inotify watches). */
const RETRY_MS = 1_000;

/**
 * inotify through `fs.watch`. A burst causes one call at its start and one after each quiet time,
 * so that its last change is reported too. An error of a watcher counts as a change: a broken watch
 * never leaves a caller waiting.
 */
export class NodeWatch implements Watch {
  readonly #directories: readonly string[];
  readonly #onChange: () => void;
  #watchers: FSWatcher[] = [];
  #timer: NodeJS.Timeout | undefined;
  #closed = false;

  constructor(directories: readonly string[], onChange: () => void) {
    this.#directories = [...new Set(directories)];
    this.#onChange = onChange;
    this.#arm();
  }

  close(): void {
    this.#closed = true;
    clearTimeout(this.#timer);
    this.#disarm();
  }

  /** Watches every directory, and retries later if that fails for one. */
  #arm(): void {
    let broken = false;
    for (const directory of this.#directories) {
      try {
        const watcher = watch(directory, { persistent: false }, () => this.#changed(QUIET_MS));
        watcher.on("error", () => this.#changed(RETRY_MS));
        this.#watchers.push(watcher);
      } catch (error) {
        broken ||= errnoOf(error) !== "ENOENT";
      }
    }
    if (broken) this.#later(RETRY_MS);
  }

  #changed(pauseMs: number): void {
    if (this.#closed || this.#timer !== undefined) return;
    this.#disarm();
    this.#later(pauseMs);
    this.#onChange();
  }

  #later(ms: number): void {
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      this.#disarm();
      this.#arm();
      // Neither the old nor the new watch saw the changes in between.
      this.#onChange();
    }, ms);
    this.#timer.unref();
  }

  #disarm(): void {
    for (const watcher of this.#watchers) watcher.close();
    this.#watchers = [];
  }
}
