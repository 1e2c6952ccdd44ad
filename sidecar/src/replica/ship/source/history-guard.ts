import { fileNameOf } from "../../../log/format/database-name.ts";
import { updatesInPlace } from "../../../rocksdb/options-file.ts";
import { readNewestOptions } from "../../disk/database/newest-options.ts";
import type { Damage } from "../../disk/known-damage.ts";
import type { ManifestStat } from "./cut.ts";
import { MISSING } from "../../disk/file-fault.ts";
import { DamageFound } from "./damage-found.ts";
import type { MetaMasterError } from "../../../base/errors.ts";
import { WalRecords } from "../../../rocksdb/wal-records.ts";
import { WalCursor } from "../../../rocksdb/wal-cursor.ts";
import { readWalEnd } from "../../disk/database/wal-end.ts";
import { walFileName, type FileName } from "../../../rocksdb/file-names.ts";
import { SequenceFloor } from "./sequence-floor.ts";
import { ShippedFileSet } from "./shipped-file-set.ts";
import type { Logger } from "../../../base/logger.ts";
import { type DatabaseInstanceDeps, DatabaseInstance } from "./database-instance.ts";
import { ManifestTracker } from "./manifest-tracker.ts";
import { WalSet } from "./wal-set.ts";
import type { DatabaseLocation } from "../../disk/files/layout.ts";

/** What the guard reads of a `ShippedDatabase`. */
interface GuardedDatabase {
  readonly location: DatabaseLocation;
  readonly wals: WalSet;
  readonly manifest: ManifestTracker;
  /** The database was replaced or removed, and the log still has the files of the old one. */
  readonly replaced: boolean;
  readonly minimumWal: number;
  shippedManifest(): string | undefined;
}

export interface HistoryGuardDeps extends DatabaseInstanceDeps {
  readonly logger: Logger;
  readonly shipped: ShippedFileSet;
  /**
   * Returns the directory and the MANIFEST name of each database on the disk, including this one.
   */
  readonly others: () => readonly { readonly path: string; readonly manifest: string }[];
  /** Checks whether the master is known to have survived the removal of this database. */
  readonly checkMasterSurvived: (database: string) => boolean;
}

/**
 * Keeps a database out of the log if it has lost writes that were read from it before. RocksDB
 * opens a database with a damaged or missing WAL without an error, and shipping the result would
 * delete acknowledged rows from the bucket too.
 *
 * Every cut (see cut.ts) is checked here before any of it is shipped or acknowledged. A loss throws
 * `DamageFound`, unless the master itself has removed the database and created another one.
 */
export class HistoryGuard {
  readonly #database: GuardedDatabase;
  readonly #deps: HistoryGuardDeps;
  readonly #floor = new SequenceFloor();
  readonly #instance: DatabaseInstance;
  /** The `ManifestTracker.generation` of the last MANIFEST that has passed the checks. */
  #generation = 0;
  #manifestName = "";
  /** No batch was read since that MANIFEST began. */
  #awaitsBatch = false;
  /** IDENTITY and LOCK must be recorded again, because the master may have replaced them. */
  #isInstanceOld = false;
  /** The master has not opened the database since it was started. */
  #isStarting = false;

  constructor(database: GuardedDatabase, deps: HistoryGuardDeps) {
    this.#database = database;
    this.#deps = deps;
    this.#instance = new DatabaseInstance(database.location, deps);
  }

