/**
 * Deletes expired backups and unused objects without a lock, in two steps. `survey` lists the
 * objects and the newest backup, and then makes sure that no other backup run is in progress.
 * `sweep` deletes only objects from that listing. A run that begins in between is safe, because it
 * uses only the objects of the newest backup and those uploaded since, and both stay.
 */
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
import { uploadPrefixAfter } from "./backup-objects.ts";
import { endStalledRuns, type RunsCheck } from "./backup-runs.ts";

export const HOUR_MS = 3_600_000;
export const DAY_MS = 24 * HOUR_MS;
/**
 * The assumed speed of a restore, 20 MB/s. A restore or drill of `latest` only reads and can't
 * announce itself, so its backup must stay for as long as restoring it may take.
 */
const RESTORE_BYTES_PER_MS = 20_000;
const PARALLEL_DELETES = 8;

/**
 * For how many days, weeks and months the last backup of each is kept. A period without a backup
 * doesn't count.
 */
export interface KeepConfig {
  readonly daily: number;
  readonly weekly: number;
  readonly monthly: number;
}

/**
 * A cluster's retention settings, and its timeline. They apply only to backups of that timeline.
 */
export interface Keep extends KeepConfig {
  readonly timeline: number;
}

/** What the functions that delete backups need. */
export interface RetentionDeps {
  readonly store: BackupStore;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** The rules for one cleanup of the backup store. */
export interface Expiry extends RunsCheck {
  /** Which backups to keep. If it is undefined, no backup expires. */
  readonly keep: Keep | undefined;
  /**
   * Returns a test for whether a later run may still use an upload of a failed run. It must read
   * the end of the log to decide that. Without it, all uploads since the newest backup are kept.
   */
  readonly findWanted?: (signal: AbortSignal) => Promise<(key: string) => boolean>;
}

/** What a cleanup of the backup store has deleted. */
export interface FreedSpace {
  /** The IDs of the backups that were deleted. */
  readonly expired: readonly string[];
  /** The total size of the objects that were deleted. */
  readonly freedBytes: number;
}

/** The result of `sweep`. */
export interface SweepResult extends FreedSpace {
  /** The name or ID of a backup that can't be read. No object is deleted then. */
  readonly unreadable: string | undefined;
}

/**
 * The content of the backup store, listed just before a moment at which no other run was active.
 */
export interface Survey {
  readonly objects: ReadonlyMap<string, ListedObject>;
  readonly newest: ListedSnapshot | undefined;
  readonly isWanted: (key: string) => boolean;
}

/**
 * For each setting of `keep`, a function that maps a time to its day, week or month in UTC. Weeks
 * begin on Monday, and 1970 began on a Thursday.
 */
const PERIODS: readonly (readonly [keyof KeepConfig, (wallMs: number) => number | string])[] = [
  ["daily", (wallMs) => Math.floor(wallMs / DAY_MS)],
  ["weekly", (wallMs) => Math.floor((wallMs / DAY_MS + 3) / 7)],
  ["monthly", (wallMs) => new Date(wallMs).toISOString().slice(0, -17)],
];

/**
 * Deletes the expired backups, and then the objects that no backup needs. If a backup is
 * unreadable, all objects stay. It uploads nothing, so it works in a full store. While another
 * backup run is in progress, it returns undefined and deletes only the markers of stalled runs.
 */
export async function freeSpace(
  deps: RetentionDeps,
  expiry: Expiry,
  signal: AbortSignal,
): Promise<SweepResult | undefined> {
  const found = await survey(deps, expiry, signal);
  return found && (await sweep(deps, expiry, found, signal));
}

/**
 * Lists the objects and the newest backup for a later `sweep`, and deletes the markers of stalled
 * backup runs. Returns undefined if another run is in progress, because nothing may be deleted
 * then. New runs may safely begin once it has returned.
 */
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

/**
 * Deletes expired backups, and then the objects from the `survey` that no remaining backup needs.
 * Objects that were uploaded since the survey's newest backup stay if `isWanted` accepts them,
 * because a later run may reuse them. If any backup is unreadable, it logs a warning and all
 * objects stay. Returns what it deleted.
 */
export async function sweep(
  { store, clock, logger }: RetentionDeps,
  expiry: Expiry,
  { objects, newest, isWanted }: Survey,
  signal: AbortSignal,
): Promise<SweepResult> {
  const { bucket } = store;
  const backups = await store.list(signal);
  const isKept = createRetentionFilter(backups, expiry, clock);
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

    // Named backups have no position, and never expire. We also keep the newest backup of the
    // survey with all later ones, and everything back to the newest complete one.
    const stays =
      position === undefined ||
      isKept(backup, position, snapshot) ||
      compareBackups(position, newest?.position) >= 0 ||
      !hasComplete;
    if (position !== undefined) hasComplete ||= isComplete(snapshot, objects);
    if (stays) {
      for (const part of partsIn(snapshot)) needed.add(part.key);
    } else {
      expired.push(position);
    }
  }

