import { assert } from "../../../base/assert.ts";
import type { Cut } from "../source/cut.ts";
import type { ShippedDatabase } from "../source/shipped-database.ts";
import type { WalChunk } from "../source/wal-file.ts";
import type { AppendQueue } from "./append-queue.ts";
import { appendGroup, EntryBatcher } from "./entry-batcher.ts";

export interface ShipWalDeps {
  readonly appendQueue: AppendQueue;
  /** The most bytes in an entry's body. */
  readonly bodyBytesMax: number;
  /** Called with the number of WAL bytes that were added to an entry. They aren't durable yet. */
  readonly onShipped: (database: string, bytes: number) => void;
}

/**
 * Appends the new whole WAL records up to the cut (the measured file sizes) to the log, in the
 * order of the WAL numbers. Stops early if `isPaused` returns true. Does not wait until the entries
 * are durable.
 *
 * Only one of the databases may have new records. Then every prefix of the entries is a state that
 * a crash of the master could have left.
 */
export async function shipWal(
  databases: readonly ShippedDatabase[],
  cut: Cut,
  deps: ShipWalDeps,
  isPaused: () => boolean,
): Promise<void> {
  const { appendQueue, bodyBytesMax } = deps;
  const batcher = new EntryBatcher(appendQueue, { kind: "wal", isGroup: false, bodyBytesMax });
  try {
    for (const database of databases) {
      const part = cut.databases.get(database.name);
      if (part?.manifest === undefined) continue;
      for await (const chunk of database.unshipped(part, appendQueue.signal)) {
        if (isPaused()) return;
        await addChunk(database.name, chunk, batcher, deps);
      }
    }
  } finally {
    // What was added is whole and in order, whatever ended the loop.
    await batcher.close();
  }
}

/**
 * Adds a chunk of WAL records to the batcher as append operations, and reports its size to
 * `onShipped`. If the chunk is larger than an entry and the batcher is not a group, this flushes
 * the batcher and appends the chunk as a group of its own.
 */
export async function addChunk(
  database: string,
  chunk: WalChunk,
  batcher: EntryBatcher,
  deps: ShipWalDeps,
): Promise<void> {
  const { appendQueue, bodyBytesMax } = deps;
  const { start, end, first, last } = chunk;
  if (end - start > batcher.partBytes && !batcher.isGroup) {
    await batcher.close();
    // On a slow network, such groups follow each other without a pause. They must not keep
    // `wal.maxRetained` from being enforced.
    const isReadAtOnce = end - start <= EntryBatcher.operationBytesMax(bodyBytesMax);
    await appendGroup(appendQueue, { kind: "wal", bodyBytesMax, isReadAtOnce }, (group) =>
      addChunk(database, chunk, group, deps),
    );
    return;
  }

  let sequences =
    first === undefined || last === undefined
      ? undefined
      : { database, first: String(first), last: String(last) };
  let addedEnd = start;
  for await (const { offset, bytes, release } of chunk.parts()) {
    assert(offset === addedEnd, "the parts of a WAL chunk are not consecutive");
    addedEnd += bytes.length;
    const { file, access } = chunk;
    const operation = { type: "append" as const, file, ...access, offset, bytes };
    await batcher.add(operation, { sequences, release: release });
    sequences = undefined;
  }
  assert(addedEnd === end, "the parts of a WAL chunk don't end with its last record");
  deps.onShipped(database, end - start);
}
