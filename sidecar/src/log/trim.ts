/**
 * Decides what garbage collection may delete. The result is a trim: a log entry that marks slots
 * and objects for deletion. These functions do no I/O. `Collector` appends the trim, and deletes
 * the objects after a grace period.
 */
import { TABLE_PREFIX, snapshotKey, type Operation } from "./format/entry.ts";
import { objectKeysOf } from "./format/mutable-file-set.ts";
import type { FileSet } from "./format/file-set.ts";
import { TRIM_KEYS_MAX } from "./format/operation-codec.ts";
import { isStaged } from "./staged.ts";

export interface Retention {
  /** How many of the newest snapshots are kept, at least 1. */
  readonly snapshots: number;
  /** Every moment in this period before now can be restored, milliseconds. */
  readonly windowMs: number;
  /** Time between the trim entry and the deletion, milliseconds. */
  readonly gracePeriodMs: number;
}

export const retentionDefaults: Retention = { snapshots: 3, windowMs: 0, gracePeriodMs: 3_600_000 };

/** What a trim needs to know about a snapshot. */
export interface SnapshotSummary {
  readonly slot: number;
  readonly oldestSlotNeeded: number;
  /**
   * The keys of the objects with the first bytes of its WALs and MANIFESTs. The log does not track
   * them.
   */
  readonly bases: readonly string[];
  /** When it was written, by the primary's clock. */
  readonly wallTimeMs: number;
  /** When it was written, by the store's clock. */
  readonly storedMs: number;
}

export interface TrimInput {
  /** The file set at the last durable entry. */
  readonly fileSet: FileSet;
  /** All restorable snapshots in the bucket, ascending by slot. */
  readonly snapshots: readonly SnapshotSummary[];
  /** Slots of snapshots that can't be read. */
  readonly damaged: readonly number[];
  /** Uploaded objects that an entry may soon refer to. */
  readonly pinned: ReadonlySet<string>;
  /** Uploaded objects of this epoch that no entry will ever refer to. */
  readonly abandoned?: readonly string[];
  /**
   * The keys under `tables/` that may be orphans. Staged copies of backups are included only once
   * they have expired. Empty if the bucket was not listed this time.
   */
  readonly listed: readonly string[];
  readonly now: ClockReadings;
  /** The slot of the last trim whose deletions are known to be done, or -1. */
  readonly executedThrough: number;
}

/** The time by two independent clocks, milliseconds since 1970. */
export interface ClockReadings {
  /** This member's clock. */
  readonly wallMs: number;
  readonly storeMs: number;
}

/** The operation that marks slots and objects for deletion. */
export type Trim = Extract<Operation, { readonly type: "trim" }>;

/**
 * Returns the snapshots in the retention window, and the last one before it, from which the start
 * of the window is restored. Returns [] if the window is 0. A snapshot is outside only if both
 * clocks say so, so one wrong clock deletes nothing.
 */
export function snapshotsOfWindow(
  snapshots: readonly SnapshotSummary[],
  now: ClockReadings,
  { windowMs }: Retention,
): readonly SnapshotSummary[] {
  if (windowMs === 0) return [];
  const first = snapshots.findIndex((snapshot) => isInWindow(snapshot, now, windowMs));
  return first < 0 ? snapshots.slice(-1) : snapshots.slice(Math.max(0, first - 1));
}

/** Whether the snapshot is at most `windowMs` old by this machine's clock or by the store's. */
function isInWindow(
  { wallTimeMs, storedMs }: SnapshotSummary,
  now: ClockReadings,
  windowMs: number,
): boolean {
  return wallTimeMs >= now.wallMs - windowMs || storedMs >= now.storeMs - windowMs;
}

/**
 * Returns the snapshots to keep, oldest first: the newest `retention.snapshots`, and those that the
 * retention window needs. Snapshots that are marked for deletion or can't be restored are left out.
 * The result is always the end of the remaining list.
 */
