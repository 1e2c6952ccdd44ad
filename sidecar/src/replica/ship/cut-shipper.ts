import type { Clock } from "../../base/clock.ts";
import { DamageFound } from "./source/damage-found.ts";
import { unsettled } from "./ship-errors.ts";
import { type Cut, CutOutdated } from "./source/cut.ts";
import { RequiredCheckpoint } from "./checkpoint/required-checkpoint.ts";
import { Checkpoints, type FollowedCut } from "./checkpoint/checkpoints.ts";
import { MasterFiles } from "./source/master-files.ts";
import { type ShipWalDeps, shipWal } from "./append/ship-wal.ts";

/**
 * Cuts that are taken in a row, while the master changes its files, before an error is reported.
 */
const CUTS_MAX = 20;
/** While the master removes a database file by file, that looks like damage. */
const REMOVAL_PAUSE_MS = 10;

export interface CutShipperDeps extends ShipWalDeps {
  readonly clock: Clock;
  readonly files: MasterFiles;
  readonly checkpoints: Checkpoints;
  readonly required: RequiredCheckpoint;
  /** Aborts when the epoch ends. */
  readonly signal: AbortSignal;
  /** The master has ended. */
  readonly isFinishing: () => boolean;
}

/** The work of one round: takes a cut, and hands all of it to the log writer. */
export class CutShipper {
  readonly #deps: CutShipperDeps;

  constructor(deps: CutShipperDeps) {
    this.#deps = deps;
  }

  /** Undefined if a checkpoint became required before everything was shipped. */
  async ship(): Promise<Cut | undefined> {
    for (let cuts = 1; ; cuts++) {
      try {
        const followed = await this.takeCut();
        return (await this.#shipCut(followed)) ? followed.cut : undefined;
      } catch (error) {
        if (error instanceof DamageFound && !error.isCertain && cuts < CUTS_MAX)
          await this.#deps.clock.sleep(REMOVAL_PAUSE_MS, this.#deps.signal);
        else if (!(error instanceof CutOutdated)) throw error;
        else if (cuts >= CUTS_MAX) throw unsettled(CUTS_MAX, error);
      }
    }
  }

  async #shipCut(followed: FollowedCut): Promise<boolean> {
    const { files, checkpoints, required, signal } = this.#deps;
    const { cut, requirement } = followed;
    const { cause } = required;
    if (cause !== undefined) {
      await checkpoints.blocking(followed, cause.reason, signal);
      files.extraFiles.shipped(cut.extraFiles);
      this.#throwProblem();
      return required.cause === undefined;
    }
    const dependent = files.dependentChanges(cut);
    const isPaused = (): boolean => required.version !== requirement;
    if (dependent !== undefined) {
      // Nothing may follow damage in any database, unless the group's MANIFEST is past it.
      for (const database of files.databases) {
        if (database.wals.problem() !== undefined && !dependent.databases.includes(database))
          throw database.problem(false);
      }
      await checkpoints.dependent(followed, dependent, signal);
      files.extraFiles.shipped(cut.extraFiles);
    } else await shipWal(files.databases, cut, this.#deps, isPaused);
    // Something is missing in the log, for example WAL that was given up in the meantime.
    if (isPaused()) return false;
    this.#throwProblem();
    if (files.haveManifestsGrown) checkpoints.manifestGrew();
    if (!this.#deps.isFinishing()) await checkpoints.continueInBackground(followed, signal);
    return true;
  }

  /**
   * Repeated until no checkpoint was required while it was taken: one of this cut satisfies all.
   */
  async takeCut(): Promise<FollowedCut> {
    const { files, checkpoints, required, signal } = this.#deps;
    for (let cuts = 1; cuts <= CUTS_MAX; cuts++) {
      const requirement = required.version;
      checkpoints.beginCut();
      const cut = await files.takeCut(signal);
      // Once a group has begun nothing can be left out of it: gaps and read errors must be known
      // before.
      if (required.cause !== undefined || files.dependentChanges(cut) !== undefined)
        await files.readAhead(cut, signal);
      if (requirement === required.version) return { cut, requirement };
    }
    throw unsettled(CUTS_MAX, undefined);
  }

  #throwProblem(): void {
    const problem = this.#deps.files.problem(this.#deps.isFinishing());
    if (problem !== undefined) throw problem;
  }
}
