import { hasCode, isKind, messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Random } from "../../base/random.ts";
import { bytesSource } from "../../bucket/byte-source.ts";
import { MIB } from "../../log/format/entry.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import { encodeSnapshot, type Snapshot } from "../../log/format/snapshot.ts";
import { checkNotDeleted } from "../../log/cluster-identity.ts";
import { backupId, backupKey, compareBackups } from "../../replica/restore/backup-id.ts";
import type { BackupPosition } from "../../replica/restore/backup-id.ts";
import { removeBackup } from "./delete-backup.ts";
import { isReadable, LAST_RUN_KEY, NAME_PREFIX } from "../../replica/restore/backup-store.ts";
import { bytesIn, partsIn, type BackupStore } from "../../replica/restore/backup-store.ts";
import type { BackupSummary, ListedSnapshot } from "../../replica/restore/backup-store.ts";
import { contentFault } from "../../replica/verify/object-fault.ts";
import { BackupObjects, dueSince } from "./backup-objects.ts";
import { isComplete } from "./backup-retention.ts";
import type { Run } from "./backup-runs.ts";
import { checkInLog, imageToCopy, otherLog, timeOf, type BackupSource } from "./backup-source.ts";
import { BackupTimeline } from "./backup-timeline.ts";
import { copyImage } from "./copy-image.ts";

/** The collector may delete what a long run needs. The next attempt keeps what was copied. */
const ATTEMPTS_MAX = 4;
const PART_BYTES = 4 * MIB;

export interface StoreRequest {
  readonly name?: string | undefined;
  /** Undefined: the end of the log. */
  readonly slot?: number | undefined;
  /** Read every object that is reused. */
  readonly verify?: boolean | undefined;
  readonly partBytes?: number;
}

export interface StoreDeps extends BackupSource {
  readonly store: BackupStore;
  readonly random: Random;
}

export interface StoredBackup extends BackupSummary {
  readonly id: string;
  readonly slot: number;
  readonly uploadedBytes: number;
  readonly reusedBytes: number;
  /** The keys of damaged objects that were stored again. */
  readonly repaired: readonly string[];
}

/** What a run begins with. */
interface Start {
  readonly timeline: BackupTimeline;
  /** The newest backup. `image`: undefined if it can't be read. */
  readonly base: (ListedSnapshot & { readonly image: Snapshot | undefined }) | undefined;
  /** `base`, if it is a backup of this cluster. */
  readonly own: Snapshot | undefined;
  readonly image: ImageState;
}

/** Only reads. Throws if the cluster may not add a backup to the prefix. */
export async function findStart(
  deps: StoreDeps,
  slot: number | undefined,
  signal: AbortSignal,
): Promise<Start> {
  const { store, replica } = deps;
  const timeline = new BackupTimeline(store, replica.reader.cluster);
  const last = (await store.listSnapshots(signal)).at(-1);
  const found = last && (await store.read(last.key, signal));
  const base = last && { ...last, image: isReadable(found) ? found : undefined };
  const own = base?.position.timeline === timeline.number ? base.image : undefined;
  timeline.checkOrder(base?.position);
  await timeline.checkOwner(own?.cluster, signal);
  const image = await imageToCopy(deps, slot, signal);
  if (own !== undefined) await checkInLog(deps, { store, newest: own, image }, signal);
  return { timeline, base, own, image };
}

/** Copies the image at a slot to the backups: the objects, the snapshot, and then the name. */
export async function storeBackup(
  deps: StoreDeps,
  request: StoreRequest,
  run: Run,
  signal: AbortSignal,
): Promise<StoredBackup> {
  const { replica, store, random } = deps;
  const { clock, logger, reader } = replica;
  const { name, slot, verify = false } = request;
  const lastRun = await store.lastRun(signal);
  const start = await findStart(deps, slot, signal);
  const { timeline, base } = start;
  if (lastRun !== undefined && compareBackups(lastRun.newest, base?.position) > 0) {
    const lost = `The backup ${backupId(lastRun.newest)} in ${store.bucket.url} is lost.`;
    logger.warn({}, `${lost} Check that no lifecycle rule or other program changes the prefix.`);
  }
  const baseBytes = base?.image === undefined ? 0 : bytesIn(base.image);
  const due = dueSince(lastRun?.checkedMs ?? base?.modifiedMs, clock.wallMs(), baseBytes);
  const config = { base, due, verify, resumes: slot === undefined };
  const objects = await BackupObjects.open(config, { store, random, logger }, signal);
  const snapshot = await copy({ ...deps, objects }, request, start, signal);
  const position = store.positionOf(snapshot);
  // A log that is being deleted may seem to end early.
  await checkNotDeleted(replica.bucket, reader.cluster, signal);
  const newest = (await store.listSnapshots(signal)).at(-1)?.position;
  timeline.checkOrder(newest);
  await run.checkMarker(signal);
  if (start.own === undefined) await timeline.take(signal);
  await putSnapshot(store, snapshot, signal);
  // An earlier slot may lack objects that are due.
  if (slot === undefined && compareBackups(position, newest) >= 0) {
    const line = `${backupId(position)} ${new Date(due.untilMs).toISOString()}\n`;
    await store.bucket.put(LAST_RUN_KEY, bytesSource(Buffer.from(line)), { signal });
  }
  if (name !== undefined) await putName(store, snapshot, name, signal);
  // With the marker still there, all who delete objects later will see this backup.
  await run.checkMarker(signal).catch(async (error: unknown) => {
    if (hasCode(error, "BackupTooSlow")) await withdraw(store, position, name, signal);
    throw error;
  });
  return {
    ...store.summaryOf({ name }, snapshot),
    id: backupId(position),
    slot: position.slot,
    uploadedBytes: objects.uploadedBytes,
    reusedBytes: objects.reusedBytes(snapshot),
    repaired: objects.repaired,
  };
}