export function keptSnapshots(
  { fileSet, snapshots, now }: Pick<TrimInput, "fileSet" | "snapshots" | "now">,
  retention: Retention,
): readonly SnapshotSummary[] {
  const trimmed = new Set(fileSet.trims.flatMap(({ keys }) => keys));
  // A primary that slept may have written a snapshot that needs trimmed slots. It can't be
  // restored.
  const usable = snapshots.filter(
    ({ oldestSlotNeeded }) => oldestSlotNeeded > fileSet.trimmedThrough,
  );
  const alive = usable.filter(({ slot }) => !trimmed.has(snapshotKey(slot)));
  const inWindow = snapshotsOfWindow(alive, now, retention).length;
  return alive.slice(-Math.max(1, retention.snapshots, inWindow));
}

/** Returns the first slot that any of the snapshots needs for a restore. */
export function firstSlotNeededBy(kept: readonly SnapshotSummary[]): number {
  return Math.min(...kept.map(({ oldestSlotNeeded }) => oldestSlotNeeded));
}

/**
 * Computes which slots and objects the next `trim` entry marks for deletion, or returns undefined
 * if there are none. It marks nothing while no snapshot is kept, or while the oldest kept one is
 * inside the retention window. It lists at most `TRIM_KEYS_MAX` objects, and never what the current
 * files or a kept snapshot need. The entries that fence an old primary may lie in its range of
 * slots, but the collector doesn't delete them.
 *
 * - An object that files have used is garbage once its last use ended at or before the oldest kept
 *   snapshot.
 * - An upload that no file ever used is garbage once its epoch is over. Those in `fileSet.uploads`
 *   stay, because entries on their way to the log may use them.
 */
export function planTrim(facts: TrimInput, retention: Retention): Trim | undefined {
  const { fileSet, snapshots, damaged, executedThrough } = facts;
  const kept = keptSnapshots(facts, retention);
  const oldest = kept[0];
  if (oldest === undefined) return undefined;
  // The window began before the first snapshot: its start is restored from the log alone.
  if (retention.windowMs > 0 && isInWindow(oldest, facts.now, retention.windowMs)) return undefined;

  const trimmed = new Set(fileSet.trims.flatMap(({ keys }) => keys));
  const inUse = objectKeysOf(fileSet);
  for (const { bases } of kept) for (const key of bases) inUse.add(key);
  for (const key of facts.pinned) inUse.add(key);
  const isUnused = (key: string): boolean => !trimmed.has(key) && !inUse.has(key);

  const expired = snapshots.filter(({ slot }) => slot < oldest.slot);
  const expiredSlots = [
    ...expired.map(({ slot }) => slot),
    ...damaged.filter((slot) => slot < oldest.slot),
  ];
  const garbage = [...fileSet.garbage]
    .filter(([, slot]) => slot <= oldest.slot)
    .map(([key]) => key);
  const orphans = facts.listed.filter(
    (key) =>
      (isStaged(key) || epochOf(key) < fileSet.epoch) &&
      !fileSet.garbage.has(key) &&
      !fileSet.uploads.has(key),
  );
  orphans.push(...(facts.abandoned ?? []));
  const bases = expired.flatMap((each) => each.bases);
  const keys = new Set(
    [...expiredSlots.map(snapshotKey), ...garbage, ...bases, ...orphans].filter(isUnused),
  );

  const fromSlot = fileSet.trimmedThrough + 1;
  const throughSlot = Math.max(fileSet.trimmedThrough, firstSlotNeededBy(kept) - 1);
  if (keys.size === 0 && throughSlot < fromSlot) return undefined;
  return {
    type: "trim",
    fromSlot,
    throughSlot,
    keys: [...keys].slice(0, TRIM_KEYS_MAX),
    executedThrough,
  };
}

/**
 * Parses the epoch that uploaded an object from its key. Returns NaN for keys of another form, so
 * that they never count as being from an earlier epoch.
 */
function epochOf(key: string): number {
  return Number(/^[0-9]+(?=\/)/.exec(key.slice(TABLE_PREFIX.length))?.[0]);
}
