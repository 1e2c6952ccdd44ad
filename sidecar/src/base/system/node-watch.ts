import { watch, type FSWatcher } from "node:fs";
import { clearTimeout, setTimeout } from "node:timers";
import { errnoOf } from "./node-file-errors.ts";
import type { Watch } from "../file-system.ts";

/**
 * How long the watch ignores events after a change. A master that writes 200,000 records per second
 * would otherwise wake this process as often, and lose CPU time to it.
 */
const QUIET_MS = 4;

/**
 * Watches directories with inotify, through `fs.watch`. A burst of changes causes one call at its
 * start and one after each pause of `QUIET_MS`, so that its last change is reported too.
 *
 * A directory that can't be watched, as on a node that has run out of inotify instances, counts as
 * changing all the time. So a caller never takes a broken watch for an idle directory.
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

  /** Stops watching the directory, and cancels any planned restart of the watch. */
  close(): void {
    this.#closed = true;
    clearTimeout(this.#timer);
    this.#disarm();
  }

  /**
   * Starts to watch every directory that exists. If that fails for one, schedules a restart of all
   * watchers.
   */
  #arm(): void {
    let broken = false;
    for (const directory of this.#directories) {
      try {
        const watcher = watch(directory, { persistent: false }, () => this.#reportChange());
        watcher.on("error", () => this.#reportChange());
        this.#watchers.push(watcher);
      } catch (error) {
        broken ||= errnoOf(error) !== "ENOENT";
      }
    }
    if (broken) this.#scheduleRestart();
  }

  /**
   * Reports a change, and stops watching for `QUIET_MS`. Does nothing if the watch is closed, or if
   * a restart is already scheduled.
   */
  #reportChange(): void {
    if (this.#closed || this.#timer !== undefined) return;
    this.#disarm();
    this.#scheduleRestart();
    this.#onChange();
  }

  /** Schedules a restart of all watchers in `QUIET_MS`, which also reports a change. */
  #scheduleRestart(): void {
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      this.#disarm();
      this.#arm();
      // Neither the old nor the new watch saw the changes in between.
      this.#onChange();
    }, QUIET_MS);
    this.#timer.unref();
  }

  /** Closes the watchers of all directories. */
  #disarm(): void {
    for (const watcher of this.#watchers) watcher.close();
    this.#watchers = [];
  }
}