async function copy(
  deps: StoreDeps & { readonly objects: BackupObjects },
  { slot, partBytes = PART_BYTES }: StoreRequest,
  { timeline, base, own, image }: Start,
  signal: AbortSignal,
): Promise<Snapshot> {
  const { replica, store, objects } = deps;
  const { uid: cluster, continues } = replica.reader.cluster;
  for (let attempt = 1; ; attempt++) {
    let snapshot: Snapshot;
    try {
      const wallTimeMs = await timeOf(deps, image, signal);
      const images = { image, newest: base?.image, isSameLog: own !== undefined };
      const target = store.bucket;
      const files = await copyImage({ replica, target, objects }, images, partBytes, signal);
      snapshot = { ...files, cluster, wallTimeMs, ...(timeline.number > 1 && { continues }) };
    } catch (error) {
      const mayBeTrimmed = isKind(error, "corrupt") || hasCode(error, "TrimmedAway");
      if (!mayBeTrimmed || attempt === ATTEMPTS_MAX) throw error;
      replica.logger.warn({ err: error }, `${messageOf(error)} Reading the log again.`);
      image = await imageToCopy(deps, slot, signal);
      continue;
    }
    const fault = await objects.check(snapshot, signal);
    if (fault === undefined) return snapshot;
    if (attempt < ATTEMPTS_MAX) continue;
    const message = `No backup was made: in ${store.bucket.url} ${fault}.`;
    throw new MetaMasterError("BackupDamaged", message, {
      hint: "Check that no lifecycle rule or other program changes the prefix, and try again.",
    });
  }
}

/** An intact snapshot of the same slot stays, because another run may be reusing its objects. */
async function putSnapshot(
  store: BackupStore,
  snapshot: Snapshot,
  signal: AbortSignal,
): Promise<void> {
  const { bucket, compression } = store;
  const bytes = await encodeSnapshot(snapshot, compression);
  const key = backupKey(store.positionOf(snapshot));
  if ((await bucket.putIfAbsent(key, bytes, { signal })) === "created") return;
  const found = await store.read(key, signal);
  if (isReadable(found) && found.position.chain !== snapshot.position.chain)
    throw otherLog(store, found, "the bucket");
  if (!isReadable(found) || !(await isIntact(store, found, snapshot, signal)))
    await bucket.put(key, bytesSource(bytes), { signal });
}

async function putName(
  store: BackupStore,
  snapshot: Snapshot,
  name: string,
  signal: AbortSignal,
): Promise<void> {
  const bytes = await encodeSnapshot({ ...snapshot, name }, store.compression);
  if ((await store.bucket.putIfAbsent(NAME_PREFIX + name, bytes, { signal })) === "created") return;
  // It may be an earlier attempt of the same request.
  const named = await store.read(NAME_PREFIX + name, signal);
  if (!isReadable(named) || named.position.chain !== snapshot.position.chain)
    throw nameTaken(store, name);
}

/** A run that was stopped just before its last puts may have stored a backup without objects. */
async function withdraw(
  store: BackupStore,
  position: BackupPosition,
  name: string | undefined,
  signal: AbortSignal,
): Promise<void> {
  for (const key of [...(name === undefined ? [] : [NAME_PREFIX + name]), backupKey(position)]) {
    const found = await store.read(key, signal);
    const isOurs = isReadable(found) && compareBackups(store.positionOf(found), position) === 0;
    if (isOurs && !isComplete(found, await store.listObjects(signal)))
      await removeBackup(store, key, position, signal);
  }
}

/** Reads the objects of `found` that this run has not `placed`. */
async function isIntact(
  store: BackupStore,
  found: Snapshot,
  placed: Snapshot,
  signal: AbortSignal,
): Promise<boolean> {
  const known = new Set(partsIn(placed).map(({ key }) => key));
  for (const part of partsIn(found).filter(({ key }) => !known.has(key)))
    if ((await contentFault(store.bucket, part, signal)) !== undefined) return false;
  return true;
}

export function nameTaken({ bucket }: BackupStore, name: string): MetaMasterError {
  return new MetaMasterError("BackupNameTaken", `${bucket.url} already has a backup ${name}.`);
}
