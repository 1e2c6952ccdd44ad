import { assert } from "../../../base/assert.ts";
import type { Operation, SequenceRange } from "../../../log/format/entry.ts";
import type { WalChunk, WalPart } from "../source/wal-file.ts";
import type { AppendQueue } from "./append-queue.ts";
import type { EntryBatcher } from "./entry-batcher.ts";

/** What it takes to put WAL into the log. */
export interface AppendWalDeps {
  readonly appendQueue: AppendQueue;
  /** The most bytes in an entry's body. */
  readonly bodyBytesMax: number;
  /** Called with the number of WAL bytes that were added to an entry. They aren't durable yet. */
  readonly onShipped: (database: string, bytes: number) => void;
}

/** Adds a chunk of WAL records to a group as append operations, and reports it to `onShipped`. */
export async function addChunk(
  database: string,
  chunk: WalChunk,
  batcher: EntryBatcher,
  deps: AppendWalDeps,
): Promise<void> {
  let sequences = sequencesOf(database, chunk);
  let addedEnd = chunk.start;
  for await (const part of chunk.parts()) {
    assert(part.offset === addedEnd, "the parts of a WAL chunk are not consecutive");
    addedEnd += part.bytes.length;
    await batcher.add(appendOf(chunk, part), { sequences, release: part.release });
    sequences = undefined;
  }
  assert(addedEnd === chunk.end, "the parts of a WAL chunk don't end with its last record");
  deps.onShipped(database, chunk.end - chunk.start);
}

/** Returns the operation that appends a part of this chunk to its WAL. */
export function appendOf({ file, access }: WalChunk, { offset, bytes }: WalPart): Operation {
  const { permissions, owner } = access;
  return { type: "append", file, permissions, owner, offset, bytes };
}

/** Returns the sequence numbers of a chunk, or undefined if none of its records is a write batch. */
export function sequencesOf(database: string, chunk: WalChunk): SequenceRange | undefined {
  const { first, last } = chunk;
  if (first === undefined || last === undefined) return undefined;
  return { database, first: String(first), last: String(last) };
}
