import { MetaMasterError } from "../../base/errors.ts";
import { databaseName } from "../../log/format/database-name.ts";
import { databaseNames, type ImageState } from "../../log/format/image-state.ts";
import type { Snapshot } from "../../log/format/snapshot.ts";
import { comparePosition, wallTimeOf } from "../../log/log-positions.ts";
import type { SnapshotReader } from "../../log/log-types.ts";
import type { ReplicaDeps } from "../../replica/disk/replica-deps.ts";
import { prefixRefused } from "../../replica/restore/backup-prefix.ts";
import type { BackupStore } from "../../replica/restore/backup-store.ts";
import { imageAt } from "../../replica/restore/image-at.ts";
import type { RestoreTarget } from "../../replica/restore/restore-target.ts";
import { freeingReader } from "./freeing-reader.ts";

/** The cluster's bucket. */
export interface BackupSource {
  /** No file is written. */
  readonly replica: ReplicaDeps;
  readonly snapshots: SnapshotReader;
}

/** `slot`: undefined for the end of the log. Throws `HistoryMissing` if it lacks a database. */
export async function imageToCopy(
  { replica, snapshots }: BackupSource,
  slot: number | undefined,
  signal: AbortSignal,
): Promise<ImageState> {
  const target: RestoreTarget = slot === undefined ? { kind: "end" } : { kind: "slot", slot };
  const freeing = { ...replica, reader: freeingReader(replica.reader) };
  const image = await imageAt({ replica: freeing, snapshots }, target, signal, {
    needsEntries: true,
  });
  const names = databaseNames(image);
  const required = slot === undefined ? replica.layout.layout.databases : [];
  const missing = required.filter((path) => !names.includes(databaseName(path)));
  if (names.length > 0 && missing.length === 0) return image;
  const which = missing.length === 0 ? "" : ` ${missing.join(" or ")}`;
  throw new MetaMasterError(
    "HistoryMissing",
    `${replica.bucket.url} has no database${which}${slot === undefined ? "" : ` at slot ${slot}`}, so no backup was made.`,
    { hint: "Check that `metamaster status` shows a primary and a checkpoint." },
  );
}

export async function timeOf(
  { replica, snapshots }: BackupSource,
  { position: { slot } }: ImageState,
  signal: AbortSignal,
): Promise<number> {
  const wallTimeMs = await wallTimeOf(replica.reader, snapshots, slot, signal);
  if (wallTimeMs !== undefined) return wallTimeMs;
  throw new MetaMasterError("LogGap", `The log entry in slot ${slot} is gone.`);
}

/**
 * Throws `BackupPrefixRefused` if the log has lost the entry of the cluster's newest backup. New
 * backups would have lower slots, so `latest` would never be one of them.
 */
export async function checkInLog(
  { replica: { reader, bucket } }: BackupSource,
  { store, newest, image }: { store: BackupStore; newest: Snapshot; image: ImageState },
  signal: AbortSignal,
): Promise<void> {
  // A trimmed slot may hold a late entry of a member that slept.
  const isTrimmed = newest.position.slot <= image.trimmedThrough;
  const isLost = isTrimmed
    ? image.claims.filter((claim) => claim <= newest.position.slot).join() !== newest.claims.join()
    : (await comparePosition(reader, newest.position, signal)) === "lost";
  if (isLost) throw otherLog(store, newest, bucket.url);
}

export function otherLog(
  { bucket }: BackupStore,
  { position }: Snapshot,
  url: string,
): MetaMasterError {
  return prefixRefused(
    bucket,
    `has a backup of slot ${position.slot}, but the log in ${url} no longer has that entry. The bucket has lost objects or was rolled back, so that backup may have the only copy of some writes`,
  );
}
