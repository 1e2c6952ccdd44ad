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
 * Feeds the WALs from `oldestWal` to `newestWal` into `sequenceCounter`, so that it knows the
 * prepared transactions that an earlier primary has left open. Does nothing without two-phase
 * commit. Never rejects: after an error it clears the counter, and logs that unless it was
 * aborted.
 *
 * Otherwise the counter could not tell how many sequence numbers their commits use, and new WAL
 * would wait for the upload of the next flush. The master may replay the same WALs in the meantime,
 * which takes much longer.
 */
export async function loadOpenTransactions(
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
    for (const wal of wals.toSorted((left, right) => left.fileNumber - right.fileNumber)) {
      for await (const _ of readWal(fs, new WalCursor(wal))) signal.throwIfAborted();
    }
  } catch (error) {
    sequenceCounter.clear();
    if (signal.aborted) return;
    logger.info(
      { err: error },
      `Can't read the prepared transactions of ${name}. Writes may wait for the upload of its next flush.`,
    );
  }
}
