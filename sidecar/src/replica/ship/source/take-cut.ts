import { assert } from "../../../base/assert.ts";
import type { Clock } from "../../../base/clock.ts";
import { exponentialBackoff } from "../../../base/concurrency/backoff.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import type { FileStat } from "../../../base/file-system.ts";
import { sameFile, sameListing, type ExtraFileListing } from "../../disk/files/extra-files.ts";
import { settledAfterMs } from "../../disk/files/listing.ts";
import { sameManifest, type Cut, type ManifestStat, type WalSizes } from "./cut.ts";
import { RestlessDirectories } from "./restless-directories.ts";

/** What a cut measures of one database. */
export interface CutDatabase {
  readonly name: string;
  manifestStat(): Promise<ManifestStat | undefined>;
  /** Measures from the newest number to the oldest: if WAL N+1 has data, WAL N is complete. */
  walSizes(): Promise<WalSizes>;
}

export interface CutDeps {
  readonly clock: Clock;
  /** Lists the extra files, and finds new databases. */
  readonly list: () => Promise<ExtraFileListing>;
  readonly stat: (local: string) => Promise<FileStat | undefined>;
  /** Returns the databases that `list` has found. It must be a new array whenever they change. */
  readonly databases: () => readonly CutDatabase[];
  /** Names of databases, in the order in which the master writes to them. */
  readonly order: readonly string[];
}

const TRIES_MAX = 60;
/** After this many tries, a cut is accepted even if its files weren't measured at one instant. */
const EXACT_TRIES = 10;
/** The same limit if the previous cut wasn't measured at one instant either. */
const EXACT_TRIES_AGAIN = 2;
/** The most measurements of busy files in one try. Together they take about 10 ms. */
const MEASUREMENTS_MAX = 400;
/** After so many cuts, files must be seen changing again to count as busy. */
const BUSY_CUTS = 64;

/** Measures one or more files, and returns true if they are as at its last call. */
type Probe = () => Promise<boolean>;

interface Attempt {
  readonly cut: Cut;
  /** Names of files that changed while the others were measured. */
  readonly changed: readonly string[];
}

/**
 * Takes a cut: measures all files at one instant, without stopping the master.
 *
 * Files only grow or get a new modification time, so a file that is measured twice with the same
 * result did not change in between. Most files are quiet, and are measured once before and once
 * after the few "busy" files, which have changed during recent cuts. The busy files are measured in
 * turn, until all but one were the same twice in a row. All results then held at the moment when
 * that one was measured.
 *
 * Pausing the master with SIGSTOP would be simpler, but the signal interrupts its system calls.
 */
export class CutTaker {
  readonly #deps: CutDeps;
  readonly #busyDatabases = new Set<string>();
  readonly #busyFiles = new Set<string>();
  readonly restless = new RestlessDirectories();
  #cuts = 0;
  /**
   * The listing at the end of the last try. `isResting` means that it was unchanged for so long
   * that any later change must show in a modification time.
   */
  #last: { readonly listing: ExtraFileListing; readonly isResting: boolean } | undefined;
  /** The monotonic time since which all listings were the same. */
  #sameSinceMs = 0;
  /** The files and databases that the last cut couldn't measure at one instant. Usually empty. */
  unordered: readonly string[] = [];
  #wasAtRest = false;

  constructor(deps: CutDeps) {
    this.#deps = deps;
  }

  /**
   * Returns true if no directory and no extra file has changed during the last cut, or so shortly
   * before it that a further change could keep the modification time.
   */
  get wasAtRest(): boolean {
    return this.#wasAtRest;
  }

  /**
   * Measures all files at one instant, and retries with backoff while they change. After several
   * tries it accepts an inexact cut, and lists the files that kept changing in `unordered`. Throws
   * `CutUnsettled` (transient) if the set of databases or a MANIFEST changes during every try.
   */
  async take(signal: AbortSignal): Promise<Cut> {
    if (++this.#cuts % BUSY_CUTS === 0) {
      this.#busyDatabases.clear();
      this.#busyFiles.clear();
    }
    this.restless.countCut();

    const pauseMs = exponentialBackoff({ minMs: 1, maxMs: 50 });
    const exactTries = this.unordered.length > 0 ? EXACT_TRIES_AGAIN : EXACT_TRIES;
    for (let tries = 1; ; tries++) {
      const busy = this.#busyDatabases.size + this.#busyFiles.size;
      const attempt = await this.#tryCut(tries >= EXACT_TRIES);
      if (typeof attempt !== "string" && (attempt.changed.length === 0 || tries >= exactTries)) {
        this.unordered = attempt.changed;
        assertWellFormed(attempt.cut);
        return attempt.cut;
      }
      if (typeof attempt === "string" && tries >= TRIES_MAX) throw unsettled(attempt);
      // If this try has found more busy files, the next one has a better chance and needs no pause.
      if (busy === this.#busyDatabases.size + this.#busyFiles.size) {
        await this.#deps.clock.sleep(pauseMs(tries), signal);
      }
    }
  }

