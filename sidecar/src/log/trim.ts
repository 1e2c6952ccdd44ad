import { TABLE_PREFIX, snapshotKey, type Operation } from "./format/entry.ts";
import { objectKeysOf } from "./format/image.ts";
import type { ImageState } from "./format/image-state.ts";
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
  /** Base objects of its WALs and MANIFESTs. The log does not track them. */
  readonly bases: readonly string[];
  /** By the clock of the primary that wrote it. */
  readonly wallTimeMs: number;
  /** By the store's clock. */
  readonly storedMs: number;
}

export interface TrimInput {
  /** The image at the last durable entry. */
  readonly image: ImageState;
  /** All restorable snapshots in the bucket, ascending by slot. */
  readonly snapshots: readonly SnapshotSummary[];
  /** Slots of snapshots that can't be read. */
  readonly damaged: readonly number[];
  /** Uploaded objects that an entry may soon refer to. */
  readonly pinned: ReadonlySet<string>;
  /** Uploaded objects of this epoch that no entry will ever refer to. */
  readonly abandoned?: readonly string[];
  /** Keys below tables/, staged ones only if expired. Empty if they were not listed this time. */
  readonly listed: readonly string[];
  readonly now: Now;
  readonly executedThrough: number;
}

/** The time by two independent clocks, milliseconds since 1970. */
export interface Now {
  /** This member's clock. */
  readonly wallMs: number;
  readonly storeMs: number;
}

export type Trim = Extract<Operation, { readonly type: "trim" }>;

/**
 * The snapshots in the retention window, and the last one before it, from which the start of the
 * window is restored. A snapshot is outside only if both clocks say so, so one wrong clock deletes
 * nothing.
 */
export function snapshotsOfWindow(
  snapshots: readonly SnapshotSummary[],
  now: Now,
  { windowMs }: Retention,
): readonly SnapshotSummary[] {
  if (windowMs === 0) return [];
  const first = snapshots.findIndex((snapshot) => isInWindow(snapshot, now, windowMs));
  return first < 0 ? snapshots.slice(-1) : snapshots.slice(Math.max(0, first - 1));
}

function isInWindow(
  { wallTimeMs, storedMs }: SnapshotSummary,
  now: Now,
  windowMs: number,
): boolean {
  return wallTimeMs >= now.wallMs - windowMs || storedMs >= now.storeMs - windowMs;
}

/**
 * The snapshots to keep: the newest ones and those that the retention window needs. The result is
 * always the end of the list. Snapshots that are marked for deletion or can't be restored are left
 * out.
 */
export function keptSnapshots(
  { image, snapshots, now }: Pick<TrimInput, "image" | "snapshots" | "now">,
  retention: Retention,
): readonly SnapshotSummary[] {
  const trimmed = new Set(image.trims.flatMap(({ keys }) => keys));
  // A primary that slept may have written a snapshot that needs trimmed slots. It can't be
  // restored.
  const usable = snapshots.filter(
    ({ oldestSlotNeeded }) => oldestSlotNeeded > image.trimmedThrough,
  );
  const alive = usable.filter(({ slot }) => !trimmed.has(snapshotKey(slot)));
  const inWindow = snapshotsOfWindow(alive, now, retention).length;
  return alive.slice(-Math.max(1, retention.snapshots, inWindow));
}

/** The first slot that a kept snapshot needs. */
export function slotsNeededFrom(kept: readonly SnapshotSummary[]): number {
  return Math.min(...kept.map(({ oldestSlotNeeded }) => oldestSlotNeeded));
}

/**
 * The next trim, or undefined if there is nothing to delete. It never names a slot or an object
 * that the image or a kept snapshot needs. Claims may lie in its range of slots, but are not
 * deleted.
 *
 * - An object that the image dropped is garbage once the oldest kept snapshot is newer than that.
 * - An upload that no file ever referred to is garbage once its epoch is over, unless the image lists
 *   it. A group on its way to the log may use that one.
 */
export function planTrim(facts: TrimInput, retention: Retention): Trim | undefined {
  const { image, snapshots, damaged, executedThrough } = facts;
  const kept = keptSnapshots(facts, retention);
  const oldest = kept[0];
  if (oldest === undefined) return undefined;
  // The window began before the first snapshot: its start is restored from the log alone.
  if (retention.windowMs > 0 && isInWindow(oldest, facts.now, retention.windowMs)) return undefined;
  const trimmed = new Set(image.trims.flatMap(({ keys }) => keys));
  const inUse = objectKeysOf(image);
  for (const { bases } of kept) for (const key of bases) inUse.add(key);
  for (const key of facts.pinned) inUse.add(key);
  const isUnused = (key: string): boolean => !trimmed.has(key) && !inUse.has(key);

  const expired = snapshots.filter(({ slot }) => slot < oldest.slot);
  const expiredSlots = [
    ...expired.map(({ slot }) => slot),
    ...damaged.filter((slot) => slot < oldest.slot),
  ];
  const garbage = [...image.garbage].filter(([, slot]) => slot <= oldest.slot).map(([key]) => key);
  const orphans = facts.listed.filter(
    (key) =>
      (isStaged(key) || epochOf(key) < image.epoch) &&
      !image.garbage.has(key) &&
      !image.uploads.has(key),
  );
  orphans.push(...(facts.abandoned ?? []));
  const bases = expired.flatMap((each) => each.bases);
  const keys = new Set(
    [...expiredSlots.map(snapshotKey), ...garbage, ...bases, ...orphans].filter(isUnused),
  );

  const fromSlot = image.trimmedThrough + 1;
  const throughSlot = Math.max(image.trimmedThrough, slotsNeededFrom(kept) - 1);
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
 * The epoch that uploaded the object. NaN for keys of another form, which compares as "not
 * earlier".
 */
function epochOf(key: string): number {
  return Number(/^[0-9]+(?=\/)/.exec(key.slice(TABLE_PREFIX.length))?.[0]);
}
