import { DamageFound } from "./source/damage-found.ts";
import { hasCode } from "../../base/errors.ts";
import type { Damage } from "../disk/known-damage.ts";
import type { Clock } from "../../base/clock.ts";
import type { FileSystem } from "../../base/file-system.ts";

/** A write that is half done ends sooner. So does the removal of one more file of a database. */
const LASTING_MS = 2000;
/** One long pause of this process is no proof. */
const ROUNDS_MIN = 3;

/** Decides when the errors of the shipper's rounds prove that the disk is damaged. */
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

  roundSucceeded(): void {
    this.#since = undefined;
  }

  /** `mayChange`: a master is running. Undefined: the next round may succeed. */
  async roundFailed(error: unknown, mayChange: boolean): Promise<Damage | undefined> {
    const cause = hasCode(error, "GroupUnfinished") ? error.cause : error;
    if (!(cause instanceof DamageFound)) return undefined;
    if (cause.isCertain || !mayChange) return cause.damage;
    const files = await this.#countFiles();
    const atMs = this.#clock.monotonicMs();
    if (this.#since === undefined || files < this.#since.files)
      this.#since = { files, atMs, rounds: 0 };
    const isLasting = ++this.#since.rounds >= ROUNDS_MIN && atMs - this.#since.atMs >= LASTING_MS;
    return isLasting ? cause.damage : undefined;
  }

  async #countFiles(): Promise<number> {
    let files = 0;
    // A directory that can't be listed has none.
    for (const path of this.#directories())
      files += (await this.#fs.list(path).catch(() => [])).length;
    return files;
  }
}
