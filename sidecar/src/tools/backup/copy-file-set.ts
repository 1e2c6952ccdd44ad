import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { hasCode } from "../../base/errors.ts";
import { sha256Hex } from "../../base/sha256.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { bytesSource } from "../../bucket/byte-source.ts";
import type { ReplicatedPath, StoredPart } from "../../log/format/entry.ts";
import { trackedObjectsOf } from "../../log/format/mutable-file-set.ts";
import type { ReplicatedFile, FileSet } from "../../log/format/file-set.ts";
import type { ReplicaDeps } from "../../replica/disk/replica-deps.ts";
import { basesOf } from "../../replica/restore/log-replay.ts";
import { replayFrom } from "../../replica/restore/restore.ts";
import { AppendParts, type PartStore } from "./append-parts.ts";
import type { BackupObjects } from "./backup-objects.ts";
import { prepareReusableParts } from "./earlier-appends.ts";
import { freeingReader } from "./freeing-reader.ts";
import { ObjectStreams } from "./object-streams.ts";

/** The source of a copy (`replica`), and the backup store that receives it (`target`). */
export interface CopyDeps {
  /** Reads the cluster's bucket. */
  readonly replica: ReplicaDeps;
  readonly target: Bucket;
  readonly objects: BackupObjects;
}

/** The file set to copy, and the backup that it can build on. */
export interface CopyFileSets {
  readonly fileSet: FileSet;
  /** The newest backup, if it can be read. */
  readonly newest: FileSet | undefined;
  /** Whether both file sets are of the same cluster, so that their slots can be compared. */
  readonly isSameLog: boolean;
}

/**
 * Copies the content of a file set from the cluster's bucket to the backup store, except what is
 * already there. Returns a file set of the same files that refers to the copies and needs no log.
 * `partBytes` is the size of a read, and the largest size of a stored part of a WAL or MANIFEST.
 */
export async function copyFileSet(
  deps: CopyDeps,
  fileSets: CopyFileSets,
  partBytes: number,
  signal: AbortSignal,
): Promise<FileSet> {
  const { replica, target, objects } = deps;
  const { fileSet, newest, isSameLog } = fileSets;
  const streams = new ObjectStreams(replica.bucket, partBytes);

  const sources = [...fileSet.files.values()].flatMap(trackedObjectsOf);
  const tableBytes = sources.reduce((sum, { size }) => sum + size, 0);
  let totalBytes = tableBytes;
  for (const file of fileSet.files.values()) {
    if (file.kind === "append") totalBytes += file.size;
  }
  let doneBytes = 0;
  const onBytes = (bytes: number): void => {
    doneBytes += bytes;
    replica.progress.report("backup", doneBytes, totalBytes);
  };

  // Copy from the log first, because its entries are deleted sooner than the tables.
  const copyLog = (mayHaveGrown: boolean): Promise<AppendParts> =>
    copyAppends({ ...deps, streams, onBytes, partBytes }, fileSets, mayHaveGrown, signal);
  const isLater = isSameLog && (newest?.position.slot ?? Infinity) < fileSet.position.slot;
  const appends = await copyLog(isLater).catch((error: unknown) => {
    // An undo may have replaced a file with another one of the same name.
    if (!isLater || !hasCode(error, "ImageIncomplete")) throw error;
    return copyLog(false);
  });

  doneBytes = totalBytes - tableBytes;
  const copies = new Map<string, StoredPart>();
  await eachParallel(sources, replica.fetch.parallelFiles, signal, async (part, inner) => {
    let counted = 0;
    const count = (upTo: number): void => {
      onBytes(Math.max(0, upTo - counted));
      counted = Math.max(counted, upTo);
    };
    const upload = (key: string): Promise<void> =>
      streams.use(part, inner, (read, reading) => {
        const counting: typeof read = (offset, length, buffer) =>
          read(offset, length, buffer).finally(() => count(offset + length));
        return target.put(key, { size: part.size, read: counting }, { signal: reading });
      });
    copies.set(part.key, await objects.placeTable(part, upload));
    count(part.size);
  });

  const { slot } = fileSet.position;
  const files = new Map<ReplicatedPath, ReplicatedFile>();
  for (const [path, file] of fileSet.files) {
    files.set(
      path,
      file.kind === "append" ? appends.finished(path, slot + 1) : withCopiedObjects(file, copies),
    );
  }
  return {
    ...fileSet,
    files,
    garbage: new Map(),
    uploads: new Map(),
    trims: [],
    trimmedThrough: slot,
  };
}

