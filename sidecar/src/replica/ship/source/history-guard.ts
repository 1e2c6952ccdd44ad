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
import { ShippedImage } from "./shipped-image.ts";
import type { Logger } from "../../../base/logger.ts";
import { type DatabaseInstanceDeps, DatabaseInstance } from "./database-instance.ts";
import { ManifestTracker } from "./manifest-tracker.ts";
import { WalSet } from "./wal-set.ts";
import type { DatabaseLocation } from "../../disk/files/layout.ts";

/** What the guard reads of a `ShippedDatabase`. */
interface Guarded {
  readonly location: DatabaseLocation;
  readonly wals: WalSet;
  readonly manifest: ManifestTracker;
  /** The checkpoint that replaces the image's files is not in the log yet. */
  readonly replaced: boolean;
  readonly minimumWal: number;
  shippedManifest(): string | undefined;
}

export interface HistoryGuardDeps extends DatabaseInstanceDeps {
  readonly logger: Logger;
  readonly shipped: ShippedImage;
  /** The directories of the other databases that are on the disk, with their MANIFESTs. */
  readonly others: () => readonly { readonly path: string; readonly manifest: string }[];
  /** Is the master known to have outlived the removal of a database that was seen now? */
  readonly hasOutlived: (database: string) => boolean;
  /** `DatabaseUse.mayHaveCopied` */
  readonly mayHaveCopied: (database: string) => Promise<boolean>;
}

/**
 * Keeps a database that has gone back out of the log: one that lacks what was read from it before.
 * The only exception is a database that the master itself has removed and created again. Every cut
 * passes here before anything of it is shipped or acknowledged. See docs/decisions/0026.
 */
export class HistoryGuard {
  readonly #database: Guarded;
  readonly #deps: HistoryGuardDeps;
  readonly #floor = new SequenceFloor();
  readonly #instance: DatabaseInstance;
  /** The last MANIFEST that has passed the checks. */
  #generation = 0;
  #manifestName = "";
  /** No batch was read since that MANIFEST began. */
  #awaitsBatch = false;
  #isInstanceOld = false;
  /** The master has not opened the database since it was started. */
  #isStarting = false;

  constructor(database: Guarded, deps: HistoryGuardDeps) {
    this.#database = database;
    this.#deps = deps;
    this.#instance = new DatabaseInstance(database.location, deps);
  }

