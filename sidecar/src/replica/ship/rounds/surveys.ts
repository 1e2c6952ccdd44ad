import type { Clock } from "../../../base/clock.ts";
import { DamageFound } from "../source/damage-found.ts";
import { checkpointUnsettled } from "../ship-errors.ts";
import { type Cut, CutOutdated } from "../source/cut.ts";
import { RequiredCheckpoint } from "../checkpoint/required-checkpoint.ts";
import { Checkpoints, type FollowedCut } from "../checkpoint/checkpoints.ts";
import type { FilterWaits } from "./filter-waits.ts";
import { MasterFiles } from "../source/master-files.ts";
import type { ShortRounds } from "./short-rounds.ts";

/** How many cuts in a row the master may outdate by changing its files, before the round fails. */
const CUTS_MAX = 20;
/**
 * The pause before another cut if the files look damaged. They also look so while the master
 * removes a database file by file.
 */
const REMOVAL_PAUSE_MS = 10;

export interface SurveysDeps {
  readonly shortRounds: ShortRounds;
  readonly clock: Clock;
  readonly files: MasterFiles;
  readonly checkpoints: Checkpoints;
  readonly filterWaits: FilterWaits;
  readonly required: RequiredCheckpoint;
  /** Aborts when the epoch ends. */
  readonly signal: AbortSignal;
  /** Returns whether the master has exited and the shipper is shipping its last writes. */
  readonly isFinishing: () => boolean;
}

/**
 * Does the work of a survey, the round that measures all files. It takes a cut (their sizes at one
 * instant), and ships the groups and checkpoints that the cut needs.
 */
export class Surveys {
  readonly #deps: SurveysDeps;

  constructor(deps: SurveysDeps) {
    this.#deps = deps;
  }

  /** See `FilterWaits.problem`. */
  get filterProblem(): Error | undefined {
    return this.#deps.filterWaits.problem;
  }

  /**
   * Takes a cut (the sizes of all files at one instant), hands its new data to the log writer, and
   * returns the cut. The data may not be durable yet. It also makes or advances a checkpoint that
   * is due. Returns undefined if a checkpoint became required before everything was shipped.
   *
   * If the master's changes outdate the cut, or the files may only look damaged, it starts again
   * with a new cut. After `CUTS_MAX` attempts it throws `CheckpointUnsettled` or the
   * `DamageFound`.
   */
  async ship(): Promise<Cut | undefined> {
    for (let cuts = 1; ; cuts++) {
      try {
        const followed = await this.takeCut();
        return (await this.#shipCut(followed)) ? followed.cut : undefined;
      } catch (error) {
        if (error instanceof DamageFound && !error.isCertain && cuts < CUTS_MAX) {
          await this.#deps.clock.sleep(REMOVAL_PAUSE_MS, this.#deps.signal);
        } else if (!(error instanceof CutOutdated)) {
          throw error;
        } else if (cuts >= CUTS_MAX) {
          throw checkpointUnsettled(CUTS_MAX, error);
        }
      }
    }
  }

  /**
   * Hands the cut to the log writer in one of three ways: as a required checkpoint, as one group
   * with dependent changes, or through the short rounds. In the last two cases it also advances the
   * background checkpoint, unless the shipper is finishing. Returns false if a checkpoint became
   * required in the meantime. Throws if something could not be shipped, such as a damaged WAL.
   */
  async #shipCut(followed: FollowedCut): Promise<boolean> {
    const { files, checkpoints, filterWaits, required, signal } = this.#deps;
    const { cut, requirement } = followed;
    const { cause } = required;
    const dependent = cause === undefined ? files.dependentChanges(cut) : undefined;
    const isGroup = cause !== undefined || dependent !== undefined;
    // Later writes may depend on a damaged record. For example, a master trims its journal after a
    // flush.
    for (const database of files.databases) database.checkNothingIsHidden(isGroup);

    if (cause !== undefined) {
      await checkpoints.makeBlocking(followed, cause.reason, signal);
      files.extraFiles.recordShipped(cut.extraFiles);
      this.#throwIfProblem();
      return required.cause === undefined;
    }

    if (dependent !== undefined) {
      // Nothing may be shipped after a damaged WAL of any database, unless this group has a
      // MANIFEST of that database, which may be past the damage.
      for (const database of files.databases) {
        if (database.wals.problem() !== undefined && !dependent.databases.includes(database)) {
          throw database.problem(false);
        }
      }
      const filters = new Set(dependent.databases.flatMap((each) => each.dependentFilters));
      await filterWaits.during(
        [...filters],
        checkpoints.shipDependent(followed, dependent, signal),
      );
      files.extraFiles.recordShipped(cut.extraFiles);
    } else {
      await this.#deps.shortRounds.catchUp(cut, requirement);
    }

    // A newly required checkpoint means that the log lacks something, for example WAL that was
    // given up in the meantime.
    if (required.version !== requirement) return false;
    this.#throwIfProblem();

    if (files.haveManifestsGrown) checkpoints.recordManifestGrowth();
    if (!this.#deps.isFinishing()) await checkpoints.continueInBackground(followed, signal);
    return true;
  }

  /**
   * Measures all files at one instant, and reads the MANIFESTs up to there. If the cut must be
   * shipped as a group, it also reads and checks the WAL up to there. If a checkpoint becomes
   * required meanwhile, it starts again, so a checkpoint of the returned cut satisfies every
   * requirement so far. Throws `CheckpointUnsettled` after `CUTS_MAX` attempts.
   */
  async takeCut(): Promise<FollowedCut> {
    const { files, checkpoints, required, signal } = this.#deps;
    for (let cuts = 1; cuts <= CUTS_MAX; cuts++) {
      const requirement = required.version;
      checkpoints.beginCut();
      const cut = await files.takeCut(signal);
      // Nothing can be left out of a group once it has begun, so look for gaps and read errors in
      // the WAL first.
      if (required.cause !== undefined || files.dependentChanges(cut) !== undefined) {
        await files.readAhead(cut, signal);
      }
      if (requirement === required.version) return { cut, requirement };
    }
    throw checkpointUnsettled(CUTS_MAX, undefined);
  }

  /** Throws if something on the disk could not be shipped, such as a damaged WAL. */
  #throwIfProblem(): void {
    const problem = this.#deps.files.problem(this.#deps.isFinishing());
    if (problem !== undefined) throw problem;
  }
}
