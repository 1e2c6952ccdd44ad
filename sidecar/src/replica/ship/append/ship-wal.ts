import type { Cut } from "../source/cut.ts";
import type { ShippedDatabase } from "../source/shipped-database.ts";
import type { WalChunk } from "../source/wal-file.ts";
import type { AppendQueue } from "./append-queue.ts";
import { appendGroup, EntryBatcher } from "./entry-batcher.ts";

export interface ShipWalDeps {
  readonly appendQueue: AppendQueue;
  /** The most bytes in an entry's body. */
  readonly bodyBytesMax: number;
  readonly onShipped: (database: string, bytes: number) => void;
}

/**
 * Ships all whole records of a cut in which only one database has new ones, WAL by WAL in the order
 * of their numbers: every prefix of these entries is an image that the master could have left. Ends
 * early if `isPaused` says so.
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

/** A chunk larger than an entry becomes a group of its own, unless it is part of one already. */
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
    // On a slow link such groups follow each other, and must not suspend `wal.maxRetained`.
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
  for await (const { offset, bytes, release } of chunk.parts()) {
    const { file, access } = chunk;
    const operation = { type: "append" as const, file, ...access, offset, bytes };
    await batcher.add(operation, { sequences, release: release });
    sequences = undefined;
  }
  deps.onShipped(database, end - start);
}
