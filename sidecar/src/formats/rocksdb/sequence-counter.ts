import type { TransactionMarker } from "./batch-scanner.ts";

/** With more open transactions, the oldest ones are forgotten. */
const PREPARED_MAX = 10_000;

/**
 * Counts the sequence numbers that the batches of one database use. Usually that is one for each
 * operation. With two-phase commit, the operations of a prepared transaction get theirs from a
 * later batch, which has only a commit marker (db/write_batch.cc, `MemTableInserter::MarkCommit`).
 * So it must get the batches of all WALs in order.
 *
 * If it has not seen the prepared transaction of a commit, its count is too low. Then rows seem to
 * be in no WAL, which costs a checkpoint. A count that is too high would hide such rows.
 */
export class SequenceCounter {
  /** The number of operations, by the name of the transaction. */
  readonly #prepared = new Map<string, number>();

  /** `count`: the operations in the batch's header, including prepared ones. */
  used(count: number, markers: readonly TransactionMarker[]): number {
    let used = count;
    for (const { kind, name, operations } of markers) {
      if (kind === "commit") used += this.#prepared.get(name) ?? 0;
      this.#prepared.delete(name);
      if (kind !== "prepare") continue;
      used -= operations;
      // Its name was too long to read.
      if (name === "") continue;
      this.#prepared.set(name, operations);
      if (this.#prepared.size > PREPARED_MAX) this.#forgetOldest();
    }
    return Math.max(0, used);
  }

  /** Like `used`, if only the beginning of the batch was searched for markers. */
  usedAtLeast(count: number, markers: readonly TransactionMarker[]): number {
    if (markers.length === 0 && this.#prepared.size === 0) return count;
    this.clear();
    return 0;
  }

  /** Call it if batches are missing: they may have used a name again. */
  clear(): void {
    this.#prepared.clear();
  }

  #forgetOldest(): void {
    const [oldest = ""] = this.#prepared.keys();
    this.#prepared.delete(oldest);
  }
}
