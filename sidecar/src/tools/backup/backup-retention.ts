import type { Clock } from "../../base/clock.ts";
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import type { Logger } from "../../base/logger.ts";
import type { ListedObject } from "../../bucket/bucket.ts";
import type { Snapshot } from "../../log/format/snapshot.ts";
import {
  backupId,
  backupKey,
  compareBackups,
  type BackupPosition,
} from "../../replica/restore/backup-id.ts";
import { bytesIn, isReadable, partsIn } from "../../replica/restore/backup-store.ts";
import type {
  BackupStore,
  ListedBackup,
  ListedSnapshot,
} from "../../replica/restore/backup-store.ts";
import { listedFault } from "../../replica/verify/object-fault.ts";
import { uploadsAfter } from "./backup-objects.ts";
import { endStalledRuns, type RunsCheck } from "./backup-runs.ts";

export const HOUR_MS = 3_600_000;
export const DAY_MS = 24 * HOUR_MS;
/** A restore or a drill of `latest` only reads, so its backup must stay for as long as it takes. */
const RESTORE_BYTES_PER_MS = 20_000;
const PARALLEL_DELETES = 8;
const DELETES_PER_CHECK = 100;

/** How many periods keep their last backup. Periods without a backup don't count. */
export interface KeepConfig {
  readonly daily: number;
  readonly weekly: number;
  readonly monthly: number;
}

/** A cluster's `keep` counts only for the backups of its own timeline. */
export interface Keep extends KeepConfig {
  readonly timeline: number;
}

export interface RetentionDeps {
  readonly store: BackupStore;
  readonly clock: Clock;
  readonly logger: Logger;
}

