import type { Compression } from "../../base/compression.ts";
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { messageOf } from "../../base/errors.ts";
import type { Random } from "../../base/random.ts";
import { sha256Hex } from "../../base/sha256.ts";
import type { Bucket, ListedObject } from "../../bucket/bucket.ts";
import { bytesSource } from "../../bucket/byte-source.ts";
import { MIB, TABLE_PREFIX, type Digest, type StoredPart } from "../../log/format/entry.ts";
import { trackedObjectsOf } from "../../log/format/mutable-file-set.ts";
import type { ReplicatedFile, FileSet } from "../../log/format/file-set.ts";
import { encodeSnapshot, type Snapshot } from "../../log/format/snapshot.ts";
import { STAGED_PREFIX } from "../../log/staged.ts";
import type { ReplicaDeps } from "../../replica/disk/replica-deps.ts";
import { asBackupError } from "../../replica/disk/unreadable-object.ts";
import { listAll, partsIn } from "../../replica/restore/backup-store.ts";
import { contentFault, listedFault } from "../../replica/verify/object-fault.ts";
import { watchedBucket, withRun, type Run } from "./backup-runs.ts";
import { ObjectStreams } from "./object-streams.ts";

const BLOCK_BYTES = 4 * MIB;
const ID_BYTES = 32;

/** The two buckets between which `stageBackup` copies. */
export interface StageDeps {
  /** Access to the cluster's bucket, which receives the copy. No local file is written. */
  readonly replica: Pick<ReplicaDeps, "bucket" | "fetch" | "progress" | "clock" | "logger">;
  readonly backups: Bucket;
  readonly compression: Compression;
  readonly random: Random;
}

interface StageInput {
  readonly backup: Snapshot;
  /** The current state of the cluster's files. */
  readonly current: FileSet;
}

/**
 * Copies a backup into the cluster's bucket, except the objects that are already there, so that a
 * member can restore it without access to the backup store. It changes nothing that the log refers
 * to. If possible, a marker in the backup store keeps the backup from expiring meanwhile.
 *
 * Returns the key of the copied snapshot, for `readStaged`. Throws `BackupDamaged`.
 */
export async function stageBackup(
  deps: StageDeps,
  input: StageInput,
  signal: AbortSignal,
): Promise<string> {
  const { replica, backups, random } = deps;
  const { clock, logger } = replica;
  let hasMarker = false;
  try {
    // No backup expires while a run has a marker, and other runs don't wait for a special one.
    return await withRun(
      { bucket: backups, clock, logger, random },
      "special",
      signal,
      (run, inner) => {
        hasMarker = true;
        return stage(withRunProgress(deps, run), input, inner);
      },
    );
  } catch (error) {
    if (hasMarker || signal.aborted) throw error;
    // A store that is full or read-only must not prevent a restore.
    logger.warn(
      { err: error },
      `${messageOf(error)} A backup without a name may expire during the copy.`,
    );
    return await stage(deps, input, signal);
  }
}

/**
 * Returns a copy of `deps` whose buckets report each successful call as progress of `run`, because
 * only a run that makes progress keeps its marker.
 */
function withRunProgress(deps: StageDeps, run: Run): StageDeps {
  const replica = { ...deps.replica, bucket: watchedBucket(deps.replica.bucket, run) };
  return { ...deps, replica, backups: watchedBucket(deps.backups, run) };
}

/**
 * Copies the backup's objects to a folder of the cluster's bucket, unless the cluster uses the same
 * content or an earlier attempt left an intact copy. Then it stores a snapshot that refers to these
 * objects, and returns its key. Throws `BackupDamaged`.
 */
