import type { TransactionMarker } from "./batch-scanner.ts";

/** With more open transactions, the oldest ones are forgotten. */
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
  /** By the name of the transaction. */
  readonly #prepared = new Map<string, TransactionMarker>();
  /** The `lastingFamily` of the transaction that the last batch with markers has committed last. */
  committedFamily: number | undefined;
  #isReliable = true;

  /**
   * False once the database has shown that it numbers its rows in another way. The write-prepared
   * and write-unprepared policies use about one number for a whole batch (`seq_per_batch`). Earlier
   * counts may have been too high, and later ones are unknown.
   */
  get isReliable(): boolean {
    return this.#isReliable;
  }

  /** A transaction is prepared, and neither committed nor rolled back. */
  get hasOpenTransactions(): boolean {
    return this.#prepared.size > 0;
  }

  /**
   * `count`: the operations in the batch's header, including prepared ones. Undefined if the batch
   * commits a transaction that the counter has not seen.
   */
  used(count: number, markers: readonly TransactionMarker[]): number | undefined {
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

  /** Like `used`, if only the beginning of the batch was searched for markers. */
  usedByUnsearched(count: number, markers: readonly TransactionMarker[]): number | undefined {
    if (markers.length === 0 && this.#prepared.size === 0) return this.used(count, markers);
    this.clear();
    return undefined;
  }

  /** Call it if a batch begins with a number that the one before it seemed to use. */
  distrust(): void {
    this.#isReliable = false;
  }

  /** Call it after a gap: a missing batch may have reused a transaction's name. */
  clear(): void {
    this.#prepared.clear();
  }

  #forgetOldest(): void {
    const [oldest = ""] = this.#prepared.keys();
    this.#prepared.delete(oldest);
  }
}
