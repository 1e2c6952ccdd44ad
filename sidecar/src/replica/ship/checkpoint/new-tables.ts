import type { Clock } from "../../../base/clock.ts";
import { Notify } from "../../../base/concurrency/notify.ts";
import { pause } from "../../../base/concurrency/scope.ts";
import { messageOf } from "../../../base/errors.ts";
import type { FileStat, FileSystem } from "../../../base/file-system.ts";
import type { Logger } from "../../../base/logger.ts";
import type { ReplicatedPath } from "../../../log/format/entry.ts";
import { hasOnlyBlockBasedTables } from "../../disk/database/newest-options.ts";
import { identityOf } from "../../disk/file-digests.ts";
import { settledAfterMs, type Listings } from "../../disk/files/listing.ts";
import { hasFooter } from "../../disk/table-damage.ts";
import type { ShippedDatabase } from "../source/shipped-database.ts";
import type { ShippedFileSet } from "../source/shipped-file-set.ts";
import type { UploadStatus } from "./checkpoint-types.ts";
import type { ExtraTables } from "./extra-tables.ts";
import type { Uploader } from "./uploader.ts";

const CHECK_MS = 200;
const TABLE_NAME = /^\d+\.(sst|blob)$/;

export interface NewTablesDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly listings: Listings;
  readonly shipped: ShippedFileSet;
  readonly uploader: Uploader;
  readonly extraTables: Pick<ExtraTables, "expected" | "stagedBytes">;
  readonly databases: () => readonly ShippedDatabase[];
}

/** A table or blob file on the disk that the file set lacks. */
interface NewTable {
  readonly database: ShippedDatabase;
  readonly name: string;
  readonly local: string;
  readonly stat: FileStat;
  /** When `stat` was first seen, monotonic. */
  readonly sinceMs: number;
  /** Whether the MANIFEST has ever listed it. */
  wasLive: boolean;
  /**
   * `Tried` means that its one upload was started. If that fails, a checkpoint repeats it and
   * reports the error.
   */
  state: "Growing" | "Finished" | "Tried" | "Obsolete";
}

/**
 * Uploads new tables ahead of the next checkpoint, as soon as the master has written them. That
 * includes files that no MANIFEST lists yet, because a compaction records its outputs only at its
 * end.
 *
 * This is only an optimization. It holds no hard links, and a checkpoint uploads whatever is left.
 */
export class NewTables {
  readonly #backlogBytesMax: number;
  readonly #deps: NewTablesDeps;
  readonly #changed = new Notify();
  readonly #uploads = new Set<Promise<void>>();
  /** In the order in which they appeared. */
  readonly #tables = new Map<ReplicatedPath, NewTable>();
  /**
   * Files on the disk that the file set has, or has had. A RocksDB iterator can keep an obsolete
   * one for a long time.
   */
  #shipped = new Set<ReplicatedPath>();
  /**
   * The generation of each MANIFEST when the last round ended. A newer MANIFEST may have been read
   * only in part.
   */
  #generations = new Map<ShippedDatabase, number>();
  /** What the last check has seen of each database. */
  #seen: readonly unknown[] = [];

  constructor(backlogBytesMax: number, deps: NewTablesDeps) {
    this.#backlogBytesMax = backlogBytesMax;
    this.#deps = deps;
  }

  /** The progress of all table uploads, including those of a running checkpoint. */
  get status(): UploadStatus {
    const { running, progress } = this.#deps.uploader;
    const plannedBytes = running === undefined ? 0 : running.totalBytes - running.doneBytes;
    // A checkpoint that WAL waits for may have tables that no check has seen.
    const tableLagBytes =
      Math.max(plannedBytes, this.#lagBytes) + this.#deps.extraTables.stagedBytes;
    const isFirst = this.#deps.shipped.files.size === 0 && plannedBytes > 0;
    return {
      tableLagBytes,
      tableSecondsLeft: tableLagBytes > 0 ? progress.secondsFor(tableLagBytes) : undefined,
      firstUpload: isFirst && running !== undefined ? { ...running } : undefined,
      uploadedBytes: progress.bytes,
    };
  }

  /** The total size of the new tables that are neither uploaded nor obsolete. */
  get #lagBytes(): number {
    let bytes = 0;
    for (const [file, { state, stat }] of this.#tables) {
      const isNeeded = state !== "Obsolete" && !this.#deps.shipped.files.has(file);
      if (isNeeded && !this.#deps.uploader.has(stat)) bytes += stat.size;
    }
    return bytes;
  }

  /**
   * Records which MANIFESTs a round has read, and wakes `run` to look for new tables. Call it after
   * each successful round.
   */
  recordRoundEnd(): void {
    this.#generations = new Map(this.#deps.databases().map((it) => [it, it.manifest.generation]));
    this.#changed.notify();
  }

  /**
   * Looks for new tables after rounds and starts their uploads, until `signal` aborts. Never
   * rejects.
   */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, logger } = this.#deps;
    let since = 0;
    do {
      try {
        await this.#changed.wait(signal, since);
        since = this.#changed.count;
        await this.#scan(signal);
        this.#startUploads(signal);
      } catch (error) {
        // The rounds read the same files, and report an error that persists.
        if (!signal.aborted) {
          logger.debug({ err: error }, `Can't find new tables: ${messageOf(error)}`);
        }
      }
    } while (await pause(clock, CHECK_MS, signal));
    await Promise.all(this.#uploads);
  }

