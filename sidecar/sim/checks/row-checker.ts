import { Violation } from "./violation.ts";

interface EpochRows {
  readonly epoch: number;
  readonly who: string;
  /** Rows written up to this epoch; row n is at index n - 1. */
  rows: string[];
  /**
   * Earlier versions, before a master lost its last rows when it reopened. Older positions of the
   * log still have them.
   */
  readonly before: (readonly string[])[];
  openedAtMs: number;
}

interface AcknowledgedRow {
  readonly value: string | undefined;
  readonly epoch: number;
}

/**
 * Checks the rows that masters write, acknowledge and find: every new master must have all
 * acknowledged rows, in the order they were written. Every value is unique in a simulation.
 */
export class RowChecker {
  readonly #epochs: EpochRows[] = [];
  /** Row n is at index n - 1, with the first epoch that acknowledged it. */
  readonly #acknowledged: AcknowledgedRow[] = [];
  readonly #existingRows = new Map<string, readonly string[]>();
  readonly #nowMs: () => number;
  readonly #mayOverlap: (who: string) => boolean;
  #undoneEpoch = -1;
  /** The first master must find existing rows. */
  startsWithData = false;
  opens = 0;
  written = 0;
  acknowledgements = 0;

  /**
   * `mayOverlap`: whether this member's old master may still write, because its machine was frozen
   * until now.
   */
  constructor(nowMs = () => 0, mayOverlap: (who: string) => boolean = () => false) {
    this.#nowMs = nowMs;
    this.#mayOverlap = mayOverlap;
  }

  /** The member whose existing databases were adopted. */
  get adoptedFrom(): string | undefined {
    return this.#epochs.find(({ epoch }) => epoch === 0)?.who;
  }

  /**
   * Rows that a member had before the cluster existed. The cluster must start with the rows of one
   * such member, and they count as acknowledged.
   */
  addExistingRows(who: string, rows: readonly string[]): void {
    this.#existingRows.set(who, rows);
  }

  get acknowledgedRows(): number {
    return this.#acknowledged.length;
  }

