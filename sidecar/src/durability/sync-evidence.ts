/** Ticks without a sync that must have come before the library counts as not loaded. */
const SILENT_TICKS_MAX = 10;
/** How many of the last ticks in which the WAL grew are considered. */
const GROWING_TICKS = 10;
/**
 * If fewer of them had a sync, the master doesn't sync its writes. A few syncs prove nothing,
 * because RocksDB itself syncs some WALs when it starts a new one.
 */
const SYNCED_TICKS_MIN = 3;

/** WAL bytes that were shipped, by database. */
export type WalBytes = ReadonlyMap<string, number>;

interface Tick {
  readonly walBytes: WalBytes;
  /** The health check has succeeded, or there is none. */
  readonly isServing: boolean;
  /** No MANIFEST has changed yet. RocksDB writes a new one after it has replayed the WALs. */
  readonly isOpening: boolean;
}

/**
 * Collects proof that the master's syncs reach the sidecar. RocksDB syncs a MANIFEST whenever it
 * opens a database, so a master that serves and has synced nothing runs without the library. That
 * the library was loaded would prove less, because a shell that starts the master loads it, too.
 *
 * That holds for each database, because a process that the master has started may write one. But a
 * master may sync the writes of only one database and recover the others from it.
 */
export class SyncEvidence {
  /** Databases whose MANIFEST was synced since the master started, by directory. */
  readonly #seen = new Set<string>();
  /** Databases whose WAL has grown since then. */
  readonly #grown = new Set<string>();
  #silentTicks = 0;
  /** Syncs of a WAL that have not returned. */
  #waiting = 0;
  /** A WAL was synced since the master started. */
  #hasSynced = false;
  /** A WAL was synced since the last tick. */
  #isSynced = false;
  #walBytes: WalBytes = new Map();
  /** Whether there was a sync, for each of the last ticks in which the WAL grew. */
  #growing: boolean[] = [];

  /** The master starts. */
  restart(): void {
    this.#seen.clear();
    this.#grown.clear();
    this.#silentTicks = 0;
    this.#isSynced = false;
    this.#hasSynced = false;
    this.#growing = [];
    // What the last run wrote may be shipped only now.
    this.#walBytes = new Map();
  }

  /** A sync of this file has begun. Call the result when it has returned. */
  began(directory: string, name: string): () => void {
    // WALs can have a directory of their own, which isn't another database.
    if (name.startsWith("MANIFEST-") && !this.#seen.has(directory)) {
      this.#silentTicks = 0;
      this.#seen.add(directory);
    }
    if (!name.endsWith(".log")) return () => undefined;
    this.#waiting++;
    return () => {
      this.#waiting--;
      this.#isSynced = true;
      this.#hasSynced = true;
    };
  }

  /** Has the master synced a MANIFEST since it started? */
  get hasSeenDatabase(): boolean {
    return this.#seen.size > 0;
  }

  /** Call it once per second. */
  tick({ walBytes, isServing, isOpening }: Tick): void {
    const growing = [...walBytes.keys()].filter(
      (database) => (walBytes.get(database) ?? 0) > (this.#walBytes.get(database) ?? Infinity),
    );
    for (const database of growing) this.#grown.add(database);
    // Paths are not compared, because the master may see the directories under other names.
    const isSilent =
      (this.#seen.size === 0 && !isOpening) ||
      (growing.length > 0 && this.#grown.size > this.#seen.size);
    if (isServing && isSilent) this.#silentTicks++;
    if (growing.length > 0)
      this.#growing = [...this.#growing, this.#isSynced || this.#waiting > 0].slice(-GROWING_TICKS);
    this.#walBytes = walBytes;
    this.#isSynced = false;
  }

  get protection(): "OnSync" | "MasterStarting" | "NoSyncYet" | "LibraryNotLoaded" | "NeverSyncs" {
    if (this.#silentTicks >= SILENT_TICKS_MAX) return "LibraryNotLoaded";
    if (this.#seen.size === 0) return "MasterStarting";
    const synced = this.#growing.filter((isSynced) => isSynced).length;
    if (this.#growing.length === GROWING_TICKS && synced < SYNCED_TICKS_MIN) return "NeverSyncs";
    const isProven = this.#hasSynced || synced > 0 || this.#growing.length === 0;
    return isProven ? "OnSync" : "NoSyncYet";
  }
}
