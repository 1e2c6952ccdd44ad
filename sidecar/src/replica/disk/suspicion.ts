import type { Clock } from "../../base/clock.ts";
import type { FileSystem } from "../../base/file-system.ts";

/** A write that is half done ends sooner. So does the removal of one more file of a database. */
const LASTING_MS = 2000;
/** One long pause of this process is no proof. */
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

  clear(): void {
    this.#since = undefined;
  }

  /** Call it each time that the fault is seen. */
  async isLasting(): Promise<boolean> {
    const files = await this.#countFiles();
    const atMs = this.#clock.monotonicMs();
    if (this.#since === undefined || files < this.#since.files)
      this.#since = { files, atMs, rounds: 0 };
    return ++this.#since.rounds >= ROUNDS_MIN && atMs - this.#since.atMs >= LASTING_MS;
  }

  async #countFiles(): Promise<number> {
    let files = 0;
    // A directory that can't be listed has none.
    for (const path of this.#directories())
      files += (await this.#fs.list(path).catch(() => [])).length;
    return files;
  }
}
