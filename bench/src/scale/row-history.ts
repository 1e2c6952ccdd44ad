import { randomBytes, randomInt } from "node:crypto";
import { RedisConnection } from "../kvrocks/redis-connection.ts";

export const VALUE_BYTES = 4000;
const ROWS_PER_CALL = 250;
/** Each value is a slice of these bytes, which is much cheaper than new random bytes. */
const RANDOM = randomBytes(64 << 20);

const keyOf = (row: number): string => `row-${String(row).padStart(10, "0")}`;

/** It begins with the number of the batch. */
function valueOf(row: number, batch: number): Buffer {
  const offset = (row * 7_368_787 + batch * 15_485_863) % (RANDOM.length - VALUE_BYTES);
  const value = Buffer.from(RANDOM.subarray(offset, offset + VALUE_BYTES));
  value.writeUInt32LE(batch);
  return value;
}

function writeCommand(rows: readonly number[], batch: number): (string | Buffer)[] {
  return ["MSET", ...rows.flatMap((row) => [keyOf(row), valueOf(row, batch)])];
}

/** What a database must contain at one moment. */
export interface Expectation {
  /** The last acknowledged batch. A database may also have later ones. */
  readonly acknowledged: number;
  /** For each row, the acknowledged batch that wrote it last. */
  readonly batchOfRow: Uint32Array;
}

/**
 * The writes of the only client. Batch 0 is the first load of all rows. Each later batch overwrites
 * random rows, and begins only after the one before it is acknowledged.
 */
export class RowHistory {
  /** The last acknowledged batch. */
  acknowledged = 0;
  readonly #batchOfRow: Uint32Array;
  /** The rows of each batch. */
  readonly #batches: (readonly number[])[] = [[]];
  readonly #discarded = new Set<number>();

  constructor(rows: number) {
    this.#batchOfRow = new Uint32Array(rows);
  }

  get allRows(): number[] {
    return [...this.#batchOfRow.keys()];
  }

  /** Writes batch 0 in the order of the keys, so that no compaction rewrites a table. */
  async load(connection: RedisConnection): Promise<void> {
    for (const rows of inCalls(this.allRows)) await connection.call(writeCommand(rows, 0));
  }

  /** Returns the command of the next batch. Repeating it is harmless. */
  begin(count: number): (string | Buffer)[] {
    const rows = Array.from({ length: count }, () => randomInt(this.#batchOfRow.length));
    return writeCommand(rows, this.#batches.push(rows) - 1);
  }

  acknowledge(): void {
    this.#apply(++this.acknowledged);
  }

  /** From now on the batches after `kept`, up to `last`, must be gone. */
  discard(kept: number, last: number): void {
    for (let batch = kept + 1; batch <= last; batch++) this.#discarded.add(batch);
    this.#batchOfRow.fill(0);
    for (let batch = 1; batch <= this.acknowledged; batch++) {
      if (!this.#discarded.has(batch)) this.#apply(batch);
    }
  }

  /** Includes the rows of discarded batches. */
  rowsAfter(batch: number): number[] {
    return [...new Set(this.#batches.slice(batch + 1).flat())];
  }

  expectation(): Expectation {
    return { acknowledged: this.acknowledged, batchOfRow: this.#batchOfRow.slice() };
  }

  /** Reads rows from a server, also while the client writes. Returns a line for each wrong one. */
  async wrongRows(port: number, rows: readonly number[], wanted: Expectation): Promise<string[]> {
    const connection = new RedisConnection(port);
    const wrong: string[] = [];
    try {
      for (const some of inCalls(rows)) {
        const values = await connection.values(some.map(keyOf));
        for (const [index, row] of some.entries()) {
          const fault = this.#faultOf(row, values[index], wanted);
          if (fault !== undefined) wrong.push(`${keyOf(row)} ${fault}`);
        }
      }
    } finally {
      connection.end();
    }
    return wrong;
  }

  #faultOf(row: number, value: Buffer | undefined, wanted: Expectation): string | undefined {
    if (value === undefined) return "is missing";
    const batch = value.length === VALUE_BYTES ? value.readUInt32LE() : 0;
    if (!value.equals(valueOf(row, batch))) return "is damaged";
    const expected = wanted.batchOfRow[row];
    const isLater = batch > wanted.acknowledged && this.#batches[batch]?.includes(row) === true;
    return batch === expected || isLater ? undefined : `has batch ${batch} instead of ${expected}`;
  }

  #apply(batch: number): void {
    for (const row of this.#batches[batch] ?? []) this.#batchOfRow[row] = batch;
  }
}

function* inCalls(rows: readonly number[]): Generator<readonly number[]> {
  for (let from = 0; from < rows.length; from += ROWS_PER_CALL) {
    yield rows.slice(from, from + ROWS_PER_CALL);
  }
}