  /**
   * Records the baseline for later checks from a disk that equals the log: the MANIFEST, IDENTITY
   * and LOCK, and the last batch in the WALs. Call it after the MANIFEST was read, and before the
   * master starts.
   */
  async recordBaseline(): Promise<void> {
    const { wals, manifest } = this.#database;
    this.#generation = manifest.generation;
    this.#manifestName = manifest.name;
    await this.#instance.remember(async () => true);

    const numbers = this.#shippedNames().flatMap((name) =>
      name.type === "wal" ? [name.number] : [],
    );
    for (const number of numbers.toSorted((left, right) => right - left)) {
      const path = `${wals.directory}/${walFileName(number)}`;
      const file = await this.#deps.fs.open(path, "read");
      try {
        const { last } = await readWalEnd(file, path, number, (await file.stat()).size);
        if (last !== undefined) return this.#floor.restart(last);
      } finally {
        await file.close();
      }
    }
  }

  /** Records that the master is starting, and has not opened the database yet. */
  recordMasterStart(): void {
    this.#isStarting = true;
  }

  /**
   * Checks WAL records that were just read, and remembers their last batch. Returns false if they
   * must not be shipped, because the database has reused sequence numbers. Call it for all
   * records.
   */
  read(cursor: WalCursor, records: WalRecords): boolean {
    if (records.length === 0) return true;
    if (!this.#floor.read(cursor, records.sequence(0), this.#database.manifest.firstOldestWal)) {
      return false;
    }

    const isFirst = this.#awaitsBatch && cursor.batches === records.length;
    if (isFirst && cursor.fileNumber >= this.#database.minimumWal) {
      this.#awaitsBatch = false;
      this.#isInstanceOld = true;
    }
    return true;
  }

  /**
   * Builds an uncertain `DamageFound` for a CURRENT file that is missing or leads to no MANIFEST.
   */
  noManifestError(fault: string): MetaMasterError {
    return new DamageFound({ path: `${this.#database.location.name}/CURRENT`, fault }, false);
  }

  /**
   * Checks why a database that the log has no longer has a CURRENT file. If the master has removed
   * or moved it on purpose, logs that and resets the guard. Otherwise throws `DamageFound`.
   *
   * A free LOCK is not enough evidence, because a master that crashes when its directory is removed
   * holds no LOCK either. So the master must also have survived the removal.
   */
  async checkRemoved(): Promise<void> {
    const { location } = this.#database;
    const { logger } = this.#deps;
    const wasRemoved = (await this.#instance.detectRemoval()) === true || (await this.#wasMoved());
    if (!wasRemoved) throw this.noManifestError(MISSING);
    if (!this.#deps.checkMasterSurvived(location.name)) throw databaseGone(location);

    logger.info(
      { database: location.name },
      `The master has removed the database ${location.name}. \`metamaster restore --time\` can restore it.`,
    );
    this.#floor.restart();
    await this.#instance.forget();
  }

  /**
   * Records if a process still holds the database's LOCK although that was removed. Call it while
   * no cuts are taken. A master that closes the database later would otherwise seem to have removed
   * it on purpose.
   */
  async watchLock(): Promise<void> {
    await this.#instance.detectRemoval();
  }

  /**
   * Checks whether the MANIFEST or a WAL has become a different or shorter file under the same
   * name, and returns false if not. If the master has replaced the database on purpose, resets the
   * guard and returns true. Otherwise throws `DamageFound`. Call it before the MANIFEST is read.
   */
  async detectReplacedFile(stat: ManifestStat): Promise<boolean> {
    const { wals, manifest, location } = this.#database;
    const path = manifest.isReplaced(stat) ? `${location.name}/${stat.name}` : wals.replaced;
    if (path === undefined) return false;

    const damage = { path, fault: "was replaced or cut short" };
    if (!manifest.isNew(stat) && !manifest.isReplaced(stat)) throw new DamageFound(damage, false);
    return await this.#acceptReplacementOrThrow(damage, false);
  }

  /**
   * Checks that the database still has all writes that were read from it. Call it after the
   * MANIFEST was read. There are three outcomes:
   *
   * - Nothing is missing. It records the current files as the new baseline, and returns false.
   * - The master has replaced or repaired the database. It resets the guard, and returns true.
   * - Writes were lost. It throws `DamageFound`.
   */
  async detectAnotherDatabase(stat: ManifestStat): Promise<boolean> {
    const { wals, manifest, replaced } = this.#database;
    const isNew = manifest.generation !== this.#generation;
    const isShipped = !replaced && this.#database.shippedManifest() !== undefined;

    if (this.#floor.fault !== undefined) {
      return await this.#handleLostWrites(this.#floor.fault, true);
    }
    if (isNew && isShipped && (manifest.beganOlder || this.#reusesNumbers())) {
      // `RepairDB` numbers the files again. It keeps all rows, unless it drops a damaged table.
      if (manifest.reachesFormer && this.#floor.isReachedBy(manifest.state) && this.#isRebuilt()) {
        return await this.#acceptReplacement();
      }
      return await this.#handleLostWrites(
        `${manifest.name} is older than the one before it`,
        !this.#isRebuilt(),
      );
    }

    // A master that keeps the WALs when it opens the database may flush them much later.
    if ((isNew || this.#awaitsBatch) && (await this.#detectLossInFlush())) return true;

    const needed = this.#floor.neededWal(manifest.state);
    const removed = wals.findRemoved(needed);
    if (removed !== undefined) {
      const damage = { path: wals.replicatedPath(removed), fault: MISSING };
      // A new database would have a new MANIFEST, so this can't be a replacement.
      if (!isNew && !replaced) throw new DamageFound(damage, false);
      return await this.#acceptReplacementOrThrow(
        damage,
        manifest.continuesFormer && isNew && removed === needed,
      );
    }

    if (isNew) {
      this.#generation = manifest.generation;
      this.#manifestName = manifest.name;
      this.#isStarting = false;
      this.#awaitsBatch = true;
    }

    // The IDENTITY and LOCK of this run of the master are certain once its first batch has passed
    // the checks.
    const again = this.#isInstanceOld;
    this.#isInstanceOld = false;
    const path = `${this.#database.location.path}/${stat.name}`;
    await this.#instance.remember(
      async () => (await this.#deps.fs.stat(path))?.inode === stat.inode,
      again,
    );
    return false;
  }

  /**
   * Checks that a new MANIFEST has flushed the rows of the WALs that it makes obsolete. Call it
   * after those WALs were read. Returns false if nothing is missing. Otherwise throws
   * `DamageFound`, or resets the guard and returns true if the master has replaced the database.
   */
  async detectLossInObsoleteWals(): Promise<boolean> {
    return this.#awaitsBatch && (await this.#detectLossInFlush());
  }

  /** Deletes the guard's hard links to the database's IDENTITY and LOCK. */
  async close(): Promise<void> {
    await this.#instance.forget();
  }

  /**
   * Checks whether the MANIFEST counts the last batch that was read as flushed, although its last
   * sequence number is lower. Returns false if not, or if in-place updates can explain it.
   * Otherwise throws `DamageFound`, or accepts a deliberate replacement and returns true.
   */
  async #detectLossInFlush(): Promise<boolean> {
    const lost = this.#floor.lostInFlush(this.#database.manifest.state);
    if (lost === undefined || (await this.#updatesInPlace())) return false;
    return await this.#handleLostWrites(lost, true);
  }

  /**
   * Handles evidence that the master has opened the database without writes that the log has.
   * Throws `DamageFound`, or accepts a deliberate replacement of the database and returns true.
   */
  #handleLostWrites(evidence: string, isCertain: boolean): Promise<boolean> {
    const fault = `was opened by the master without writes that the log has: ${evidence}`;
    return this.#acceptReplacementOrThrow(
      { path: `${this.#database.location.name}/`, fault },
      isCertain,
    );
  }

  /**
   * Handles a database that has lost data. If the master has removed or moved the old database on
   * purpose, accepts the new one and returns true. It does the same if the log lacks the old
   * database and neither its IDENTITY nor its LOCK was recorded. Otherwise throws `DamageFound`,
   * and also if a starting master has replaced the only copy of the rows.
   */
  async #acceptReplacementOrThrow(damage: Damage, isCertain: boolean): Promise<boolean> {
    const { location, replaced } = this.#database;
    const isShipped = !replaced && this.#database.shippedManifest() !== undefined;
    const wasRemoved = (await this.#instance.detectRemoval()) ?? !isShipped;
    if (!wasRemoved && !(await this.#wasMoved())) throw new DamageFound(damage, isCertain);

    if (!isShipped || !this.#isOnlyCopyOfRows() || !this.#isStarting) {
      return await this.#acceptReplacement();
    }
    const fault = "was replaced when the master started, and no other file has its rows";
    throw new DamageFound({ path: `${location.name}/`, fault }, true);
  }

  /** Accepts that the master has replaced the database: logs a warning, and resets the guard. */
  async #acceptReplacement(): Promise<true> {
    const { name } = this.#database.location;
    this.#deps.logger.warn(
      { database: name },
      `The master has replaced the database ${name} by another one, which now replaces it in the log. \`metamaster restore --time\` can restore the old one.`,
    );
    this.#floor.restart();
    await this.#instance.forget();
    return true;
  }

  /** Returns true if the log has no other database or file from which to rebuild this database. */
  #isOnlyCopyOfRows(): boolean {
    const { shipped } = this.#deps;
    return shipped.databases.length === 1 && !shipped.mayHaveJournal;
  }

  /** Returns true if the master has renamed the database's directory, and reopened it there. */
  async #wasMoved(): Promise<boolean> {
    for (const { path, manifest } of this.#deps.others()) {
      if (path === this.#database.location.path) continue;
      if (manifest !== this.#manifestName && (await this.#instance.hasMovedTo(path))) return true;
    }
    return false;
  }

  /**
   * Returns true if the MANIFEST began without any flush, as after `RepairDB`. It is then not a
   * copy of an older MANIFEST.
   */
  #isRebuilt(): boolean {
    return this.#database.manifest.firstOldestWal === 0;
  }

  /** Returns true if the database's newest OPTIONS file turns on in-place updates. */
  async #updatesInPlace(): Promise<boolean> {
    const options = await readNewestOptions(this.#deps.fs, this.#database.location.path);
    return options !== undefined && updatesInPlace(options);
  }

  /**
   * Returns true if a new MANIFEST treats a file number as free that a file in the log already has.
   * A reopened database never does that, but one that was restored from an older copy does. WALs
   * and OPTIONS files are ignored, because they get their numbers before the MANIFEST records
   * them.
   */
  #reusesNumbers(): boolean {
    const { name, firstFreeNumber } = this.#database.manifest;
    if (name === this.#database.shippedManifest()) return false;
    return this.#shippedNames().some(
      (each) =>
        !["options", "wal"].includes(each.type) &&
        "number" in each &&
        each.number >= firstFreeNumber,
    );
  }

  /** Returns the parsed names of this database's files in the log. */
  #shippedNames(): FileName[] {
    return this.#deps.shipped
      .filesOf(this.#database.location.name)
      .flatMap((file) => fileNameOf(file) ?? []);
  }
}

/** Builds an uncertain `DamageFound` for a database that another program may have removed. */
function databaseGone({ name }: DatabaseLocation): DamageFound {
  const fault = "was removed, and nothing shows that the master has done it";
  return new DamageFound({ path: `${name}/`, fault }, false);
}