export interface Expiry extends RunsCheck {
  /** Undefined: no backup expires. */
  readonly keep: Keep | undefined;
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

export interface Swept extends Freed {
  /** The name or ID of a backup that can't be read. No object is deleted then. */
  readonly unreadable: string | undefined;
}

/** What was there before a moment at which no other run had a marker. */
export interface Survey {
  readonly objects: ReadonlyMap<string, ListedObject>;
  readonly newest: ListedSnapshot | undefined;
  readonly isWanted: (key: string) => boolean;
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
): Promise<Swept | undefined> {
  const found = await survey(deps, expiry, signal);
  return found && (await sweep(deps, expiry, found, signal));
}

/** The first half of `freeSpace`. Runs may begin after it. */
export async function survey(
  { store, clock, logger }: RetentionDeps,
  expiry: Expiry,
  signal: AbortSignal,
): Promise<Survey | undefined> {
  const objects = await store.listObjects(signal);
  const isWanted = (await expiry.findWanted?.(signal)) ?? (() => true);
  // A run that begins after the next two steps builds on this backup, or on a later one. A run that
  // has ended before them is in the listing of `sweep`.
  const newest = (await store.listSnapshots(signal)).at(-1);
  const isQuiet = await endStalledRuns({ bucket: store.bucket, clock, logger }, expiry, signal);
  return isQuiet ? { objects, newest, isWanted } : undefined;
}

/** The second half of `freeSpace`. */
export async function sweep(
  { store, clock, logger }: RetentionDeps,
  expiry: Expiry,
  { objects, newest, isWanted }: Survey,
  signal: AbortSignal,
): Promise<Swept> {
  const { bucket } = store;
  const backups = await store.list(signal);
  const isKept = retentionOf(backups, expiry, clock);
  const needed = new Set<string>();
  const expired: BackupPosition[] = [];
  let unreadable: string | undefined;
  let hasComplete = false;
  for await (const [backup, snapshot] of store.readEach(backups.toReversed(), signal)) {
    const { key, name, position } = backup;
    if (!isReadable(snapshot)) {
      if (snapshot === undefined) continue;
      unreadable = position === undefined ? name : backupId(position);
      logger.warn(
        { key },
        `${snapshot.message} No object is deleted in ${bucket.url} until you repair this backup, or run \`metamaster backup delete ${unreadable}\`.`,
      );
      continue;
    }
    const stays =
      position === undefined ||
      isKept(backup, position, snapshot) ||
      compareBackups(position, newest?.position) >= 0 ||
      !hasComplete;
    if (position !== undefined) hasComplete ||= isComplete(snapshot, objects);
    if (stays) for (const part of partsIn(snapshot)) needed.add(part.key);
    else expired.push(position);
  }
  for (const position of expired) await bucket.delete(backupKey(position), { signal });
  const resumable = uploadsAfter(newest?.position);
  const unused = [...objects.values()].filter(
    ({ key }) => !needed.has(key) && !(key.startsWith(resumable) && isWanted(key)),
  );
  const freedBytes = unreadable === undefined ? await deleteAll(store, unused, newest, signal) : 0;
  return { expired: expired.map(backupId).toReversed(), freedBytes, unreadable };
}

/** Stops if a user deletes `newest`, because runs then use the keys of earlier uploads again. */
async function deleteAll(
  store: BackupStore,
  unused: readonly ListedObject[],
  newest: ListedSnapshot | undefined,
  signal: AbortSignal,
): Promise<number> {
  const isNewest = ({ key, modifiedMs }: ListedObject): boolean =>
    key === newest?.key && Object.is(modifiedMs, newest.modifiedMs);
  let bytes = 0;
  for (let at = 0; at < unused.length; at += DELETES_PER_CHECK) {
    if (newest !== undefined && !(await store.listSnapshots(signal)).some(isNewest)) break;
    const some = unused.slice(at, at + DELETES_PER_CHECK);
    await eachParallel(some, PARALLEL_DELETES, signal, async ({ key, size }, inner) => {
      await store.bucket.delete(key, { signal: inner });
      bytes += size;
    });
  }
  return bytes;
}

export function isComplete(snapshot: Snapshot, listed: ReadonlyMap<string, ListedObject>): boolean {
  return partsIn(snapshot).every((part) => listedFault(part, listed.get(part.key)) === undefined);
}

/** Call the result for each backup without a name, newest first. */
function retentionOf(
  backups: readonly ListedBackup[],
  { keep }: Expiry,
  clock: Clock,
): (backup: ListedBackup, position: BackupPosition, snapshot: Snapshot) => boolean {
  if (keep === undefined) return () => true;
  // A backup has an age only if both this machine's clock and the store's say so.
  const storeMs = backups.reduce((most, { modifiedMs }) => Math.max(most, modifiedMs), -Infinity);
  const nowMs = Math.min(clock.wallMs(), storeMs);
  // False for NaN, when the store reports no times.
  const isOlder = (modifiedMs: number, ms: number): boolean => modifiedMs < nowMs - ms;
  const periods = PERIODS.map(([name, of]) => ({ of, count: keep[name], seen: new Set() }));
  const [hours, days] = [new Set<number>(), new Set<string>()];
  let replacedMs = Infinity;
  return ({ modifiedMs }, { timeline }, snapshot) => {
    // Another cluster's `keep` is unknown, but all that it can keep is the last backup of a day.
    const isOwn = timeline === keep.timeline;
    const day = isOwn ? "own" : `${timeline} ${Math.floor(snapshot.wallTimeMs / DAY_MS)}`;
    let isKept = isFirst(days, day);
    for (const { of, count, seen } of isOwn ? periods : [])
      if (seen.size < count && isFirst(seen, of(snapshot.wallTimeMs))) isKept = true;
    const restoreMs = Math.min(DAY_MS, Math.max(HOUR_MS, bytesIn(snapshot) / RESTORE_BYTES_PER_MS));
    const isLastOfHour = isFirst(hours, Math.floor(snapshot.wallTimeMs / HOUR_MS));
    const isRecent =
      !isOlder(Math.max(modifiedMs, replacedMs), restoreMs) ||
      (isLastOfHour && !isOlder(modifiedMs, DAY_MS));
    replacedMs = Math.min(replacedMs, modifiedMs);
    return isKept || isRecent;
  };
}

function isFirst<T>(seen: Set<T>, value: T): boolean {
  return seen.size < seen.add(value).size;
}