  /** Number of rows that a master on this disk must not lose. */
  rowsToKeep(who: string): number {
    return Math.max(this.#acknowledged.length, this.#existingRows.get(who)?.length ?? 0);
  }

  /**
   * Called when a master has opened its databases: no acknowledged row may be missing, and all rows
   * must have been written before, in this order.
   */
  opened(who: string, epoch: number, rows: readonly string[], lostTail = false): void {
    this.opens++;
    if (this.#epochs.length === 0 && (this.#existingRows.size > 0 || this.startsWithData)) {
      this.#adoptExistingRows(who, epoch, rows);
    }
    for (const [index, { value, epoch: since }] of this.#acknowledged.entries()) {
      // A master of an old epoch, on a machine that was frozen, need not have later rows. Another
      // check makes sure that it does not write.
      if (since > epoch || rows[index] === value) continue;
      throw new Violation(
        "AcknowledgedRowsAreKept",
        `${who} opened epoch ${epoch} with ${rows.length} rows; row ${index + 1} was acknowledged as ${String(value)} and is ${String(rows[index])}`,
      );
    }
    const same = this.#epochs.find((found) => found.epoch === epoch);
    const base = same ?? this.#epochs.filter((found) => found.epoch < epoch).at(-1);
    const versions = base === undefined ? [[]] : [base.rows, ...base.before];
    const wrong = Math.max(...versions.map((version) => firstDifference(rows, version)));
    if (wrong < rows.length) {
      throw new Violation(
        "PrimaryOpensPrefix",
        `${who} opened epoch ${epoch} with row ${wrong + 1} = ${String(rows[wrong])}; epoch ${String(base?.epoch)} had written ${String(base?.rows[wrong])} there`,
      );
    }
    if (same !== undefined) {
      if (rows.length < same.rows.length) same.before.push(same.rows);
      same.rows = [...rows];
      return;
    }
    const after = this.#epochs.findIndex((found) => found.epoch > epoch);
    const found = {
      epoch,
      who,
      rows: [...rows],
      before: lostTail ? versions : [],
      openedAtMs: this.#nowMs(),
    };
    if (after === -1) this.#epochs.push(found);
    else this.#epochs.splice(after, 0, found);
  }

  /** The first master must have exactly the rows of one member with existing data. */
  #adoptExistingRows(who: string, epoch: number, rows: readonly string[]): void {
    const from = [...this.#existingRows].find(
      ([, had]) => had.length === rows.length && firstDifference(rows, had) === rows.length,
    );
    if (from === undefined) {
      const had = [...this.#existingRows].map(
        ([member, { length }]) => `${member} had ${length} rows`,
      );
      throw new Violation(
        "ExistingDataIsAdopted",
        `${who} opened epoch ${epoch} with ${rows.length} rows; before the cluster existed, ${had.join(" and ")}`,
      );
    }
    this.#epochs.push({
      epoch: 0,
      who: from[0],
      rows: [...rows],
      before: [],
      openedAtMs: this.#nowMs(),
    });
    for (const value of rows) this.#acknowledged.push({ value, epoch: 0 });
  }

  /** The only disk with the existing rows is lost, and the log has no file. Others may be adopted. */
  startOver(): void {
    if (this.acknowledgements === 0) this.#epochs.length = this.#acknowledged.length = 0;
  }

  /** An undo has ended this epoch. Later masters must find exactly these rows. */
  undone(epoch: number, rows: readonly string[]): void {
    this.#undoneEpoch = epoch;
    this.#acknowledged.length = 0;
    for (const value of rows) this.#acknowledged.push({ value, epoch: epoch + 1 });
    const openedAtMs = this.#nowMs();
    this.#epochs.push({
      epoch: epoch + 0.5,
      who: "an undo",
      rows: [...rows],
      before: [],
      openedAtMs,
    });
  }

  /** Both tails of this epoch are given up. Only its rows after the log's may be missing now. */
  acceptLoss(epoch: number, loggedRows: number): void {
    this.#undoneEpoch = epoch;
    const rows = this.#acknowledged;
    rows.length = rows.findLastIndex((row, index) => row.epoch < epoch || index < loggedRows) + 1;
  }

  /** Called before a master writes row `number`. */
  writes(who: string, epoch: number, number: number, value: string): void {
    this.written++;
    const found = this.#epochs.find((each) => each.epoch === epoch);
    if (found === undefined) {
      throw new Error(`${who} writes in epoch ${epoch}, which no master opened`);
    }
    const later = this.#epochs.find((each) => each.epoch > epoch);
    if (later !== undefined && later.who !== who && !this.#mayOverlap(who)) {
      throw new Violation(
        "OneMasterWrites",
        `${who} still writes in epoch ${epoch}; ${later.who} opened epoch ${later.epoch} ${(this.#nowMs() - later.openedAtMs).toFixed(1)} ms ago`,
      );
    }
    found.rows[number - 1] = value;
  }

  /** Called when a barrier has succeeded that started after row `number` was written. */
  acknowledges(who: string, epoch: number, number: number): void {
    if (epoch <= this.#undoneEpoch) return;
    this.acknowledgements++;
    const found = this.#epochs.find((each) => each.epoch === epoch);
    for (let index = 0; index < number; index++) {
      const value = found?.rows[index];
      const before = this.#acknowledged[index];
      if (before !== undefined && before.value !== value) {
        throw new Violation(
          "AcknowledgedRowsAreKept",
          `${who} acknowledges row ${index + 1} as ${String(value)} in epoch ${epoch}; it was acknowledged as ${String(before.value)}`,
        );
      }
      if (before === undefined || epoch < before.epoch) {
        this.#acknowledged[index] = { value, epoch };
      }
    }
  }
}

/** Index of the first row that differs from `version`; the number of rows if none does. */
function firstDifference(rows: readonly string[], version: readonly string[]): number {
  const index = rows.findIndex((value, at) => version[at] !== value);
  return index === -1 ? rows.length : index;
}
