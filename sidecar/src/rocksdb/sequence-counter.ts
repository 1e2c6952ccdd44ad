import type { TransactionMarker } from "./batch-scanner.ts";

/** The most open transactions that are tracked. Beyond that, the oldest are forgotten. */
const PREPARED_MAX = 10_000;

/**
 * Counts the sequence numbers that the batches of one database use. Usually that is one for each
 * operation. With two-phase commit, the operations of a prepared transaction get theirs from a
 * later batch, which has only a commit marker (db/write_batch.cc, `MemTableInserter::MarkCommit`).
 * So the counter must see the batches of all WALs in order.
 *
 * An unknown count makes rows seem to be in no WAL, which costs a checkpoint. A count that is too
 * high would hide such rows.
 */
export class SequenceCounter {
  /** The prepare markers of the open transactions, by the transaction's name. */
  readonly #prepared = new Map<string, TransactionMarker>();
  /** If the latest marker was a commit: the `lastingFamily` of the committed transaction. */
  committedFamily: number | undefined;
  #isReliable = true;

  /**
   * Whether the counts can be trusted. False once the database has shown that it numbers its rows
   * in another way: the write-prepared and write-unprepared policies use about one number for a
   * whole batch (`seq_per_batch`). Earlier counts may then have been too high, and later ones are
   * unknown.
   */
  get isReliable(): boolean {
    return this.#isReliable;
  }

  /** Whether a known transaction is prepared, and neither committed nor rolled back. */
  get hasOpenTransactions(): boolean {
    return this.#prepared.size > 0;
  }

  /**
   * Records the transactions that the next batch prepares or ends, and returns how many sequence
   * numbers the batch uses. `count` is the number of operations in its header, including prepared
   * ones. Undefined if the batch commits an unknown transaction, or the counter is not reliable.
   */
  countBatch(count: number, markers: readonly TransactionMarker[]): number | undefined {
    let used = count;
    let isKnown = true;
    for (const marker of markers) {
      const { kind, name, operations } = marker;
      this.committedFamily =
        kind === "commit" ? this.#prepared.get(name)?.lastingFamily : undefined;
      if (kind === "otherPolicy") this.distrust();
      if (kind === "commit") {
        isKnown &&= this.#prepared.has(name);
        used += this.#prepared.get(name)?.operations ?? 0;
      }
      this.#prepared.delete(name);
      if (kind !== "prepare") continue;

      used -= operations;
      // The scanner leaves out a name that is too long.
      if (name !== "") this.#prepared.set(name, marker);
      if (this.#prepared.size > PREPARED_MAX) this.#forgetOldest();
    }

    return isKnown && this.#isReliable && used >= 0 ? used : undefined;
  }

  /**
   * Returns how many sequence numbers a batch uses of which only the beginning was searched for
   * markers. If the batch has markers or a transaction is open, it forgets all open transactions
   * and returns undefined.
   */
  countPartlyScannedBatch(
    count: number,
    markers: readonly TransactionMarker[],
  ): number | undefined {
    if (markers.length === 0 && this.#prepared.size === 0) return this.countBatch(count, markers);
    this.clear();
    return undefined;
  }

  /**
   * Marks the counter as unreliable for good. Call it if a batch begins with a sequence number that
   * the batch before it seemed to use.
   */
  distrust(): void {
    this.#isReliable = false;
  }

  /**
   * Forgets all open transactions. Call it after a gap, because a missing batch may have reused a
   * transaction's name.
   */
  clear(): void {
    this.#prepared.clear();
  }

  /** Forgets the open transaction that was prepared first. */
  #forgetOldest(): void {
    const [oldest = ""] = this.#prepared.keys();
    this.#prepared.delete(oldest);
  }
}