  /**
   * Runs the probes in turn until all but one in a row report no change, which proves that their
   * last measurements held at one instant. Returns false if it gives up after `MEASUREMENTS_MAX`.
   */
  async findInstant(probes: readonly Probe[]): Promise<boolean> {
    for (const probe of probes) await probe();

    let same = 0;
    for (let count = 0; same < probes.length - 1; count++) {
      if (count >= MEASUREMENTS_MAX) return false;
      same = (await probes[count % probes.length]?.()) === true ? same + 1 : 0;
    }
    return true;
  }

  /**
   * Makes one attempt to measure all files, and notes which of them are busy. If a MANIFEST or the
   * set of files changed in the meantime, returns a description of what changed instead of a cut.
   * With `givesUp`, extra files that come and go no longer fail the attempt.
   */
  async #tryCut(givesUp: boolean): Promise<Attempt | string> {
    const last = this.#last;
    // While the extra files don't change, the listing after one cut serves as the listing before
    // the next.
    const listed = last?.isResting === true ? last.listing : await this.#deps.list();
    const databases = this.#deps.databases();
    const manifests = await manifestsOf(databases);

    const wals = new Map<string, WalSizes>();
    const stats = new Map<string, FileStat>();
    const changed = await this.#measure(databases, listed, { wals, stats });
    assert(wals.size === databases.length, "a cut has not measured the WALs of every database");
    const later = await manifestsOf(databases);
    const edited = databases.find((_, index) => !sameManifest(manifests[index], later[index]));
    if (edited !== undefined) return `the MANIFEST of ${edited.name}`;

    const sameForMs = this.#deps.clock.monotonicMs() - this.#sameSinceMs;
    const listedAgain = await this.#deps.list();
    const isSame = last !== undefined && isSameListing(last.listing, listedAgain);
    if (!isSame) this.#sameSinceMs = this.#deps.clock.monotonicMs();
    const isResting = isSame && listedAgain.every(({ stat }) => showsNewFiles(stat, sameForMs));
    this.#last = { listing: listedAgain, isResting };
    if (last?.isResting === true && !isResting) return await this.#tryCut(givesUp);
    this.#wasAtRest = last?.isResting === true;

    if (this.#deps.databases() !== databases) return "the set of databases";
    const aligned = this.restless.align(listed, listedAgain, givesUp);
    if (aligned === undefined) return "an extra file";
    const extraFiles = this.#resolveExtraFiles(...aligned, stats, changed);
    const parts = databases.map(
      ({ name }, index) =>
        [name, { manifest: manifests[index], wals: wals.get(name) ?? [] }] as const,
    );
    return { cut: { extraFiles, databases: new Map(parts) }, changed };
  }

