import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { sha256Hex } from "../../base/sha256.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { bytesSource } from "../../bucket/byte-source.ts";
import type { ImagePath, StoredPart } from "../../log/format/entry.ts";
import { trackedObjectsOf } from "../../log/format/image.ts";
import type { ImageFile, ImageState } from "../../log/format/image-state.ts";
import type { ReplicaDeps } from "../../replica/disk/replica-deps.ts";
import { basesOf } from "../../replica/restore/log-replay.ts";
import { replayFrom } from "../../replica/restore/restore.ts";
import { AppendParts } from "./append-parts.ts";
import type { BackupObjects } from "./backup-objects.ts";
import { freeingReader } from "./freeing-reader.ts";
import { ObjectStreams } from "./object-streams.ts";

export interface CopyDeps {
  /** Reads the cluster's bucket. */
  readonly replica: ReplicaDeps;
  readonly target: Bucket;
  readonly objects: BackupObjects;
}

/**
 * Stores all that the image needs in the backups, and returns an image with the same files that
 * needs no log. `partBytes`: the size of a read, and of the parts of WALs and MANIFESTs.
 */
export async function copyImage(
  deps: CopyDeps,
  image: ImageState,
  partBytes: number,
  signal: AbortSignal,
): Promise<ImageState> {
  const { replica, target, objects } = deps;
  const streams = new ObjectStreams(replica.bucket, partBytes);
  const sources = [...image.files.values()].flatMap(trackedObjectsOf);
  let totalBytes = sources.reduce((sum, { size }) => sum + size, 0);
  for (const file of image.files.values()) if (file.kind === "append") totalBytes += file.size;
  let doneBytes = 0;
  const onBytes = (bytes: number): void =>
    replica.progress.report("backup", (doneBytes += bytes), totalBytes);
  // The log comes first, because it is trimmed sooner than the tables.
  const appends = await copyAppends({ ...deps, streams, onBytes }, image, partBytes, signal);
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
    copies.set(part.key, await objects.place(part, upload, inner));
    count(part.size);
  });
  const { slot } = image.position;
  const files = new Map<ImagePath, ImageFile>();
  for (const [path, file] of image.files)
    files.set(
      path,
      file.kind === "append" ? appends.finished(path, slot + 1) : moved(file, copies),
    );
  return {
    ...image,
    files,
    garbage: new Map(),
    uploads: new Map(),
    trims: [],
    trimmedThrough: slot,
  };
}

async function copyAppends(
  deps: CopyDeps & { readonly streams: ObjectStreams; readonly onBytes: (bytes: number) => void },
  image: ImageState,
  partBytes: number,
  signal: AbortSignal,
): Promise<AppendParts> {
  const { replica, target, objects, streams, onBytes } = deps;
  const stored = new ObjectStreams(target, partBytes);
  const parts = new AppendParts(image, partBytes, {
    store: (bytes) => {
      onBytes(bytes.length);
      const upload = (key: string): Promise<void> =>
        target.put(key, bytesSource(bytes), { signal });
      return objects.place({ size: bytes.length, sha256: sha256Hex(bytes) }, upload, signal);
    },
    load: (part) => stored.use(part, signal, (read) => read(0, part.size)),
  });
  const start = { image, errorIfTrimmed: undefined };
  const buffer = new Uint8Array(partBytes);
  for (const { path, base } of basesOf(start)) {
    let offset = 0;
    for (const part of base.parts) {
      await streams.use(part, signal, async (read) => {
        for (let done = 0; done < part.size; done += partBytes) {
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
  await replayFrom(quiet, parts, start, { kind: "slot", slot: image.position.slot }, signal);
  return parts;
}

/** `copies`: by the key in the cluster's bucket. */
function moved(file: ImageFile, copies: ReadonlyMap<string, StoredPart>): ImageFile {
  const copyOf = ({ key }: StoredPart): StoredPart => {
    const copy = copies.get(key);
    if (copy === undefined) throw new Error(`${key} was not copied`);
    return copy;
  };
  if (file.kind === "table") return { ...file, key: copyOf(file).key };
  if (file.kind !== "chunked") return file;
  const chunks = new Map(file.chunks);
  for (const [index, chunk] of file.chunks)
    if (chunk.object !== undefined) chunks.set(index, { ...chunk, object: copyOf(chunk.object) });
  return { ...file, chunks };
}
