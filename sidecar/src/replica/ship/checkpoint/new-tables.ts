import type { Clock } from "../../../base/clock.ts";
import { Notify } from "../../../base/concurrency/notify.ts";
import { pause } from "../../../base/concurrency/scope.ts";
import { messageOf } from "../../../base/errors.ts";
import type { FileStat, FileSystem } from "../../../base/file-system.ts";
import type { Logger } from "../../../base/logger.ts";
import type { ImagePath } from "../../../log/format/entry.ts";
import { hasOnlyBlockBasedTables } from "../../disk/database/newest-options.ts";
import { identityOf } from "../../disk/file-digests.ts";
import { settledAfterMs, type Listings } from "../../disk/files/listing.ts";
import { hasFooter } from "../../disk/table-damage.ts";
import type { ShippedDatabase } from "../source/shipped-database.ts";
import type { ShippedImage } from "../source/shipped-image.ts";
import type { UploadStatus } from "./checkpoint-types.ts";
import type { Uploader } from "./uploader.ts";

const CHECK_MS = 200;
const TABLE_NAME = /^\d+\.(sst|blob)$/;

export interface NewTablesDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly listings: Listings;
  readonly shipped: ShippedImage;
  readonly uploader: Uploader;
  readonly databases: () => readonly ShippedDatabase[];
}

interface NewTable {
  readonly database: ShippedDatabase;
  readonly name: string;
  readonly local: string;
  readonly stat: FileStat;
  /** When `stat` was first seen, monotonic. */
  readonly sinceMs: number;
  /** The MANIFEST has named it. */
  wasLive: boolean;
  /** `Tried`: a checkpoint repeats an upload that has failed, and reports why. */
  state: "Growing" | "Finished" | "Tried" | "Obsolete";
}

/**
 * Uploads the tables that the image lacks, as soon as the master has written them. A compaction
 * names its outputs only at its end, so that includes files that no MANIFEST names yet. It holds no
 * links, and no checkpoint depends on it: one only finds less to upload.
 */
export class NewTables {
  readonly #backlogBytesMax: number;
  readonly #deps: NewTablesDeps;
  readonly #changed = new Notify();
  readonly #uploads = new Set<Promise<void>>();
  /** In the order in which they appeared. */
  readonly #tables = new Map<ImagePath, NewTable>();
  /** Files on the disk that the image has, or has had. An iterator can keep them for long. */
  #shipped = new Set<ImagePath>();
  /** Of each MANIFEST when the last round ended. A newer one may be read only in part. */
  #generations = new Map<ShippedDatabase, number>();
  /** What the last check has seen of each database. */
  #seen: readonly unknown[] = [];

  constructor(backlogBytesMax: number, deps: NewTablesDeps) {
    this.#backlogBytesMax = backlogBytesMax;
    this.#deps = deps;
  }

