import type { Clock } from "../../base/clock.ts";
import type { FileSystem } from "../../base/file-system.ts";

/**
 * How long a fault must last to count as damage. A master needs less time to finish a write, or to
 * delete the next file of a database that it removes.
 */
const LASTING_MS = 2000;
/** How often a fault must be seen, so that one long pause of this process doesn't make it count. */
const ROUNDS_MIN = 3;

/** Decides when a fault in the files of a running master has lasted long enough to be damage. */
export class Suspicion {
  readonly #fs: FileSystem;
  readonly #clock: Clock;
  readonly #directories: () => readonly string[];
  #since: { readonly files: number; readonly atMs: number; rounds: number } | undefined;

  constructor(fs: FileSystem, clock: Clock, directories: () => readonly string[]) {
    this.#fs = fs;
    this.#clock = clock;
    this.#directories = directories;
  }

  /** Forgets the fault, so that its next sighting starts the count and the timer again. */
  clear(): void {
    this.#since = undefined;
  }

  /**
   * Records one more sighting of the fault, and returns whether it now counts as damage: it was
   * seen `ROUNDS_MIN` times over at least `LASTING_MS`. Starts over if the directories have fewer
   * files than at the first sighting, because the master may be removing a database.
   */
  async recordSighting(): Promise<boolean> {
    const files = await this.#countFiles();
    const atMs = this.#clock.monotonicMs();
    if (this.#since === undefined || files < this.#since.files) {
      this.#since = { files, atMs, rounds: 0 };
    }
    this.#since.rounds++;
    return this.#since.rounds >= ROUNDS_MIN && atMs - this.#since.atMs >= LASTING_MS;
  }

  /**
   * Counts the entries of the watched directories. A directory that can't be listed counts as
   * empty.
   */
  async #countFiles(): Promise<number> {
    let files = 0;
    for (const path of this.#directories()) {
      files += (await this.#fs.list(path).catch(() => [])).length;
    }
    return files;
  }
}
