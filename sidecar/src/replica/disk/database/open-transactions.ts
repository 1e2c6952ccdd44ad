import { hasTwoPhaseCommit } from "./newest-options.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import type { Logger } from "../../../base/logger.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import type { SequenceCounter } from "../../../rocksdb/sequence-counter.ts";
import { WalCursor } from "../../../rocksdb/wal-cursor.ts";
import type { DatabaseLocation } from "../files/layout.ts";
import { readWal } from "./read-wal.ts";

export interface OpenTransactionsDeps {
  readonly fs: FileSystem;
  readonly logger: Logger;
  readonly sequenceCounter: SequenceCounter;
}

/**
 * With two-phase commit, passes the WALs from `oldestWal` to `newestWal` to the counter, so that it
 * knows the transactions that an earlier primary has left open. Otherwise their commits would have
 * unknown counts, and WAL would wait for the next flush to be uploaded. The master may replay the
 * same WALs in the meantime, which takes much longer. Never rejects.
 */
export async function findOpenTransactions(
  { name, path, walPath = path }: DatabaseLocation,
  { oldestWal, newestWal }: { readonly oldestWal: number; readonly newestWal: number },
  { fs, logger, sequenceCounter }: OpenTransactionsDeps,
  signal: AbortSignal,
): Promise<void> {
  try {
    if (!(await hasTwoPhaseCommit(fs, path))) return;
    const wals = (await fs.list(walPath)).flatMap((entry) => {
      const parsed = parseFileName(entry.name);
      return parsed?.type === "wal" && parsed.number >= oldestWal && parsed.number <= newestWal
        ? [{ fileNumber: parsed.number, file: `${walPath}/${entry.name}`, sequenceCounter }]
        : [];
    });
    for (const wal of wals.toSorted((left, right) => left.fileNumber - right.fileNumber))
      for await (const _ of readWal(fs, new WalCursor(wal))) signal.throwIfAborted();
  } catch (error) {
    sequenceCounter.clear();
    if (signal.aborted) return;
    logger.info(
      { err: error },
      `Can't read the prepared transactions of ${name}. Writes may wait for the upload of its next flush.`,
    );
  }
}