async function stage(
  deps: StageDeps,
  { backup, current }: StageInput,
  signal: AbortSignal,
): Promise<string> {
  const { bucket, fetch, progress } = deps.replica;
  const folder = `${STAGED_PREFIX}${backup.position.chain.slice(0, 32)}/`;
  // Every key is new, because one that an earlier run wrote may already be scheduled for deletion.
  const newKey = (name: string): string =>
    `${name}${Buffer.from(deps.random.bytes(ID_BYTES)).toString("hex")}`;
  // A new object keeps the folder from expiring while we read what an earlier run has copied.
  await bucket.put(newKey(`${folder}begun-`), bytesSource(Buffer.from("\n")), { signal });

  const listed = await listUsable(bucket, current, signal);
  const used = intactByDigest(current, listed);
  const earlier = Map.groupBy(
    [...listed.keys()].filter((key) => key.startsWith(folder)),
    (key) => key.slice(0, -2 * ID_BYTES),
  );
  const missing = partsIn(backup).filter(({ sha256 }) => !used.has(sha256));

  const totalBytes = missing.reduce((sum, { size }) => sum + size, 0);
  let doneBytes = 0;
  const streams = new ObjectStreams(deps.backups, BLOCK_BYTES);
  const copies = new Map(used);
  await eachParallel(missing, fetch.parallelFiles, signal, async (part, inner) => {
    let counted = 0;
    const count = (upTo: number): void => {
      doneBytes += Math.max(0, upTo - counted);
      progress.report("copy", doneBytes, totalBytes);
      counted = Math.max(counted, upTo);
    };

    // Like the key in the backup store, this name reveals nothing about the content.
    const name = `${folder}${sha256Hex(part.key).slice(0, 32)}-`;
    let key = await firstIntact(bucket, part, earlier.get(name) ?? [], listed, inner);
    if (key === undefined) {
      key = newKey(name);
      await copy(bucket, streams, { part, key, count }, inner);
    }
    copies.set(part.sha256, key);
    count(part.size);
  }).catch((error: unknown) => {
    throw asBackupError(deps.backups, error);
  });

  const keyOf = ({ key, sha256 }: StoredPart): string => copies.get(sha256) ?? key;
  const files = new Map([...backup.files].map(([path, file]) => [path, withObjects(file, keyOf)]));
  const key = newKey(`${folder}image-`);
  const bytes = await encodeSnapshot({ ...backup, files }, deps.compression);
  await bucket.put(key, bytesSource(bytes), { signal });
  return key;
}

/**
 * Lists the objects under `tables/` by key, except those that the log has scheduled for deletion.
 */
async function listUsable(
  bucket: Bucket,
  { trims }: FileSet,
  signal: AbortSignal,
): Promise<Map<string, ListedObject>> {
  const objects = await listAll(bucket, TABLE_PREFIX, signal);
  const listed = new Map(objects.map((object) => [object.key, object]));
  for (const { keys } of trims) for (const key of keys) listed.delete(key);
  return listed;
}

/**
 * Maps the digest of each of the cluster's tables and chunks to its key, if the listing shows no
 * fault of the object. File names can't identify the content, because RocksDB repeats file
 * numbers.
 */
function intactByDigest(
  { files }: FileSet,
  listed: ReadonlyMap<string, ListedObject>,
): Map<Digest, string> {
  const intact = [...files.values()]
    .flatMap(trackedObjectsOf)
    .filter((part) => listedFault(part, listed.get(part.key)) === undefined);
  return new Map(intact.map(({ sha256, key }) => [sha256, key]));
}

/**
 * Returns the first of `keys` whose object has the content of `part`, or undefined if none does. It
 * downloads the objects to check that, because reusing a damaged copy would fail every later run.
 */
async function firstIntact(
  bucket: Bucket,
  part: StoredPart,
  keys: readonly string[],
  listed: ReadonlyMap<string, ListedObject>,
  signal: AbortSignal,
): Promise<string | undefined> {
  for (const key of keys) {
    const fault =
      listedFault(part, listed.get(key)) ?? (await contentFault(bucket, { ...part, key }, signal));
    if (fault === undefined) return key;
  }
  return undefined;
}

/**
 * Copies the object `part` from `streams` to `key` in `bucket`, and verifies its digest on the way.
 * Calls `count` with the end offset of each read.
 */
function copy(
  bucket: Bucket,
  streams: ObjectStreams,
  { part, key, count }: { part: StoredPart; key: string; count: (upTo: number) => void },
  signal: AbortSignal,
): Promise<void> {
  return streams.use(part, signal, (read, reading) => {
    const counting: typeof read = (offset, length, buffer) =>
      read(offset, length, buffer).finally(() => count(offset + length));
    return bucket.put(key, { size: part.size, read: counting }, { signal: reading });
  });
}

/** Returns the description of a file with the key of each of its objects replaced by `keyOf`. */
function withObjects(file: ReplicatedFile, keyOf: (part: StoredPart) => string): ReplicatedFile {
  const moved = (part: StoredPart): StoredPart => ({ ...part, key: keyOf(part) });
  if (file.kind === "table") return { ...file, key: keyOf(file) };
  if (file.kind === "append" && file.base !== undefined) {
    return { ...file, base: { ...file.base, parts: file.base.parts.map(moved) } };
  }
  if (file.kind !== "chunked") return file;
  const chunks = new Map(file.chunks);
  for (const [index, chunk] of file.chunks) {
    if (chunk.object !== undefined) chunks.set(index, { ...chunk, object: moved(chunk.object) });
  }
  return { ...file, chunks };
}
