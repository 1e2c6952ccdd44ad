import type { Clock } from "../../base/clock.ts";
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import type { Logger } from "../../base/logger.ts";
import type { ListedObject } from "../../bucket/bucket.ts";
import type { Snapshot } from "../../log/format/snapshot.ts";
import { backupId, compareBackups, type BackupPosition } from "../../replica/restore/backup-id.ts";
import { bytesIn, isReadable, partsIn } from "../../replica/restore/backup-store.ts";
import type { BackupStore, ListedBackup } from "../../replica/restore/backup-store.ts";
import { listedFault } from "../../replica/verify/object-fault.ts";
import { uploadsAfter } from "./backup-objects.ts";
import { endStalledRuns } from "./backup-runs.ts";

export const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
/** A restore or a drill of `latest` only reads, so its backup must stay for as long as it takes. */
const RESTORE_BYTES_PER_MS = 20_000;
const PARALLEL_DELETES = 8;

/** How many periods keep their last backup. Periods without a backup don't count. */
export interface KeepConfig {
  readonly daily: number;
  readonly weekly: number;
  readonly monthly: number;
}

export interface RetentionDeps {
  readonly store: BackupStore;
  readonly clock: Clock;
  readonly logger: Logger;
}

export interface Expiry {
  /** Undefined: no backup expires. */
  readonly keep: KeepConfig | undefined;
  /** Also expire the backups that stay only because they are recent. */
  readonly dropsRecent?: boolean;
  /**
   * Tells which uploads of failed runs a later run may still use. It must read the end of the log.
   * Undefined: all of them.
   */
  readonly findWanted?: (signal: AbortSignal) => Promise<(key: string) => boolean>;
}

export interface Freed {
  /** The IDs of the backups that were deleted. */
  readonly expired: readonly string[];
  /** Of the objects that were deleted. */
  readonly freedBytes: number;
}

/** In UTC. Weeks begin on Monday, and 1970 began on a Thursday. */
const PERIODS: readonly (readonly [keyof KeepConfig, (wallMs: number) => number | string])[] = [
  ["daily", (wallMs) => Math.floor(wallMs / DAY_MS)],
  ["weekly", (wallMs) => Math.floor((wallMs / DAY_MS + 3) / 7)],
  ["monthly", (wallMs) => new Date(wallMs).toISOString().slice(0, -17)],
];

/**
 * Deletes the expired backups, then the objects that no backup needs. It writes nothing, so it
 * works in a full store. Does nothing and returns undefined while a run is in progress.
 */
export async function freeSpace(
  deps: RetentionDeps,
  expiry: Expiry,
  signal: AbortSignal,
): Promise<Freed | undefined> {
  const { store, clock, logger } = deps;
  const { bucket } = store;
  const objects = await store.listObjects(signal);
  const isWanted = (await expiry.findWanted?.(signal)) ?? (() => true);
  // A run that begins after the next two steps builds on this backup, or on a later one. A run that
  // has ended before them is in the listing that follows.
  const newest = (await store.listSnapshots(signal)).at(-1)?.position;
  if (!(await endStalledRuns({ bucket, clock, logger }, signal))) return undefined;
  const backups = await store.list(signal);
  const isKept = retentionOf(backups, expiry, clock);
  const needed = new Set<string>();
  const expired: string[] = [];
  let [isNeededKnown, hasComplete] = [true, false];
  for await (const [backup, snapshot] of store.readEach(backups.toReversed(), signal)) {
    const { key, name, position } = backup;
    if (!isReadable(snapshot)) {
      if (snapshot === undefined) continue;
      isNeededKnown = false;
      logger.warn(
        { key },
        `${snapshot.message} No object is deleted in ${bucket.url} until you repair this backup, or run \`metamaster backup delete ${position === undefined ? name : backupId(position)}\`.`,
      );
      continue;
    }
    const stays =
      position === undefined ||
      isKept(backup, position, snapshot) ||
      compareBackups(position, newest) >= 0 ||
      !hasComplete;
    if (position !== undefined) hasComplete ||= isComplete(snapshot, objects);
    if (stays) for (const part of partsIn(snapshot)) needed.add(part.key);
    else {
      await bucket.delete(key, { signal });
      expired.unshift(backupId(position));
    }
  }
  const resumable = uploadsAfter(newest);
  const unused = [...objects.values()].filter(
    ({ key }) => isNeededKnown && !needed.has(key) && !(key.startsWith(resumable) && isWanted(key)),
  );
  await eachParallel(unused, PARALLEL_DELETES, signal, ({ key }, inner) =>
    bucket.delete(key, { signal: inner }),
  );
  return { expired, freedBytes: unused.reduce((sum, { size }) => sum + size, 0) };
}

export function isComplete(snapshot: Snapshot, listed: ReadonlyMap<string, ListedObject>): boolean {
  return partsIn(snapshot).every((part) => listedFault(part, listed.get(part.key)) === undefined);
}

/** Call the result for each backup without a name, newest first. */
function retentionOf(
  backups: readonly ListedBackup[],
  { keep, dropsRecent = false }: Expiry,
  clock: Clock,
): (backup: ListedBackup, position: BackupPosition, snapshot: Snapshot) => boolean {
  if (keep === undefined) return () => true;
  // A backup has an age only if both this machine's clock and the store's say so.
  const storeMs = backups.reduce((most, { modifiedMs }) => Math.max(most, modifiedMs), -Infinity);
  const nowMs = Math.min(clock.wallMs(), storeMs);
  // False for NaN, when the store reports no times.
  const isOlder = (modifiedMs: number, ms: number): boolean => modifiedMs < nowMs - ms;
  const periods = PERIODS.map(([name, of]) => ({ of, count: keep[name], seen: new Set() }));
  const [hours, timelines] = [new Set<number>(), new Set<number>()];
  let replacedMs = Infinity;
  return ({ modifiedMs }, { timeline }, snapshot) => {
    // The last backup of an earlier timeline may have writes that the recovered cluster lacks.
    let isKept = isFirst(timelines, timeline);
    for (const { of, count, seen } of periods)
      if (seen.size < count && isFirst(seen, of(snapshot.wallTimeMs))) isKept = true;
    const restoreMs = Math.min(DAY_MS, Math.max(HOUR_MS, bytesIn(snapshot) / RESTORE_BYTES_PER_MS));
    const isLastOfHour = isFirst(hours, Math.floor(snapshot.wallTimeMs / HOUR_MS));
    const isRecent =
      !isOlder(Math.max(modifiedMs, replacedMs), restoreMs) ||
      (isLastOfHour && !isOlder(modifiedMs, DAY_MS));
    replacedMs = Math.min(replacedMs, modifiedMs);
    return isKept || (isRecent && !dropsRecent);
  };
}

function isFirst<T>(seen: Set<T>, value: T): boolean {
  return seen.size < seen.add(value).size;
}