  /** The master has not started yet, and the MANIFEST was read. */
  async diskEqualsImage(): Promise<void> {
    const { wals, manifest } = this.#database;
    [this.#generation, this.#manifestName] = [manifest.generation, manifest.name];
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

  masterStarting(): void {
    this.#isStarting = true;
  }

  /** For all records of the WALs. False if they must not be shipped. */
  read(cursor: WalCursor, records: WalRecords): boolean {
    if (records.length === 0) return true;
    if (!this.#floor.read(cursor, records.sequence(0), this.#database.manifest.firstOldestWal))
      return false;
    const isFirst = this.#awaitsBatch && cursor.batches === records.length;
    if (isFirst && cursor.fileNumber >= this.#database.minimumWal) {
      this.#awaitsBatch = false;
      this.#isInstanceOld = true;
    }
    return true;
  }

  /** The error for a database whose CURRENT names no MANIFEST. */
  withoutManifest(fault: string): MetaMasterError {
    return new DamageFound({ path: `${this.#database.location.name}/CURRENT`, fault }, false);
  }

  /**
   * For a database of the log that has no CURRENT. Resolves if the master has removed it, and
   * otherwise throws `DamageFound`. A master that crashes because its directory was removed also
   * holds no LOCK, so it must have outlived the removal.
   */
  async checkRemoved(): Promise<void> {
    const { location } = this.#database;
    const { logger } = this.#deps;
    const wasRemoved = (await this.#instance.wasRemoved()) === true || (await this.#wasMoved());
    if (!wasRemoved) throw this.withoutManifest(MISSING);
    if (!(await this.#isRemovalIntended())) throw databaseGone(location);
    logger.info(
      { database: location.name },
      `The master has removed the database ${location.name}. \`metamaster restore --time\` has it.`,
    );
    this.#floor.restart();
    await this.#instance.forget();
  }

  /**
   * Whether the master has removed the database, without a cut. So it demands more evidence than
   * `checkRemoved`: the old LOCK and MANIFEST must be gone.
   */
  async wasRemoved(): Promise<boolean> {
    if (!(await this.#instance.wasRemoved()) || !(await this.#instance.isLockGone())) return false;
    const { name, inode } = this.#database.manifest.position;
    const stat = await this.#deps.fs.stat(`${this.#database.location.path}/${name}`);
    return String(stat?.inode) !== inode && (await this.#isRemovalIntended());
  }

  async #isRemovalIntended(): Promise<boolean> {
    const { name } = this.#database.location;
    if (this.#isStarting && this.#isAlone() && !(await this.#deps.mayHaveCopied(name)))
      return false;
    return this.#deps.hasOutlived(name);
  }

  /**
   * Before the MANIFEST is read: true if the master has put another database in this place, with
   * the same file names. Throws `DamageFound`.
   */
  async isReplacedFile(stat: ManifestStat): Promise<boolean> {
    const { wals, manifest, location } = this.#database;
    const path = manifest.isReplaced(stat) ? `${location.name}/${stat.name}` : wals.replaced;
    if (path === undefined) return false;
    const damage = { path, fault: "was replaced or cut short" };
    if (!manifest.isNew(stat) && !manifest.isReplaced(stat)) throw new DamageFound(damage, false);
    return await this.#wentBack(damage, false);
  }

  /** Like `isReplacedFile`, after the MANIFEST was read. */
  async isAnotherDatabase(stat: ManifestStat): Promise<boolean> {
    const { wals, manifest, replaced } = this.#database;
    const isNew = manifest.generation !== this.#generation;
    const isShipped = !replaced && this.#database.shippedManifest() !== undefined;
    if (this.#floor.fault !== undefined) return await this.#openedWithLess(this.#floor.fault, true);
    if (isNew && isShipped && (manifest.beganOlder || this.#reusesNumbers())) {
      // `RepairDB` numbers the files again. It keeps all rows, unless it drops a damaged table.
      if (manifest.reachesFormer && this.#floor.isReachedBy(manifest.state) && this.#isRebuilt())
        return await this.#accept();
      return await this.#openedWithLess(
        `${manifest.name} is older than the one before it`,
        !this.#isRebuilt(),
      );
    }
    // A master that keeps the WALs when it opens the database may flush them much later.
    if ((isNew || this.#awaitsBatch) && (await this.#hasLostInFlush())) return true;
    const needed = this.#floor.neededWal(manifest.state);
    const removed = wals.findRemoved(needed);
    if (removed !== undefined) {
      const damage = { path: wals.imagePath(removed), fault: MISSING };
      // Another database has another MANIFEST.
      if (!isNew && !replaced) throw new DamageFound(damage, false);
      return await this.#wentBack(damage, manifest.continuesFormer && isNew && removed === needed);
    }
    if (isNew) {
      [this.#generation, this.#manifestName] = [manifest.generation, manifest.name];
      this.#isStarting = false;
      this.#awaitsBatch = true;
    }
    // The files that this run of the master uses are known once its first batch has passed.
    const again = this.#isInstanceOld;
    this.#isInstanceOld = false;
    const path = `${this.#database.location.path}/${stat.name}`;
    await this.#instance.remember(
      async () => (await this.#deps.fs.stat(path))?.inode === stat.inode,
      again,
    );
    return false;
  }

  /** Like `isAnotherDatabase`, after WALs were read that a new MANIFEST has given up. */
  async lacksObsoleteWals(): Promise<boolean> {
    return this.#awaitsBatch && (await this.#hasLostInFlush());
  }

  close(): Promise<void> {
    return this.#instance.forget();
  }

  async #hasLostInFlush(): Promise<boolean> {
    const lost = this.#floor.lostInFlush(this.#database.manifest.state);
    if (lost === undefined || (await this.#updatesInPlace())) return false;
    return await this.#openedWithLess(lost, true);
  }

  #openedWithLess(evidence: string, isCertain: boolean): Promise<boolean> {
    const fault = `was opened by the master without writes that the log has: ${evidence}`;
    return this.#wentBack({ path: `${this.#database.location.name}/`, fault }, isCertain);
  }

  /** Resolves with true if the master has done it on purpose. */
  async #wentBack(damage: Damage, isCertain: boolean): Promise<boolean> {
    const { location, replaced } = this.#database;
    const isShipped = !replaced && this.#database.shippedManifest() !== undefined;
    const wasRemoved = (await this.#instance.wasRemoved()) ?? !isShipped;
    if (!wasRemoved && !(await this.#wasMoved())) throw new DamageFound(damage, isCertain);
    if (!isShipped || !this.#isAlone() || !this.#isStarting) return await this.#accept();
    const fault = "was replaced when the master started, and no other file has its rows";
    throw new DamageFound({ path: `${location.name}/`, fault }, true);
  }

  async #accept(): Promise<true> {
    const { name } = this.#database.location;
    this.#deps.logger.warn(
      { database: name },
      `The master has replaced the database ${name} by another one, which now replaces it in the log. \`metamaster restore --time\` has the old one.`,
    );
    this.#floor.restart();
    await this.#instance.forget();
    return true;
  }

  /** The log has no other file from which a master could rebuild this database. */
  #isAlone(): boolean {
    const { shipped } = this.#deps;
    return shipped.databases.length === 1 && !shipped.mayHaveJournal;
  }

  /** The master has closed the database, renamed its directory, and opened it there. */
  async #wasMoved(): Promise<boolean> {
    for (const { path, manifest } of this.#deps.others()) {
      if (path === this.#database.location.path) continue;
      if (manifest !== this.#manifestName && (await this.#instance.hasMovedTo(path))) return true;
    }
    return false;
  }

  /** The MANIFEST began without a flush, so it is no copy of an older one. */
  #isRebuilt(): boolean {
    return this.#database.manifest.firstOldestWal === 0;
  }

  async #updatesInPlace(): Promise<boolean> {
    const options = await readNewestOptions(this.#deps.fs, this.#database.location.path);
    return options !== undefined && updatesInPlace(options);
  }

  /**
   * A database that is opened again gives no number a second time; one that was restored from an
   * older copy does. WALs and OPTIONS files get their numbers before the MANIFEST records them.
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

  #shippedNames(): FileName[] {
    return this.#deps.shipped
      .filesOf(this.#database.location.name)
      .flatMap((file) => fileNameOf(file) ?? []);
  }
}

function databaseGone({ name }: DatabaseLocation): DamageFound {
  const fault = "was removed, and nothing shows that the master has done it";
  return new DamageFound({ path: `${name}/`, fault }, false);
}