  for (const position of expired) await bucket.delete(backupKey(position), { signal });

  const resumable = uploadPrefixAfter(newest?.position);
  const unused = [...objects.values()].filter(
    ({ key }) => !needed.has(key) && !(key.startsWith(resumable) && isWanted(key)),
  );
  const freedBytes = unreadable === undefined ? await deleteAll(store, unused, newest, signal) : 0;
  return { expired: expired.map(backupId).toReversed(), freedBytes, unreadable };
}

/**
 * Deletes the `unused` objects, and returns how many bytes it deleted. The expired backups must be
 * deleted first. It deletes nothing if a user has deleted the backup `newest` by now, because a new
 * run may then have built on an expired one.
 */
async function deleteAll(
  store: BackupStore,
  unused: readonly ListedObject[],
  newest: ListedSnapshot | undefined,
  signal: AbortSignal,
): Promise<number> {
  const isNewest = ({ key, modifiedMs }: ListedObject): boolean =>
    key === newest?.key && Object.is(modifiedMs, newest.modifiedMs);
  if (unused.length === 0) return 0;
  if (newest !== undefined && !(await store.listSnapshots(signal)).some(isNewest)) return 0;

  await eachParallel(unused, PARALLEL_DELETES, signal, ({ key }, inner) =>
    store.bucket.delete(key, { signal: inner }),
  );
  return unused.reduce((sum, { size }) => sum + size, 0);
}

/**
 * Returns whether `listed` has every object of the backup, with the right size and not archived.
 */
export function isComplete(snapshot: Snapshot, listed: ReadonlyMap<string, ListedObject>): boolean {
  return partsIn(snapshot).every((part) => listedFault(part, listed.get(part.key)) === undefined);
}

/**
 * Returns a function that says whether the retention rules keep a backup, because it is recent or
 * the last one of a day, week or month. Of another timeline, the last backup of every day is kept,
 * whatever `keep` says. That function remembers what it has seen, so call it once for each backup
 * without a name, newest first. Without `keep`, all backups are kept.
 */
function createRetentionFilter(
  backups: readonly ListedBackup[],
  { keep }: Expiry,
  clock: Clock,
): (backup: ListedBackup, position: BackupPosition, snapshot: Snapshot) => boolean {
  if (keep === undefined) return () => true;
  // A backup counts as old only if both this machine's clock and the store's say so.
  const storeMs = backups.reduce((most, { modifiedMs }) => Math.max(most, modifiedMs), -Infinity);
  const nowMs = Math.min(clock.wallMs(), storeMs);
  // If the store reports no times, they are NaN and no backup counts as old.
  const isOlder = (modifiedMs: number, ms: number): boolean => modifiedMs < nowMs - ms;

  const periods = PERIODS.map(([name, of]) => ({ of, count: keep[name], seen: new Set() }));
  const hours = new Set<number>();
  const days = new Set<string>();
  // When the first of the newer backups was written, which replaced this one as `latest`.
  let replacedMs = Infinity;

  return ({ modifiedMs }, { timeline }, snapshot) => {
    // The `keep` of another timeline's cluster is unknown. So we keep the last backup of each of
    // its days, which is the most that any setting could keep.
    const isOwn = timeline === keep.timeline;
    const day = isOwn ? "own" : `${timeline} ${Math.floor(snapshot.wallTimeMs / DAY_MS)}`;
    let isKept = addIfNew(days, day);
    for (const { of, count, seen } of isOwn ? periods : []) {
      if (seen.size < count && addIfNew(seen, of(snapshot.wallTimeMs))) isKept = true;
    }

    const restoreMs = Math.min(DAY_MS, Math.max(HOUR_MS, bytesIn(snapshot) / RESTORE_BYTES_PER_MS));
    const isLastOfHour = addIfNew(hours, Math.floor(snapshot.wallTimeMs / HOUR_MS));
    const isRecent =
      !isOlder(Math.max(modifiedMs, replacedMs), restoreMs) ||
      (isLastOfHour && !isOlder(modifiedMs, DAY_MS));
    replacedMs = Math.min(replacedMs, modifiedMs);
    return isKept || isRecent;
  };
}

/** Adds `value` to `seen`, and returns true if it was not there before. */
function addIfNew<T>(seen: Set<T>, value: T): boolean {
  if (seen.has(value)) return false;
  seen.add(value);
  return true;
}
