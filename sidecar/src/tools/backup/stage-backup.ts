import type { Compression } from "../../base/compression.ts";
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { messageOf } from "../../base/errors.ts";
import type { Random } from "../../base/random.ts";
import { sha256Hex } from "../../base/sha256.ts";
import type { Bucket, ListedObject } from "../../bucket/bucket.ts";
import { bytesSource } from "../../bucket/byte-source.ts";
import { MIB, TABLE_PREFIX, type Digest, type StoredPart } from "../../log/format/entry.ts";
import { trackedObjectsOf } from "../../log/format/image.ts";
import type { ImageFile, ImageState } from "../../log/format/image-state.ts";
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

export interface StageDeps {
  /** Its bucket is the cluster's. No file is written. */
  readonly replica: Pick<ReplicaDeps, "bucket" | "fetch" | "progress" | "clock" | "logger">;
  readonly backups: Bucket;
  readonly compression: Compression;
  readonly random: Random;
}

interface StageInput {
  readonly backup: Snapshot;
  readonly current: ImageState;
}

/**
 * Copies what the cluster's bucket lacks of a backup into it, so that a member can restore it
 * without access to the backups (docs/decisions/0067). It changes nothing that the log refers to.
 * Returns the key for `readStaged`. Throws `BackupDamaged`.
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
        return stage(watched(deps, run), input, inner);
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

/** Only a run that makes progress keeps its marker. */
function watched(deps: StageDeps, run: Run): StageDeps {
  const replica = { ...deps.replica, bucket: watchedBucket(deps.replica.bucket, run) };
  return { ...deps, replica, backups: watchedBucket(deps.backups, run) };
}

async function stage(
  deps: StageDeps,
  { backup, current }: StageInput,
  signal: AbortSignal,
): Promise<string> {
  const { bucket, fetch, progress } = deps.replica;
  const folder = `${STAGED_PREFIX}${backup.position.chain.slice(0, 32)}/`;
  // A trim may have named a key that an earlier run wrote, so no run writes it again.
  const newKey = (name: string): string =>
    `${name}${Buffer.from(deps.random.bytes(ID_BYTES)).toString("hex")}`;
  // Otherwise the folder could expire while this run reads what an earlier one has copied.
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
      progress.report("copy", (doneBytes += Math.max(0, upTo - counted)), totalBytes);
      counted = Math.max(counted, upTo);
    };
    // Like the key in the backups, it reveals nothing about the content.
    const name = `${folder}${sha256Hex(part.key).slice(0, 32)}-`;
    let key = await firstIntact(bucket, part, earlier.get(name) ?? [], listed, inner);
    if (key === undefined)
      await copy(bucket, streams, { part, key: (key = newKey(name)), count }, inner);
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

/** The objects that no pending trim names. */
async function listUsable(
  bucket: Bucket,
  { trims }: ImageState,
  signal: AbortSignal,
): Promise<Map<string, ListedObject>> {
  const objects = await listAll(bucket, TABLE_PREFIX, signal);
  const listed = new Map(objects.map((object) => [object.key, object]));
  for (const { keys } of trims) for (const key of keys) listed.delete(key);
  return listed;
}

/** The keys of the cluster's tables and chunks. File names prove nothing: RocksDB repeats numbers. */
function intactByDigest(
  { files }: ImageState,
  listed: ReadonlyMap<string, ListedObject>,
): Map<Digest, string> {
  const intact = [...files.values()]
    .flatMap(trackedObjectsOf)
    .filter((part) => listedFault(part, listed.get(part.key)) === undefined);
  return new Map(intact.map(({ sha256, key }) => [sha256, key]));
}

/** It reads them, or a damaged copy would fail every later run. */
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

/** The same file, with other keys for all of its objects. */
function withObjects(file: ImageFile, keyOf: (part: StoredPart) => string): ImageFile {
  const moved = (part: StoredPart): StoredPart => ({ ...part, key: keyOf(part) });
  if (file.kind === "table") return { ...file, key: keyOf(file) };
  if (file.kind === "append" && file.base !== undefined)
    return { ...file, base: { ...file.base, parts: file.base.parts.map(moved) } };
  if (file.kind !== "chunked") return file;
  const chunks = new Map(file.chunks);
  for (const [index, chunk] of file.chunks)
    if (chunk.object !== undefined) chunks.set(index, { ...chunk, object: moved(chunk.object) });
  return { ...file, chunks };
}
