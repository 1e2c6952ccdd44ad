import { posix } from "node:path";
import { walNumber, type FileChange } from "./file-changes.ts";
import type { Sync } from "./sync-listener.ts";

/** The usual time between two ticks. Each tick compares the master's changes with its syncs. */
export const TICK_MS = 1000;
const TICK_MS_PER_FILE = 0.2;
/**
 * After this many ticks in which a sync was expected and none came, the library counts as missing.
 */
const SILENT_TICKS_MAX = 10;
/** The lapses after which a file is unprotected. With fewer, it may be written only once. */
const LAPSES_MIN = 3;
/**
 * A file's lapses are forgotten after this many ticks with synced writes and no new lapse of it.
 */
const CLEAN_TICKS = 30;
/** The limit on remembered files, because any local user can report syncs. */
const SUSPECTS_MAX = 1000;

/**
 * Returns the pause in ms between two scans of this many files: a second, or more for very many.
 */
export function tickMsFor(files: number): number {
  return Math.max(TICK_MS, TICK_MS_PER_FILE * files);
}

/** What the sidecar has observed at one tick. */
export interface Tick {
  /** The files that were written since the last tick. */
  readonly changes: readonly FileChange[];
  /** The health check has succeeded, or there is none. */
  readonly isServing: boolean;
  /** No MANIFEST has changed yet. RocksDB writes a new one after it has replayed the WALs. */
  readonly isOpening: boolean;
}

/** What the master's syncs show about its writes, and which files lack protection. */
export interface SyncVerdict {
  readonly reason:
    | "OnSync"
    | "MasterStarting"
    | "NoSyncYet"
    | "LibraryNotLoaded"
    | "NeverSyncs"
    | "WritesOutside";
  readonly files: readonly string[];
}

/** What happened between two ticks. */
class Period {
  /** What was synced, as keys from `keysOf`. */
  readonly synced = new Set<bigint | string>();
  /** The paths of synced files outside the data directory. */
  readonly outside = new Set<string>();
  changes: readonly FileChange[] = [];
  /** A mapping was synced. That counts as a write, which the file's time may not show. */
  hasMappedWrite = false;
  /** A sync has returned to the master. */
  hasReturned = false;
}

/** The key for a sync of all files, as with `syncfs`. */
const ALL = "/";

/** A file or directory with recent lapses. */
interface Suspect {
  readonly path: string;
  readonly reason: "NeverSyncs" | "WritesOutside";
  readonly lapses: number;
  cleanTicks: number;
}

/**
 * Collects proof that the master syncs what it writes, and that its syncs reach the sidecar.
 *
 * Ticks divide time into periods of about a second. A "lapse" is a change of a replicated file
 * without a sync of that file in the same period or an adjacent one. So each period is judged one
 * tick late. The sync of a file outside the data directory is a lapse, too. A period with a synced
 * write and no lapse proves protection, until the next lapse.
 */
export class SyncEvidence {
  /** The keys of each sync that has not returned yet. */
  readonly #waiting = new Set<readonly (bigint | string)[]>();
  readonly #suspects = new Map<string, Suspect>();
  #before = new Period();
  /** The period that the next tick judges. It lies between `#before` and `#current`. */
  #judged = new Period();
  #current = new Period();
  #hasSynced: boolean;
  #silentTicks = 0;
  #isProven = false;
  /** Files with a lapse since the last proof. */
  #lapsed: readonly string[] = [];

  /** Pass `hasSynced` if a sync has already reached the sidecar since the master's last start. */
  constructor(hasSynced = false) {
    this.#hasSynced = hasSynced;
  }

  /**
   * Records the start of a sync, where undefined means a sync of all files. Returns a function to
   * call when the sync has returned to the master.
   */
  recordSync(sync: Sync | undefined): () => void {
    this.#hasSynced = true;
    const period = this.#current;
    if (sync?.place === "Outside" && sync.kind !== "Directory") {
      if (period.outside.size < SUSPECTS_MAX) period.outside.add(sync.path);
    } else if (sync?.place === "Replicated" && sync.kind === "Mapping") {
      period.hasMappedWrite = true;
    }

    const keys = keysOf(sync);
    for (const key of keys) period.synced.add(key);
    this.#waiting.add(keys);
    return () => {
      this.#waiting.delete(keys);
      this.#current.hasReturned = true;
    };
  }

  /** Returns whether any sync has reached the sidecar. */
  get hasSynced(): boolean {
    return this.#hasSynced;
  }

