import { withDeadline } from "../../base/concurrency/deadline.ts";
import { hasCode, isKind, messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Random } from "../../base/random.ts";
import type { ListedObject } from "../../bucket/bucket.ts";
import { bytesSource } from "../../bucket/byte-source.ts";
import { databaseName } from "../../log/format/database-name.ts";
import { MIB, snapshotKey } from "../../log/format/entry.ts";
import { databaseNames, type ImageState } from "../../log/format/image-state.ts";
import { encodeSnapshot, type Snapshot } from "../../log/format/snapshot.ts";
import { checkNotDeleted } from "../../log/cluster-identity.ts";
import { comparePosition, wallTimeOf } from "../../log/log-positions.ts";
import type { SnapshotReader } from "../../log/log-types.ts";
import type { ReplicaDeps } from "../../replica/disk/replica-deps.ts";
import { imageAt } from "../../replica/restore/image-at.ts";
import type { RestoreTarget } from "../../replica/restore/restore-target.ts";
import { BackupObjects } from "./backup-objects.ts";
import {
  claimBackups,
  prefixRefused,
  type BackupPrefix,
} from "../../replica/restore/backup-prefix.ts";
import { expireBackups, mayBeReused, RUN_MS_MAX } from "./backup-retention.ts";
import type { KeepConfig, RetentionDeps } from "./backup-retention.ts";
import { isReadable, NAME_PREFIX, partsIn, summaryOf } from "../../replica/restore/backup-store.ts";
import type { BackupStore, BackupSummary } from "../../replica/restore/backup-store.ts";
import { copyImage } from "./copy-image.ts";
import { freeingReader } from "./freeing-reader.ts";
import { contentFault, listedFault } from "../../replica/verify/object-fault.ts";

/** The collector may delete what a long run needs. The next attempt keeps what was copied. */
const ATTEMPTS_MAX = 4;
const PART_BYTES = 4 * MIB;

export interface BackupRequest {
  readonly name?: string | undefined;
  /** Undefined: the end of the log. */
  readonly slot?: number | undefined;
  /** Read every object before it is reused. */
  readonly verify?: boolean | undefined;
  readonly keep: KeepConfig;
  readonly partBytes?: number;
}

export interface BackupDeps {
  /** Reads the cluster's bucket. No file is written. */
  readonly replica: ReplicaDeps;
  readonly snapshots: SnapshotReader;
  readonly prefix: BackupPrefix;
  readonly random: Random;
}

export interface CreatedBackup extends BackupSummary {
  readonly slot: number;
  readonly uploadedBytes: number;
  readonly reusedBytes: number;
  /** The keys of damaged objects that were stored again. */
  readonly repaired: readonly string[];
  /** The slots of the backups that were deleted. */
  readonly expired: readonly number[];
}

/**
 * Copies the image at a slot to the backups: the objects, the snapshot, and then the name. Only
 * then it deletes what has expired.
 */
export function createBackup(
  deps: BackupDeps,
  request: BackupRequest,
  signal: AbortSignal,
): Promise<CreatedBackup> {
  const deadline = { clock: deps.replica.clock, signal, ms: RUN_MS_MAX, timeoutError: tooSlow };
  return withDeadline(deadline, (inner) => create(deps, request, inner));
}

function tooSlow(): MetaMasterError {
  return new MetaMasterError("BackupTooSlow", "The backup did not finish within 12 hours.");
}

async function create(
  deps: BackupDeps,
  request: BackupRequest,
  signal: AbortSignal,
): Promise<CreatedBackup> {
  const { replica, prefix, random } = deps;
  const { clock, logger, reader } = replica;
  const { name, slot, verify = false, keep, partBytes = PART_BYTES } = request;
  const target: RestoreTarget = slot === undefined ? { kind: "end" } : { kind: "slot", slot };
  // Before anything is written, so that a bad slot changes nothing.
  let image = await imageToCopy(deps, target, signal);
  const store = await claimBackups(prefix, reader.cluster, signal);
  const { bucket } = store;
  if (name !== undefined && (await bucket.head(NAME_PREFIX + name, { signal })) !== undefined)
    throw nameTaken(store, name);
  const startMs = Math.max(0, Math.trunc(clock.wallMs()));
  const objects = new BackupObjects({ startMs, verify }, { store, random, logger });
  await reuseNewest(replica, { store, objects, image }, signal);
  let snapshot: Snapshot | undefined;
  for (let attempt = 1; snapshot === undefined; attempt++) {
    try {
      const wallTimeMs = await timeOf(deps, image, signal);
      const copy = await copyImage({ replica, target: bucket, objects }, image, partBytes, signal);
      snapshot = { ...copy, cluster: reader.cluster.uid, wallTimeMs };
    } catch (error) {
      const mayBeTrimmed = isKind(error, "corrupt") || hasCode(error, "TrimmedAway");
      if (!mayBeTrimmed || attempt === ATTEMPTS_MAX) throw error;
      logger.warn({ err: error }, `${messageOf(error)} Reading the log again.`);
      image = await imageToCopy(deps, target, signal);
    }
  }
  // A log that is being deleted may seem to end early.
  await checkNotDeleted(replica.bucket, reader.cluster, signal);
  await commit({ store, clock }, snapshot, name, signal);
  // An earlier slot may lack objects that are due.
  if (slot === undefined) await objects.saveCheck(signal);
  const expired = await expireBackups({ store, clock, logger }, keep, signal).catch(
    (error: unknown) => {
      throw notExpired(error, image.position.slot);
    },
  );
  const { uploadedBytes, reusedBytes, repaired } = objects;
  const summary = summaryOf(snapshot, name === undefined ? [] : [name]);
  return { ...summary, slot: image.position.slot, uploadedBytes, reusedBytes, repaired, expired };
}