interface AppendDeps extends CopyDeps {
  readonly streams: ObjectStreams;
  readonly onBytes: (bytes: number) => void;
  readonly partBytes: number;
}

/**
 * Copies the WALs and MANIFESTs to the backup store by replaying the log, and returns their parts.
 * Reads only the bytes that the newest backup lacks. With `mayHaveGrown`, a file that is longer
 * than in that backup is assumed to begin with the same bytes. Throws `ImageIncomplete` (corrupt)
 * if a file ends up with the wrong size or checksum.
 */
async function copyAppends(
  deps: AppendDeps,
  fileSets: CopyFileSets,
  mayHaveGrown: boolean,
  signal: AbortSignal,
): Promise<AppendParts> {
  const { replica, target, objects, streams, onBytes, partBytes } = deps;
  const { fileSet, newest } = fileSets;
  const stored = new ObjectStreams(target, partBytes);
  const store: PartStore = {
    store: (bytes) => {
      onBytes(bytes.length);
      const upload = (key: string): Promise<void> =>
        target.put(key, bytesSource(bytes), { signal });
      return objects.placePart({ size: bytes.length, sha256: sha256Hex(bytes) }, upload);
    },
    load: (part) => stored.use(part, signal, (read) => read(0, part.size)),
  };
  const earlier = await prepareReusableParts({ objects, store, partBytes }, fileSets, mayHaveGrown);
  const parts = new AppendParts(fileSet, partBytes, store, earlier);

  // Declare the bytes that the newest backup has as the file's base (its beginning that needs no
  // log), so that the replay skips their entries.
  const files = new Map(fileSet.files);
  for (const [path, file] of fileSet.files) {
    const size = parts.sizeOf(path);
    if (file.kind !== "append" || size <= (file.base?.size ?? 0)) continue;
    const firstSlot = Math.max(file.firstSlot, (newest?.position.slot ?? -1) + 1);
    files.set(path, { ...file, firstSlot, base: { size, parts: [] } });
  }
  const start = { fileSet: { ...fileSet, files }, errorIfTrimmed: undefined };

  // Copy the bases that are stored as objects in the cluster's bucket.
  const buffer = new Uint8Array(partBytes);
  for (const { path, base } of basesOf(start)) {
    let offset = 0;
    for (const part of base.parts) {
      await streams.use(part, signal, async (read) => {
        for (let done = parts.sizeOf(path) - offset; done < part.size; done += partBytes) {
          const bytes = await read(done, Math.min(partBytes, part.size - done), buffer);
          await parts.append(path, offset + done, bytes);
        }
      });
      offset += part.size;
    }
  }

  const quiet = {
    ...replica,
    reader: freeingReader(replica.reader),
    progress: { report: () => undefined },
  };
  const { slot } = fileSet.position;
  await replayFrom(quiet, parts, start, { kind: "slot", slot }, signal);

  // Check every file now, while the caller can still try again without `mayHaveGrown`.
  for (const [path, { kind }] of files) if (kind === "append") parts.finished(path, slot + 1);
  return parts;
}

/**
 * Returns the description of a file with its table or chunks pointing to their copies in the backup
 * store. `copies` is indexed by the key in the cluster's bucket. Throws if a copy is missing.
 */
function withCopiedObjects(
  file: ReplicatedFile,
  copies: ReadonlyMap<string, StoredPart>,
): ReplicatedFile {
  const copyOf = ({ key }: StoredPart): StoredPart => {
    const copy = copies.get(key);
    if (copy === undefined) throw new Error(`${key} was not copied`);
    return copy;
  };
  if (file.kind === "table") return { ...file, key: copyOf(file).key };
  if (file.kind !== "chunked") return file;
  const chunks = new Map(file.chunks);
  for (const [index, chunk] of file.chunks) {
    if (chunk.object !== undefined) chunks.set(index, { ...chunk, object: copyOf(chunk.object) });
  }
  return { ...file, chunks };
}