  /**
   * Returns whether syncs are waiting and none has returned since the last call or tick, and resets
   * that flag. If so, skip the tick: the master waits for the bucket, and may sync its other
   * changes afterward.
   */
  takeIsStalled(): boolean {
    const isStalled = this.#waiting.size > 0 && !this.#current.hasReturned;
    this.#current.hasReturned = false;
    return isStalled;
  }

  /**
   * Checks whether the master has synced the files that the previous call reported as changed, and
   * updates `verdict`. Keeps `changes` for the next call, but only while the master serves. Also
   * counts the ticks after which a master without any sync is reported as `LibraryNotLoaded`. Call
   * it every `TICK_MS`.
   */
  tick({ changes, isServing, isOpening }: Tick): void {
    const before = this.#before;
    const judged = this.#judged;
    const after = this.#current;
    const isSynced = (key: bigint | string): boolean =>
      [before, judged, after].some(({ synced }) => synced.has(key) || synced.has(ALL));
    this.#judge(judged, isSynced);

    if (isServing && (!isOpening || changes.some(({ isWal }) => isWal))) this.#silentTicks++;

    // No client depends on what the master does before it serves.
    this.#judged = isServing ? Object.assign(after, { changes }) : new Period();
    this.#before = isServing ? judged : after;
    this.#current = new Period();
    for (const key of [...this.#waiting].flat()) this.#current.synced.add(key);
  }

  /**
   * Finds the lapses of a period, such as changes without a sync. Updates the count of lapses for
   * each file, and whether protection is proven.
   */
  #judge(period: Period, isSynced: (key: bigint | string) => boolean): void {
    const lapses = new Map<string, Pick<Suspect, "path" | "reason">>();
    let hasSyncedWrite = period.hasMappedWrite;
    for (const { path, inode, isWal, isNew } of period.changes) {
      const directory = posix.dirname(path);
      if (isSynced(isWal ? directory : inode)) {
        // A new extra file proves nothing, because it may be a marker from the master's start.
        hasSyncedWrite ||= isWal || !isNew;
      } else {
        // WALs and new files count for their directory, because each name may occur only once.
        lapses.set(isWal || isNew ? `${directory}/` : path, { path, reason: "NeverSyncs" });
      }
    }

    for (const path of period.outside) {
      lapses.set(`${posix.dirname(path)}//`, { path, reason: "WritesOutside" });
    }

    for (const [key, suspect] of this.#suspects) {
      if (hasSyncedWrite && ++suspect.cleanTicks > CLEAN_TICKS) this.#suspects.delete(key);
    }
    for (const [key, lapse] of lapses) {
      const known = this.#suspects.get(key);
      if (known !== undefined || this.#suspects.size < SUSPECTS_MAX) {
        this.#suspects.set(key, { ...lapse, lapses: (known?.lapses ?? 0) + 1, cleanTicks: 0 });
      }
    }

    if (lapses.size === 0 && !hasSyncedWrite) return;
    this.#isProven = lapses.size === 0;
    this.#lapsed = [...lapses.values()].map(({ path }) => path);
  }

  /**
   * Returns `OnSync` if the master was seen to sync its writes. Otherwise returns why that is not
   * proven, with the files that it changed without a sync or synced outside the data directory.
   */
  get verdict(): SyncVerdict {
    if (!this.#hasSynced) {
      const isSilent = this.#silentTicks >= SILENT_TICKS_MAX;
      return { reason: isSilent ? "LibraryNotLoaded" : "MasterStarting", files: [] };
    }

    const repeated = [...this.#suspects.values()].filter(({ lapses }) => lapses >= LAPSES_MIN);
    const reason = repeated[0]?.reason;
    if (reason === undefined) {
      return { reason: this.#isProven ? "OnSync" : "NoSyncYet", files: this.#lapsed };
    }

    const files = repeated.filter((each) => each.reason === reason).map(({ path }) => path);
    return { reason, files: [...new Set(files)] };
  }
}

/**
 * Returns the keys by which a sync is matched with changes: the directory for a WAL, the inode for
 * another replicated file, and `ALL` for a sync of all files. Other syncs have no key.
 */
function keysOf(sync: Sync | undefined): (bigint | string)[] {
  if (sync === undefined) return [ALL];
  if (sync.place !== "Replicated") return [];
  return walNumber(sync.path) === undefined ? [sync.inode] : [posix.dirname(sync.path)];
}
