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
import type { ChunkedFile } from "../../log/format/image-state.ts";
import type { AppendFiles } from "./append-files.ts";
import type { TableFetcher } from "./table-fetch.ts";

const PARALLEL_CHUNKS = 8;
/** Fewer than `AppendFiles` keeps open, so that it closes none that is in use. */
const FILES_AT_ONCE = 32;

type FileChunk = readonly [file: LocalChunks, index: number, chunk: Chunk];

/** Some chunks of a file on this disk. */
export interface LocalChunks extends Pick<ChunkedFile, "size" | "chunkBytes"> {
  readonly local: string;
  readonly chunks: Iterable<readonly [number, Chunk]>;
}

/** Does the file begin with the bytes that the image has? `pace` is called after each chunk. */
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
 * Gives the files their sizes, and these chunks their content. Downloads only chunks that differ
 * and writes only blocks that differ, so holes stay holes. Returns the bytes written.
 */
export async function placeChunks(
  { appends, fetcher }: { readonly appends: AppendFiles; readonly fetcher: TableFetcher },
  files: readonly LocalChunks[],
  signal: AbortSignal,
): Promise<number> {
  let written = 0;
  const place = async ([file, index, chunk]: FileChunk, inner: AbortSignal): Promise<void> => {
    const { local, chunkBytes } = file;
    const blockBytes = chunkBytes / CHUNK_BLOCKS;
    const [start, length] = [index * chunkBytes, chunkLength(file, index)];
    const bytes = chunkBuffer(file);
    await appends.read(local, start, bytes.subarray(0, length));
    const there = NO_BLOCKS.with(bytes, blockBytes);
    if (there.digest === chunk.digest) return;
    bytes.fill(0);
    if (chunk.object !== undefined) bytes.set(await fetcher.read(chunk.object, inner));
    for (const patch of chunk.patches) bytes.set(patch.bytes, patch.offset);
    const wanted = NO_BLOCKS.with(bytes, blockBytes);
    if (wanted.digest !== chunk.digest) throw wrongDigest(local, index);
    for (let block = 0; block < CHUNK_BLOCKS; block++) {
      const offset = block * blockBytes;
      while (block < CHUNK_BLOCKS && wanted.differs(there, block)) block++;
      const part = bytes.subarray(offset, Math.min(length, block * blockBytes));
      if (part.length > 0) await appends.write(local, start + offset, part);
      written += part.length;
    }
  };
  for (let first = 0; first < files.length; first += FILES_AT_ONCE) {
    const some = files.slice(first, first + FILES_AT_ONCE);
    for (const { local, size } of some) await appends.resize(local, size);
    await eachParallel(chunksOf(some), PARALLEL_CHUNKS, signal, place);
  }
  return written;
}

function* chunksOf(files: readonly LocalChunks[]): Generator<FileChunk> {
  for (const file of files) for (const [index, chunk] of file.chunks) yield [file, index, chunk];
}

/** All chunks of a file, including its holes. */
export function* allChunks(file: ChunkedFile): Generator<readonly [number, Chunk]> {
  for (let index = 0; index < chunkCount(file); index++)
    yield [index, file.chunks.get(index) ?? HOLE];
}

function wrongDigest(path: string, chunk: number): MetaMasterError {
  return new MetaMasterError(
    "ImageIncomplete",
    `The bytes that the log has for chunk ${chunk} of ${path} don't match their digest.`,
    {
      hint: "Run `metamaster verify`. If no objects were changed in the bucket, please report this.",
      details: { path, chunk },
    },
  );
}
