import type { Clock } from "../../base/clock.ts";
import { isKind, messageOf, type MetaMasterError } from "../../base/errors.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { EMPTY_FILE_SET } from "../../log/format/file-set.ts";
import type { SnapshotReader } from "../../log/log-types.ts";
import type { ReplicaDeps } from "../../replica/disk/replica-deps.ts";
import { findReplayStart, type ReplayStart } from "../../replica/restore/restore-target.ts";
import { slotOfCursor } from "./change-cursor.ts";
import type { ChangeFilter } from "./change-filter.ts";
import { FileSetChanges } from "./file-set-changes.ts";
import { FileSetLoader } from "./load-file-set.ts";

/** What the change stream needs. It only reads the bucket, and uses no disk. */
export interface ChangesDeps {
  readonly replica: Pick<ReplicaDeps, "reader" | "layout" | "logger" | "progress"> & {
    readonly bucket: Pick<Bucket, "get">;
    readonly clock: Pick<Clock, "monotonicMs" | "sleep">;
  };
  readonly snapshots: SnapshotReader;
}

/**
 * Where a stream starts. It has the changes after this point, which are those that a restore to the
 * point lacks. A cursor or a slot must still be restorable. If a time is too old, the stream begins
 * with a `trimmed` gap.
 */
export type ChangeStart =
  | { readonly kind: "cursor"; readonly cursor: string }
  | { readonly kind: "slot"; readonly slot: number }
  | { readonly kind: "time"; readonly wallMs: number }
  /** As far back as the bucket has the log. */
  | { readonly kind: "oldest" };

/** The loaded snapshot (`fileSet`) from which a stream reads the log. */
export interface OpenedStart extends ReplayStart {
  /** The decoder, which has already read the WALs and MANIFESTs of `fileSet`. */
  readonly changes: FileSetChanges;
  /** `fileSet` is later than the requested start, because the changes in between are trimmed. */
  readonly isLate: boolean;
  /** The slot of the newest snapshot, or -1 if there is none. */
  readonly newestSlot: number;
}

/**
 * Returns the slot after which the stream starts, or undefined if `start` is neither a cursor nor a
 * slot. Throws `CursorInvalid`.
 */
export function slotOfStart(start: ChangeStart): number | undefined {
  if (start.kind === "cursor") return slotOfCursor(start.cursor);
  return start.kind === "slot" ? start.slot : undefined;
}

/**
 * Prepares a change stream: chooses the snapshot to start from (see `findStart`), and reads its
 * WALs and MANIFESTs into a decoder. If that data is damaged, it logs a warning and tries another
 * snapshot.
 */
export async function openStart(
  deps: ChangesDeps,
  start: ChangeStart,
  filter: ChangeFilter,
  signal: AbortSignal,
): Promise<OpenedStart> {
  const unusable = new Set<number>();
  let damage: MetaMasterError | undefined;
  let slots = await deps.snapshots.list(signal);
  const snapshots: SnapshotReader = {
    list: async () => slots.filter((slot) => !unusable.has(slot)),
    read: (slot, inner) => deps.snapshots.read(slot, inner),
  };

  for (;;) {
    const found = await findStart({ ...deps, snapshots }, start, signal);
    const changes = new FileSetChanges(filter, found.fileSet);
    try {
      await new FileSetLoader(deps.replica, changes, found.fileSet).run(signal);
      const errorIfTrimmed = damage ?? found.errorIfTrimmed;
      return { ...found, changes, errorIfTrimmed, newestSlot: slots.at(-1) ?? -1 };
    } catch (error) {
      if (!isKind(error, "corrupt")) throw error;
      const { slot } = found.fileSet.position;
      unusable.add(slot);
      // If the snapshot is gone too, this is no damage: a trim has deleted it together with its
      // data.
      slots = await deps.snapshots.list(signal);
      if (!slots.includes(slot)) continue;
      damage ??= error;
      deps.replica.logger.warn({ err: error }, `${messageOf(error)} Using another snapshot.`);
    }
  }
}

/**
 * Reads the newest snapshot at or before `start`, or returns the empty file set to read the log
 * from its beginning. If `start` is a time or `oldest`, and that beginning is trimmed, it returns
 * the oldest readable snapshot with `isLate`.
 */
async function findStart(
  deps: ChangesDeps,
  start: ChangeStart,
  signal: AbortSignal,
): Promise<ReplayStart & { readonly isLate: boolean }> {
  const { replica, snapshots } = deps;
  const upTo = (slot: number): Promise<ReplayStart> =>
    findReplayStart(replica, snapshots, { kind: "slot", slot }, signal);
  const slot = slotOfStart(start);
  if (slot !== undefined) return { ...(await upTo(slot)), isLate: false };
  if (start.kind === "time") {
    const found = await findReplayStart(replica, snapshots, start, signal);
    if (found.fileSet !== EMPTY_FILE_SET) return { ...found, isLate: false };
  }

  if (await isTrimmed(deps, signal)) {
    for (const oldest of await snapshots.list(signal)) {
      const found = await upTo(oldest);
      if (found.fileSet !== EMPTY_FILE_SET) return { ...found, isLate: true };
    }
  }
  return { fileSet: EMPTY_FILE_SET, errorIfTrimmed: undefined, isLate: false };
}

/**
 * Reads the first slots to tell whether the beginning of the log was deleted. A trim deletes the
 * oldest entries first, but leaves claims and the entries that a successor wrote before its claim.
 * So the first other slot decides.
 */
async function isTrimmed({ replica }: ChangesDeps, signal: AbortSignal): Promise<boolean> {
  for (let slot = 0; ; slot++) {
    const entry = await replica.reader.read(slot, signal);
    if (entry === undefined) return (await replica.reader.findGap(slot, signal)) === "trimmed";
    if (entry.header.kind !== "claim" && entry.header.by === undefined) return false;
  }
}