  /**
   * Measures the WALs and the busy extra files, and stores the results in `into`. Returns the names
   * of those that couldn't be measured at one instant. Marks a quiet database as busy if it
   * changed.
   */
  async #measure(
    databases: readonly CutDatabase[],
    listed: ExtraFileListing,
    into: { readonly wals: Map<string, WalSizes>; readonly stats: Map<string, FileStat> },
  ): Promise<string[]> {
    const { order } = this.#deps;
    const probeWals = async (database: CutDatabase): Promise<boolean> => {
      const before = into.wals.get(database.name);
      const now = await database.walSizes();
      into.wals.set(database.name, now);
      return before !== undefined && sameSizes(before, now);
    };

    const busy = new Map<string, Probe>();
    for (const { path, local } of listed.filter((file) => this.#busyFiles.has(file.path))) {
      busy.set(path, async () => {
        const before = into.stats.get(path);
        const now = await this.#deps.stat(local);
        if (now !== undefined) into.stats.set(path, now);
        return before !== undefined && now !== undefined && sameFile(before, now);
      });
    }

    const others = databases.filter(({ name }) => !order.includes(name));
    const isBusy = ({ name }: CutDatabase): boolean =>
      databases.length === 1 || this.#busyDatabases.has(name);
    const quiet = others.filter((each) => !isBusy(each));
    for (const each of others.filter(isBusy)) busy.set(`${each.name}/`, () => probeWals(each));

    // Databases with a known write order are measured from last to first, so that the cut has no
    // later write without the earlier ones.
    const ordered = order.flatMap((name) => databases.find((each) => each.name === name) ?? []);
    if (ordered.length > 0) {
      busy.set(ordered.map(({ name }) => `${name}/`).join(", "), async () => {
        let isSame = true;
        for (const each of ordered.toReversed()) if (!(await probeWals(each))) isSame = false;
        return isSame;
      });
    }

    for (const each of quiet) await probeWals(each);
    const changed = (await this.findInstant([...busy.values()])) ? [] : [...busy.keys()];
    for (const each of quiet) {
      if (await probeWals(each)) continue;
      this.#busyDatabases.add(each.name);
      changed.push(`${each.name}/`);
    }
    return changed;
  }

  /**
   * Returns the extra files as they were at the instant of the cut. A file that differs between the
   * two listings is marked as busy, and gets its measurement from `stats`. Without one, it gets its
   * later metadata and is added to `changed`, unless its directory is restless.
   */
  #resolveExtraFiles(
    before: ExtraFileListing,
    after: ExtraFileListing,
    stats: ReadonlyMap<string, FileStat>,
    changed: string[],
  ): ExtraFileListing {
    assert(before.length === after.length, "the two listings of a cut have different lengths");
    return before.map((file, index) => {
      assert(after[index]?.path === file.path, "the two listings of a cut have different files");
      const later = after[index]?.stat ?? file.stat;
      if (sameFile(file.stat, later)) return file;
      const measured = stats.get(file.path);
      const isMeasured = measured?.inode === later.inode;
      if (!isMeasured && file.isFleeting !== true) changed.push(file.path);
      this.#busyFiles.add(file.path);
      return { ...file, stat: isMeasured ? measured : later };
    });
  }
}

/**
 * Asserts the order on which the users of a cut rely. WALs are shipped in the order of the cut, and
 * listings are compared by position.
 */
function assertWellFormed({ databases, extraFiles }: Cut): void {
  for (const [name, { wals }] of databases) {
    const isSorted = wals.every(({ number }, at) => number > (wals[at - 1]?.number ?? -1));
    assert(isSorted, `a cut has the WALs of ${name} out of order`);
  }
  const isSorted = extraFiles.every(({ path }, at) => at === 0 || extraFiles[at - 1]!.path < path);
  assert(isSorted, "a cut has its extra files out of order");
}

/** Measures the current MANIFEST of each database, in order. A missing database gives undefined. */
async function manifestsOf(
  databases: readonly CutDatabase[],
): Promise<(ManifestStat | undefined)[]> {
  const manifests: (ManifestStat | undefined)[] = [];
  for (const database of databases) manifests.push(await database.manifestStat());
  return manifests;
}

/**
 * Returns true if two listings are equal, including the modification times of directories. Those
 * reveal a file that came and went in between.
 */
function isSameListing(before: ExtraFileListing, after: ExtraFileListing): boolean {
  if (!sameListing(before, after)) return false;
  return before.every(({ stat }, at) => stat.modifiedNs === after[at]?.stat.modifiedNs);
}

/**
 * Returns true if a directory was unchanged for so long that a new file would change its
 * modification time, and always for other files. Times advance in steps, so a directory that has
 * just changed can change again and keep its time.
 */
function showsNewFiles({ kind, modifiedNs }: FileStat, sameForMs: number): boolean {
  return kind !== "directory" || sameForMs >= settledAfterMs(modifiedNs);
}

function sameSizes(left: WalSizes, right: WalSizes): boolean {
  return (
    left.length === right.length &&
    left.every(({ number, size }, at) => right[at]?.number === number && right[at].size === size)
  );
}

/** Builds the `CutUnsettled` error. `what` describes what changed during the last try. */
function unsettled(what: string): MetaMasterError {
  return new MetaMasterError(
    "CutUnsettled",
    `Can't measure the master's files at one instant, because they changed during each of ${TRIES_MAX} tries. The last change was to ${what}.`,
  );
}