  /**
   * Updates the list of new tables from the databases' directories, and discards uploads that are
   * no longer needed. It skips the work if nothing has changed and no table is still being
   * written.
   */
  async #scan(signal: AbortSignal): Promise<void> {
    const { listings, databases, uploader, extraTables } = this.#deps;
    const present = databases().filter(({ isGone, replaced }) => !isGone && !replaced);
    const seen: unknown[] = [extraTables.expected.length];
    for (const { location, manifest, manifestCommits } of present) {
      seen.push(await listings.list(location.path), manifest.wholeEnd, manifestCommits);
    }
    const isSame = seen.length === this.#seen.length && seen.every((it, i) => it === this.#seen[i]);
    const isGrowing = [...this.#tables.values()].some(({ state }) => state === "Growing");
    if (isSame && !isGrowing) return;

    const found = { tables: new Set<ReplicatedPath>(), shipped: new Set<ReplicatedPath>() };
    for (const database of present) {
      if (!(await this.#scanDatabase(database, found, signal))) return;
    }
    for (const file of this.#tables.keys()) if (!found.tables.has(file)) this.#tables.delete(file);
    this.#shipped = found.shipped;

    const needed = [...this.#tables.values()].filter(({ state }) => state !== "Obsolete");
    uploader.keepOnly([...needed.map(({ stat }) => stat), ...extraTables.expected]);
    this.#seen = seen;
  }

  /**
   * Scans one database's directory, records its new tables in `#tables`, and adds each table's path
   * to `found` as new or shipped. Returns false without doing so if a round is still reading a new
   * MANIFEST.
   */
  async #scanDatabase(
    database: ShippedDatabase,
    found: Record<"tables" | "shipped", Set<ReplicatedPath>>,
    signal: AbortSignal,
  ): Promise<boolean> {
    const { listings, shipped } = this.#deps;
    const { location, manifest } = database;
    const entries = await listings.list(location.path);
    if (manifest.generation !== this.#generations.get(database)) return false;

    const live = manifest.liveNumbers();
    for (const { name } of entries) {
      if (!TABLE_NAME.test(name)) continue;
      signal.throwIfAborted();
      const file = database.replicatedPath(name);
      const isLive = live.has(Number.parseInt(name, 10));
      if (shipped.files.has(file) || (this.#shipped.has(file) && !isLive)) {
        found.shipped.add(file);
        continue;
      }
      const table = await this.#updateTable(database, name, isLive);
      if (table === undefined) continue;
      found.tables.add(file);
      this.#tables.set(file, table);
    }
    return true;
  }

  /**
   * Updates or creates the record of a new table, which says whether it is still growing, finished
   * or obsolete. `isLive` says that the MANIFEST lists it. Returns the record, or undefined if the
   * file is gone.
   */
  async #updateTable(
    database: ShippedDatabase,
    name: string,
    isLive: boolean,
  ): Promise<NewTable | undefined> {
    const { fs, clock } = this.#deps;
    const known = this.#tables.get(database.replicatedPath(name));
    if (known?.wasLive === true) {
      if (!isLive) known.state = "Obsolete";
      return known;
    }

    const local = `${database.location.path}/${name}`;
    const stat = await fs.stat(local);
    if (stat?.kind !== "file") return undefined;
    const sinceMs = clock.monotonicMs();
    const table: NewTable =
      known !== undefined && identityOf(known.stat) === identityOf(stat)
        ? known
        : { database, name, local, stat, sinceMs, wasLive: false, state: "Growing" };
    table.wasLive = isLive;
    if (table.state !== "Growing") return table;

    // An ingestion may write into a finished table. The digest is cached, so wait until such a
    // write would change the modification time.
    const isSettled = sinceMs - table.sinceMs >= settledAfterMs(stat.modifiedNs);
    if (isLive || (isSettled && (await hasFooter(fs, local, stat.size)))) table.state = "Finished";
    return table;
  }

  /**
   * Starts background uploads of finished tables, up to the parallel limit, if the backlog exceeds
   * `backlogBytesMax` and no checkpoint is uploading. Each upload calls it again when it ends.
   */
  #startUploads(signal: AbortSignal): void {
    const { uploader, shipped } = this.#deps;
    // The uploads of a checkpoint have priority.
    if (signal.aborted || uploader.running !== undefined) return;
    if (this.#uploads.size >= uploader.parallel || this.#lagBytes <= this.#backlogBytesMax) return;

    for (const [file, table] of this.#tables) {
      if (table.state !== "Finished" || shipped.files.has(file)) continue;
      table.state = "Tried";
      const upload = this.#upload(file, table, signal).finally(() => {
        this.#uploads.delete(upload);
        this.#startUploads(signal);
      });
      this.#uploads.add(upload);
      if (this.#uploads.size >= uploader.parallel) return;
    }
  }

  /** Uploads one table ahead of its checkpoint. A failure is only logged. */
  async #upload(path: ReplicatedPath, table: NewTable, signal: AbortSignal): Promise<void> {
    const { fs, uploader, logger } = this.#deps;
    const { database, name: file, local, stat } = table;
    try {
      const isBlockBased = await hasOnlyBlockBasedTables(fs, database.location.path);
      const checked = { path, isBlockBased };
      await uploader.uploadFile({ folder: database.name, file, local, stat, checked }, signal);
    } catch (error) {
      if (!signal.aborted) {
        logger.debug({ err: error }, `Can't upload ${path} in advance: ${messageOf(error)}`);
      }
    }
    // Force a full scan next time, because the master may have deleted the table in the meantime.
    this.#seen = [];
  }
}