  get status(): UploadStatus {
    const { running, progress } = this.#deps.uploader;
    const plannedBytes = running === undefined ? 0 : running.totalBytes - running.doneBytes;
    // A checkpoint that WAL waits for may have tables that no check has seen.
    const tableLagBytes = Math.max(plannedBytes, this.#lagBytes);
    const isFirst = this.#deps.shipped.files.size === 0 && plannedBytes > 0;
    return {
      tableLagBytes,
      tableSecondsLeft: tableLagBytes > 0 ? progress.secondsFor(tableLagBytes) : undefined,
      firstUpload: isFirst && running !== undefined ? { ...running } : undefined,
      uploadedBytes: progress.bytes,
    };
  }

  /** Bytes that the bucket lacks. */
  get #lagBytes(): number {
    let bytes = 0;
    for (const [file, { state, stat }] of this.#tables) {
      const isNeeded = state !== "Obsolete" && !this.#deps.shipped.files.has(file);
      if (isNeeded && !this.#deps.uploader.has(stat)) bytes += stat.size;
    }
    return bytes;
  }

  /** Call it after each round, which has read the MANIFESTs. */
  roundEnded(): void {
    this.#generations = new Map(this.#deps.databases().map((it) => [it, it.manifest.generation]));
    this.#changed.notify();
  }

  /** Until `signal` aborts. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, logger } = this.#deps;
    let since = 0;
    do {
      try {
        await this.#changed.wait(signal, since);
        since = this.#changed.count;
        await this.#check(signal);
        this.#start(signal);
      } catch (error) {
        // The rounds read the same files, and report what lasts.
        if (!signal.aborted)
          logger.debug({ err: error }, `Can't find new tables: ${messageOf(error)}`);
      }
    } while (await pause(clock, CHECK_MS, signal));
    await Promise.all(this.#uploads);
  }

  async #check(signal: AbortSignal): Promise<void> {
    const { listings, databases, uploader } = this.#deps;
    const present = databases().filter(({ isGone, replaced }) => !isGone && !replaced);
    const seen: unknown[] = [];
    for (const { location, manifest, manifestCommits } of present)
      seen.push(await listings.list(location.path), manifest.wholeEnd, manifestCommits);
    const isSame = seen.length === this.#seen.length && seen.every((it, i) => it === this.#seen[i]);
    const isGrowing = [...this.#tables.values()].some(({ state }) => state === "Growing");
    if (isSame && !isGrowing) return;
    const found = { tables: new Set<ImagePath>(), shipped: new Set<ImagePath>() };
    for (const database of present) if (!(await this.#find(database, found, signal))) return;
    for (const file of this.#tables.keys()) if (!found.tables.has(file)) this.#tables.delete(file);
    this.#shipped = found.shipped;
    const needed = [...this.#tables.values()].filter(({ state }) => state !== "Obsolete");
    uploader.keepOnly(needed.map(({ stat }) => stat));
    this.#seen = seen;
  }

  /** False: a round is reading a new MANIFEST. */
  async #find(
    database: ShippedDatabase,
    found: Record<"tables" | "shipped", Set<ImagePath>>,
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
      const [file, isLive] = [database.imagePath(name), live.has(Number.parseInt(name, 10))];
      if (shipped.files.has(file) || (this.#shipped.has(file) && !isLive)) {
        found.shipped.add(file);
        continue;
      }
      const table = await this.#measure(database, name, isLive);
      if (table === undefined) continue;
      found.tables.add(file);
      this.#tables.set(file, table);
    }
    return true;
  }

  /** Undefined: the file is gone. */
  async #measure(
    database: ShippedDatabase,
    name: string,
    isLive: boolean,
  ): Promise<NewTable | undefined> {
    const { fs, clock } = this.#deps;
    const known = this.#tables.get(database.imagePath(name));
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
    // An ingestion may write into a finished table. Its digest is cached, so that must show.
    const isSettled = sinceMs - table.sinceMs >= settledAfterMs(stat.modifiedNs);
    if (isLive || (isSettled && (await hasFooter(fs, local, stat.size)))) table.state = "Finished";
    return table;
  }

  #start(signal: AbortSignal): void {
    const { uploader, shipped } = this.#deps;
    // A checkpoint comes first.
    if (signal.aborted || uploader.running !== undefined) return;
    if (this.#uploads.size >= uploader.parallel || this.#lagBytes <= this.#backlogBytesMax) return;
    for (const [file, table] of this.#tables) {
      if (table.state !== "Finished" || shipped.files.has(file)) continue;
      table.state = "Tried";
      const upload = this.#upload(file, table, signal).finally(() => {
        this.#uploads.delete(upload);
        this.#start(signal);
      });
      if (this.#uploads.add(upload).size >= uploader.parallel) return;
    }
  }

  async #upload(path: ImagePath, table: NewTable, signal: AbortSignal): Promise<void> {
    const { fs, uploader, logger } = this.#deps;
    const { database, name: file, local, stat } = table;
    try {
      const isBlockBased = await hasOnlyBlockBasedTables(fs, database.location.path);
      const checked = { path, isBlockBased };
      await uploader.one({ folder: database.name, file, local, stat, checked }, signal);
    } catch (error) {
      if (!signal.aborted)
        logger.debug({ err: error }, `Can't upload ${path} in advance: ${messageOf(error)}`);
    }
    // The master may have deleted it in the meantime.
    this.#seen = [];
  }
}
