import { posix } from "node:path";
import { walNumber, type FileChange } from "./file-changes.ts";
import type { Sync } from "./sync-listener.ts";

export const TICK_MS = 1000;
const TICK_MS_PER_FILE = 0.2;
/** Ticks without a sync that must have come before the library counts as not loaded. */
const SILENT_TICKS_MAX = 10;
/** A file that breaks the rule in fewer ticks may be one that the master writes only once. */
const LAPSES_MIN = 3;
/** After so many ticks with synced writes and without a lapse, writes don't depend on a file. */
const CLEAN_TICKS = 30;
/** Any local user can name files. */
const SUSPECTS_MAX = 1000;

/** The pause between two comparisons of so many files. */
export function tickMsFor(files: number): number {
  return Math.max(TICK_MS, TICK_MS_PER_FILE * files);
}

export interface Tick {
  /** Since the last tick. */
  readonly changes: readonly FileChange[];
  /** The health check has succeeded, or there is none. */
  readonly isServing: boolean;
  /** No MANIFEST has changed yet. RocksDB writes a new one after it has replayed the WALs. */
  readonly isOpening: boolean;
}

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
  /** Inodes, and the directories of WALs. `syncfs` adds `ALL`. */
  readonly synced = new Set<bigint | string>();
  readonly outside = new Set<string>();
  changes: readonly FileChange[] = [];
  /** The time of a mapped file doesn't show each change. */
  hasMappedWrite = false;
  hasReturned = false;
}

const ALL = "/";

interface Suspect {
  readonly path: string;
  readonly reason: "NeverSyncs" | "WritesOutside";
  readonly lapses: number;
  cleanTicks: number;
}

/**
 * Collects proof that the master syncs what it writes, and that its syncs reach the sidecar
 * (docs/decisions/0032). A lapse is a change of a replicated file without a sync of that file in
 * the same tick or one next to it, or the sync of a file outside the data directory. Proof is a
 * tick with a synced write and no lapse, and each lapse ends it.
 */
export class SyncEvidence {
  /** What the syncs that have not returned are about. */
  readonly #waiting = new Set<readonly (bigint | string)[]>();
  readonly #suspects = new Map<string, Suspect>();
  #before = new Period();
  #judged = new Period();
  #current = new Period();
  #hasSynced: boolean;
  #silentTicks = 0;
  #isProven = false;
  /** Files with a lapse since the last proof. */
  #lapsed: readonly string[] = [];

  /** `hasSynced`: a sync of this run of the master has reached the sidecar before. */
  constructor(hasSynced = false) {
    this.#hasSynced = hasSynced;
  }

  /** A sync has begun. Call the result when it has returned. */
  began(sync: Sync | undefined): () => void {
    this.#hasSynced = true;
    const period = this.#current;
    if (sync?.place === "Outside" && sync.kind !== "Directory") {
      if (period.outside.size < SUSPECTS_MAX) period.outside.add(sync.path);
    } else if (sync?.place === "Replicated" && sync.kind === "Mapping")
      period.hasMappedWrite = true;
    const keys = keysOf(sync);
    for (const key of keys) period.synced.add(key);
    this.#waiting.add(keys);
    return () => {
      this.#waiting.delete(keys);
      this.#current.hasReturned = true;
    };
  }

  /** Has any sync reached the sidecar? */
  get hasSynced(): boolean {
    return this.#hasSynced;
  }

  /** The master waits for the bucket, and may sync its other changes afterwards. Don't tick. */
  takeIsStalled(): boolean {
    const isStalled = this.#waiting.size > 0 && !this.#current.hasReturned;
    this.#current.hasReturned = false;
    return isStalled;
  }

  /** Call it every `TICK_MS`. */
  tick({ changes, isServing, isOpening }: Tick): void {
    const [before, judged, after] = [this.#before, this.#judged, this.#current];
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

  #judge(period: Period, isSynced: (key: bigint | string) => boolean): void {
    const lapses = new Map<string, Pick<Suspect, "path" | "reason">>();
    let hasSyncedWrite = period.hasMappedWrite;
    for (const { path, inode, isWal, isNew } of period.changes) {
      const directory = posix.dirname(path);
      // A new extra file that is synced may be a marker from the start.
      if (isSynced(isWal ? directory : inode)) hasSyncedWrite ||= isWal || !isNew;
      // WALs and new files count for their directory, because each name may occur only once.
      else lapses.set(isWal || isNew ? `${directory}/` : path, { path, reason: "NeverSyncs" });
    }
    for (const path of period.outside)
      lapses.set(`${posix.dirname(path)}//`, { path, reason: "WritesOutside" });
    for (const [key, suspect] of this.#suspects)
      if (hasSyncedWrite && ++suspect.cleanTicks > CLEAN_TICKS) this.#suspects.delete(key);
    for (const [key, lapse] of lapses) {
      const known = this.#suspects.get(key);
      if (known !== undefined || this.#suspects.size < SUSPECTS_MAX)
        this.#suspects.set(key, { ...lapse, lapses: (known?.lapses ?? 0) + 1, cleanTicks: 0 });
    }
    if (lapses.size === 0 && !hasSyncedWrite) return;
    this.#isProven = lapses.size === 0;
    this.#lapsed = [...lapses.values()].map(({ path }) => path);
  }

  get verdict(): SyncVerdict {
    if (!this.#hasSynced) {
      const isSilent = this.#silentTicks >= SILENT_TICKS_MAX;
      return { reason: isSilent ? "LibraryNotLoaded" : "MasterStarting", files: [] };
    }
    const repeated = [...this.#suspects.values()].filter(({ lapses }) => lapses >= LAPSES_MIN);
    const reason = repeated[0]?.reason;
    if (reason === undefined)
      return { reason: this.#isProven ? "OnSync" : "NoSyncYet", files: this.#lapsed };
    const files = repeated.filter((each) => each.reason === reason).map(({ path }) => path);
    return { reason, files: [...new Set(files)] };
  }
}

function keysOf(sync: Sync | undefined): (bigint | string)[] {
  if (sync === undefined) return [ALL];
  if (sync.place !== "Replicated") return [];
  return walNumber(sync.path) === undefined ? [sync.inode] : [posix.dirname(sync.path)];
}
