/**
 * Compares and writes chunked files: extra files that are large, or that the master changes in
 * place. The log stores such a file as chunks of equal size, each with its own digest, so that only
 * the chunks that differ need a download (docs/reference/formats.md#chunks).
 */
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { FileHandle } from "../../base/file-system.ts";
import {
  CHUNK_BLOCKS,
  chunkBuffer,
  chunkCount,
  chunkLength,
  HOLE,
  NO_BLOCKS,
} from "../../log/format/chunks.ts";
import type { Chunk } from "../../log/format/entry.ts";
import type { ChunkedFile } from "../../log/format/file-set.ts";
import type { AppendFiles } from "./append-files.ts";
import type { TableFetcher } from "./table-fetch.ts";

const PARALLEL_CHUNKS = 8;
/**
 * How many files are written at a time. `AppendFiles` keeps more than that open, so it never closes
 * a file that is in use.
 */
const FILES_AT_ONCE = 32;

type FileChunk = readonly [file: LocalChunks, index: number, chunk: Chunk];

interface PlaceDeps {
  readonly appends: AppendFiles;
  readonly fetcher: TableFetcher;
}

/** The local path and the size of a chunked file, and the chunks to write into it, by index. */
export interface LocalChunks extends Pick<ChunkedFile, "size" | "chunkBytes"> {
  readonly local: string;
  readonly chunks: Iterable<readonly [number, Chunk]>;
}

/**
 * Returns whether every chunk of the open file has the digest that `file` specifies. Ignores bytes
 * beyond `file.size`. Awaits `pace` with the number of bytes read after each matching chunk.
 */
export async function holdsChunks(
  handle: FileHandle,
  file: ChunkedFile,
  signal: AbortSignal,
  pace?: (bytes: number) => Promise<void>,
): Promise<boolean> {
  const bytes = chunkBuffer(file);
  const blockBytes = file.chunkBytes / CHUNK_BLOCKS;
  for (let index = 0; index < chunkCount(file); index++) {
    signal.throwIfAborted();
    const got = await handle.read(
      bytes.subarray(0, chunkLength(file, index)),
      index * file.chunkBytes,
    );
    const { digest } = NO_BLOCKS.with(bytes.fill(0, got), blockBytes);
    if (digest !== (file.chunks.get(index) ?? HOLE).digest) return false;
    await pace?.(got);
  }
  return true;
}

/**
 * Writes the given chunks into the files on the disk, resizes them, and returns the number of bytes
 * written. Downloads only chunks that differ and writes only blocks that differ, so holes stay
 * holes. Throws `ImageIncomplete` if the log's bytes for a chunk don't match its digest.
 */
export async function placeChunks(
  deps: PlaceDeps,
  files: readonly LocalChunks[],
  signal: AbortSignal,
): Promise<number> {
  let written = 0;
  for (let first = 0; first < files.length; first += FILES_AT_ONCE) {
    const batch = files.slice(first, first + FILES_AT_ONCE);
    for (const { local, size } of batch) await deps.appends.truncate(local, size);
    await eachParallel(chunksOf(batch), PARALLEL_CHUNKS, signal, async (chunk, inner) => {
      const bytes = await placeChunk(deps, chunk, inner);
      written += bytes;
    });
    // A file is extended last, so that a reader finds no zeros at its end in place of new bytes.
    for (const { local, size } of batch) await deps.appends.resize(local, size);
  }
  return written;
}

/**
 * Downloads one chunk if it differs on the disk, and writes the blocks that differ. Returns the
 * number of bytes written.
 */
async function placeChunk(
  { appends, fetcher }: PlaceDeps,
  [file, index, chunk]: FileChunk,
  signal: AbortSignal,
): Promise<number> {
  const { local, chunkBytes } = file;
  const blockBytes = chunkBytes / CHUNK_BLOCKS;
  const start = index * chunkBytes;
  const length = chunkLength(file, index);

  const bytes = chunkBuffer(file);
  await appends.read(local, start, bytes.subarray(0, length));
  const onDisk = NO_BLOCKS.with(bytes, blockBytes);
  if (onDisk.digest === chunk.digest) return 0;

  bytes.fill(0);
  if (chunk.object !== undefined) bytes.set(await fetcher.read(chunk.object, signal));
  for (const patch of chunk.patches) bytes.set(patch.bytes, patch.offset);
  const wanted = NO_BLOCKS.with(bytes, blockBytes);
  if (wanted.digest !== chunk.digest) throw wrongDigestError(local, index);

  // Adjacent blocks that differ are written in one call.
  let written = 0;
  for (let block = 0; block < CHUNK_BLOCKS; block++) {
    const offset = block * blockBytes;
    while (block < CHUNK_BLOCKS && wanted.differs(onDisk, block)) block++;
    const part = bytes.subarray(offset, Math.min(length, block * blockBytes));
    if (part.length > 0) await appends.write(local, start + offset, part);
    written += part.length;
  }
  return written;
}

/** Yields the given chunks of all files, each with its file and index. */
function* chunksOf(files: readonly LocalChunks[]): Generator<FileChunk> {
  for (const file of files) {
    for (const [index, chunk] of file.chunks) yield [file, index, chunk];
  }
}

/**
 * Yields every chunk of a file with its index. A chunk that the file doesn't list is yielded as
 * `HOLE`.
 */
export function* allChunks(file: ChunkedFile): Generator<readonly [number, Chunk]> {
  for (let index = 0; index < chunkCount(file); index++) {
    yield [index, file.chunks.get(index) ?? HOLE];
  }
}

/** Builds the error `ImageIncomplete` for a chunk whose bytes in the log don't match its digest. */
function wrongDigestError(path: string, chunk: number): MetaMasterError {
  return new MetaMasterError(
    "ImageIncomplete",
    `The bytes that the log has for chunk ${chunk} of ${path} don't match their digest.`,
    {
      hint: "Run `metamaster verify`. If no objects were changed in the bucket, please report this.",
      details: { path, chunk },
    },
  );
}
