import type { Clock } from "../../../base/clock.ts";
import { hasCode } from "../../../base/errors.ts";
import type { DirectoryEntry, FileStat, FileSystem } from "../../../base/file-system.ts";

/**
 * How long the modification time of a directory must stay the same before its listing is cached.
 * File systems record this time in steps, so a later change may leave it as it is. The steps take
 * up to 10 ms on Linux, or whole seconds in old formats: 2 s on FAT.
 */
const SETTLED_MS = 100;
const SETTLED_WHOLE_SECONDS_MS = 2_100;
const SECOND_NS = 1_000_000_000n;

/**
 * Returns how many milliseconds after `modifiedNs` a further change is sure to show in the
 * modification time. A time in whole seconds suggests a file system with coarse times, and gives a
 * longer wait.
 */
export function settledAfterMs(modifiedNs: bigint): number {
  return modifiedNs % SECOND_NS === 0n ? SETTLED_WHOLE_SECONDS_MS : SETTLED_MS;
}

/**
 * Returns the time from which a further change of a file is sure to show in its modification time,
 * in milliseconds since 1970.
 */
export function settledAtMs(modifiedNs: bigint): number {
  return Number(modifiedNs / 1_000_000n) + settledAfterMs(modifiedNs);
}

interface Cached {
  readonly modifiedNs: bigint;
  readonly inode: bigint;
  readonly firstSeenMs: number;
  readonly entries: readonly DirectoryEntry[];
  /**
   * The modification time had settled when the entries were read, so they are valid until it
   * changes.
   */
  trusted: boolean;
}

/**
 * Caches directory listings as long as the directory doesn't change. Usually a listing costs one
 * `stat`.
 */
export class Listings {
  readonly #fs: FileSystem;
  readonly #clock: Clock;
  readonly #cache = new Map<string, Cached>();

  constructor(fs: FileSystem, clock: Clock) {
    this.#fs = fs;
    this.#clock = clock;
  }

  /**
   * Returns the current entries of `directory`, or an empty list if it doesn't exist. A cached
   * listing is returned as the same array each time. Pass the directory's `stat` if you have just
   * read it.
   */
  async list(directory: string, stat?: FileStat): Promise<readonly DirectoryEntry[]> {
    const listed = await this.#list(directory, stat ?? (await this.#fs.stat(directory)));
    if (listed === undefined) this.#cache.delete(directory);
    return listed ?? [];
  }

  /**
   * Drops the cached listings of all other directories. Does nothing unless the cache has more
   * directories than are given.
   */
  keepOnly(directories: readonly string[]): void {
    if (this.#cache.size <= directories.length) return;
    const kept = new Set(directories);
    for (const directory of this.#cache.keys()) {
      if (!kept.has(directory)) this.#cache.delete(directory);
    }
  }

  /**
   * Returns a directory's cached entries if they are sure to be current, or else reads and caches
   * them. Undefined if the path is not a directory.
   */
  async #list(
    directory: string,
    stat: FileStat | undefined,
  ): Promise<readonly DirectoryEntry[] | undefined> {
    if (stat?.kind !== "directory") return undefined;

    const nowMs = this.#clock.monotonicMs();
    const cached = this.#cache.get(directory);
    const same =
      cached !== undefined && cached.modifiedNs === stat.modifiedNs && cached.inode === stat.inode;
    if (same && cached.trusted) return cached.entries;

    const firstSeenMs = same ? cached.firstSeenMs : nowMs;
    const entries = await this.#fs.list(directory).catch(async (error: unknown) => {
      if (hasCode(error, "FileNotFound")) return undefined;
      // In a pod, a starting master puts its LOCK file in the place of a directory.
      if ((await this.#fs.stat(directory))?.kind === "file") return undefined;
      throw error;
    });
    // The directory was deleted after `stat`.
    if (entries === undefined) return undefined;

    this.#cache.set(directory, {
      modifiedNs: stat.modifiedNs,
      inode: stat.inode,
      firstSeenMs,
      entries,
      trusted: nowMs - firstSeenMs >= settledAfterMs(stat.modifiedNs),
    });
    return entries;
  }
}