async function imageToCopy(
  { replica, snapshots }: BackupDeps,
  target: RestoreTarget,
  signal: AbortSignal,
): Promise<ImageState> {
  const freeing = { ...replica, reader: freeingReader(replica.reader) };
  const image = await imageAt({ replica: freeing, snapshots }, target, signal, {
    needsEntries: true,
  });
  const names = databaseNames(image);
  const required = target.kind === "end" ? replica.layout.layout.databases : [];
  const missing = required.filter((path) => !names.includes(databaseName(path)));
  if (names.length > 0 && missing.length === 0) return image;
  const which = missing.length === 0 ? "" : ` ${missing.join(" or ")}`;
  throw new MetaMasterError(
    "HistoryMissing",
    `${replica.bucket.url} has no database${which}${target.kind === "slot" ? ` at slot ${target.slot}` : ""}, so no backup was made.`,
    { hint: "Check that `metamaster status` shows a primary and a checkpoint." },
  );
}

async function timeOf(
  { replica, snapshots }: BackupDeps,
  { position: { slot } }: ImageState,
  signal: AbortSignal,
): Promise<number> {
  const wallTimeMs = await wallTimeOf(replica.reader, snapshots, slot, signal);
  if (wallTimeMs !== undefined) return wallTimeMs;
  throw new MetaMasterError("LogGap", `The log entry in slot ${slot} is gone.`);
}

async function reuseNewest(
  { reader, bucket }: ReplicaDeps,
  { store, objects, image }: { store: BackupStore; objects: BackupObjects; image: ImageState },
  signal: AbortSignal,
): Promise<void> {
  const last = (await store.listSlots(signal)).at(-1);
  const newest = last && (await store.read(last.key, signal));
  if (!isReadable(newest)) return;
  // A trimmed slot may hold a late entry of a member that slept.
  const isTrimmed = newest.position.slot <= image.trimmedThrough;
  // New backups would have lower slots, so `latest` would never be one of them.
  const isLost = isTrimmed
    ? image.claims.filter((claim) => claim <= newest.position.slot).join() !== newest.claims.join()
    : (await comparePosition(reader, newest.position, signal)) === "lost";
  if (isLost) throw otherLog(store, newest, bucket.url);
  await objects.reuse(newest, signal);
}

/**
 * An intact snapshot of the same slot stays if another run may be reusing its objects. An older one
 * is replaced, so that it doesn't expire in this run.
 */
async function commit(
  { store, clock }: Pick<RetentionDeps, "store" | "clock">,
  snapshot: Snapshot,
  name: string | undefined,
  signal: AbortSignal,
): Promise<void> {
  const { bucket, compression } = store;
  const { slot, chain } = snapshot.position;
  const fault = faultIn(snapshot, await store.listObjects(signal));
  if (fault !== undefined) {
    throw new MetaMasterError("BackupDamaged", `No backup was made: in ${bucket.url} ${fault}.`, {
      hint: "Check that no lifecycle rule or other program changes the prefix, and try again.",
    });
  }
  const bytes = await encodeSnapshot(snapshot, compression);
  const key = snapshotKey(slot);
  if ((await bucket.putIfAbsent(key, bytes, { signal })) === "exists") {
    const found = await store.read(key, signal);
    if (isReadable(found) && found.position.chain !== chain)
      throw otherLog(store, found, "the bucket");
    const isKept =
      isReadable(found) &&
      (await mayBeReused({ store, clock }, key, signal)) &&
      (await isIntact(store, found, snapshot, signal));
    if (!isKept) await bucket.put(key, bytesSource(bytes), { signal });
  }
  if (name === undefined) return;
  const copy = await encodeSnapshot({ ...snapshot, name }, compression);
  if ((await bucket.putIfAbsent(NAME_PREFIX + name, copy, { signal })) === "created") return;
  // It may be an earlier attempt of the same request.
  const named = await store.read(NAME_PREFIX + name, signal);
  if (!isReadable(named) || named.position.chain !== chain) throw nameTaken(store, name);
}

/** Reads the objects of `found` that this run has not `placed`. */
async function isIntact(
  store: BackupStore,
  found: Snapshot,
  placed: Snapshot,
  signal: AbortSignal,
): Promise<boolean> {
  if (faultIn(found, await store.listObjects(signal)) !== undefined) return false;
  const known = new Set(partsIn(placed).map(({ key }) => key));
  for (const part of partsIn(found).filter(({ key }) => !known.has(key)))
    if ((await contentFault(store.bucket, part, signal)) !== undefined) return false;
  return true;
}

function faultIn(image: ImageState, listed: ReadonlyMap<string, ListedObject>): string | undefined {
  for (const part of partsIn(image)) {
    const fault = listedFault(part, listed.get(part.key));
    if (fault !== undefined) return `the object ${part.key} ${fault.text}`;
  }
  return undefined;
}

function otherLog({ bucket }: BackupStore, { position }: Snapshot, url: string): MetaMasterError {
  return prefixRefused(
    bucket,
    `has a backup of slot ${position.slot}, but the log in ${url} no longer has that entry. The bucket has lost objects or was rolled back, so that backup may have the only copy of some writes`,
  );
}

function notExpired(error: unknown, slot: number): unknown {
  if (!(error instanceof MetaMasterError)) return error;
  const message = `The backup of slot ${slot} is complete, but the expired ones were not deleted. ${error.message}`;
  return new MetaMasterError(error.code, message, { cause: error, hint: error.hint });
}

function nameTaken({ bucket }: BackupStore, name: string): MetaMasterError {
  return new MetaMasterError("BackupNameTaken", `${bucket.url} already has a backup ${name}.`);
}
