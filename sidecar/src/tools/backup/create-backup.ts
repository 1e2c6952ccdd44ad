import { hasCode, MetaMasterError } from "../../base/errors.ts";
import type { Random } from "../../base/random.ts";
import { bytesSource } from "../../bucket/byte-source.ts";
import { WrappedBucket } from "../../bucket/wrapped-bucket.ts";
import { trackedObjectsOf } from "../../log/format/image.ts";
import { claimBackups, type BackupPrefix } from "../../replica/restore/backup-prefix.ts";
import { BackupStore, NAME_PREFIX } from "../../replica/restore/backup-store.ts";
import { tableId } from "./backup-objects.ts";
import { freeSpace, HOUR_MS, type Freed, type KeepConfig } from "./backup-retention.ts";
import { withRun, type Run } from "./backup-runs.ts";
import { imageToCopy, type BackupSource } from "./backup-source.ts";
import { findStart, nameTaken, storeBackup } from "./store-backup.ts";
import type { StoredBackup, StoreDeps, StoreRequest } from "./store-backup.ts";

/** Has the time at which a run has last expired backups. */
const EXPIRED_KEY = "expired";

export interface BackupRequest extends StoreRequest {
  readonly keep: KeepConfig;
}

export interface BackupDeps extends BackupSource {
  readonly prefix: BackupPrefix;
  readonly random: Random;
}

export type CreatedBackup = StoredBackup & Freed;

/** Stores a backup, and then deletes what has expired. In a full store it deletes that first. */
export async function createBackup(
  source: BackupDeps,
  request: BackupRequest,
  signal: AbortSignal,
): Promise<CreatedBackup> {
  const { replica, prefix, random } = source;
  const { clock, logger, reader } = replica;
  const { name, slot, verify = false, keep } = request;
  // A bad slot or an empty log must not mark a new prefix.
  const beforeCreation = async (): Promise<void> => void (await imageToCopy(source, slot, signal));
  const store = await claimBackups({ ...prefix, beforeCreation }, reader.cluster, signal);
  const { bucket } = store;
  const deps = { ...source, store };
  if (name !== undefined && (await bucket.head(NAME_PREFIX + name, { signal })) !== undefined)
    throw nameTaken(store, name);
  const kind = name === undefined && slot === undefined && !verify ? "plain" : "special";
  const all: (Freed | undefined)[] = [];
  // Recent backups are given up only if the expired ones don't make enough room.
  const steps = [false, true];
  let stored: StoredBackup | undefined;
  while (stored === undefined) {
    try {
      stored = await withRun({ bucket, clock, logger, random }, kind, signal, (run, inner) =>
        storeBackup(watched(deps, run), request, run, inner),
      );
    } catch (error) {
      if (!hasCode(error, "BucketFull")) throw error;
      all.push(await makeRoom(deps, { keep, steps, error }, signal));
    }
  }
  const { id } = stored;
  all.push(
    await expireHourly(deps, keep, signal).catch((error: unknown) => {
      throw notExpired(error, id);
    }),
  );
  const expired = all.flatMap((each) => each?.expired ?? []);
  const freedBytes = all.reduce((sum, each) => sum + (each?.freedBytes ?? 0), 0);
  return { ...stored, expired, freedBytes };
}

/** Takes the next `steps` until one deletes something. Throws `BucketFull` if none does. */
async function makeRoom(
  deps: StoreDeps,
  { keep, steps, error }: { keep: KeepConfig; steps: boolean[]; error: MetaMasterError },
  signal: AbortSignal,
): Promise<Freed> {
  const { store } = deps;
  const { clock, logger } = deps.replica;
  const findWanted = async (inner: AbortSignal): Promise<(key: string) => boolean> => {
    // It also refuses a cluster that may not use the prefix, before anything is deleted.
    const { image } = await findStart(deps, undefined, inner);
    const tables = [...image.files.values()].flatMap(trackedObjectsOf);
    const ids = new Set(tables.map((table) => tableId(store, table)));
    return (key) => ids.has(key.slice(key.lastIndexOf("-") + 1));
  };
  let hint =
    "Give the store more space, lower `backup.keep`, or delete backups with `metamaster backup delete`.";
  for (let dropsRecent; (dropsRecent = steps.shift()) !== undefined;) {
    const expiry = { keep, dropsRecent, findWanted };
    const freed = await freeSpace({ store, clock, logger }, expiry, signal);
    if (freed === undefined) {
      hint = `No space can be freed while another run is in progress, or for 5 minutes after one was killed. ${hint}`;
      break;
    }
    if (freed.expired.length === 0 && freed.freedBytes === 0) continue;
    const which = dropsRecent
      ? "recent backups that `backup.keep` doesn't keep"
      : "expired backups";
    const deleted = `Deleted ${freed.expired.length} ${which}, and ${freed.freedBytes} bytes.`;
    logger.warn({}, `${store.bucket.url} is full. ${deleted} Give the store more space.`);
    return freed;
  }
  throw new MetaMasterError(error.code, `No backup was made. ${error.message}`, {
    cause: error,
    hint,
  });
}

/** It reads every backup, so only the first run of each hour does it. */
async function expireHourly(
  { store, replica: { clock, logger } }: StoreDeps,
  keep: KeepConfig,
  signal: AbortSignal,
): Promise<Freed | undefined> {
  const hour = new Date(Math.floor(clock.wallMs() / HOUR_MS) * HOUR_MS).toISOString();
  if ((await store.readLine(EXPIRED_KEY, signal)) === hour) return undefined;
  const freed = await freeSpace({ store, clock, logger }, { keep }, signal);
  if (freed === undefined) return undefined;
  try {
    await store.bucket.put(EXPIRED_KEY, bytesSource(Buffer.from(`${hour}\n`)), { signal });
  } catch (error) {
    if (!hasCode(error, "BucketFull")) throw error;
  }
  return freed;
}

/** Reports each entry, each copied block and each answer of the backups' store to the run. */
function watched(deps: StoreDeps, { onProgress }: Run): StoreDeps {
  const { replica, store } = deps;
  const { reader, progress } = replica;
  const seen = <T>(result: T): T => {
    onProgress();
    return result;
  };
  const bucket = new WrappedBucket(store.bucket, (_info, call, work) => work(call).then(seen));
  return {
    ...deps,
    store: new BackupStore({ bucket, compression: store.compression, cluster: store.cluster }),
    replica: {
      ...replica,
      progress: { report: (...args) => seen(progress.report(...args)) },
      reader: {
        cluster: reader.cluster,
        next: (position, signal) => reader.next(position, signal).then(seen),
        read: (slot, signal) => reader.read(slot, signal).then(seen),
        findGap: (slot, signal) => reader.findGap(slot, signal),
      },
    },
  };
}

function notExpired(error: unknown, id: string): unknown {
  if (!(error instanceof MetaMasterError)) return error;
  const message = `The backup ${id} is complete, but the expired ones were not deleted. ${error.message}`;
  return new MetaMasterError(error.code, message, { cause: error, hint: error.hint });
}
