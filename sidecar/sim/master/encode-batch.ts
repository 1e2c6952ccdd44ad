import { Decoder, Encoder } from "./coding.ts";
import type { Row } from "./table-file.ts";

export interface FamilyRow extends Row {
  readonly family: number;
  /** The WAL with the rows, if they were prepared before they were committed. */
  readonly preparedIn?: number;
}

/** A step of a two-phase commit. */
export interface TransactionStep {
  readonly step: "prepare" | "commit" | "rollback";
  readonly xid: string;
}

const tag = {
  put: 0x01,
  putInFamily: 0x05,
  beginPrepare: 0x09,
  endPrepare: 0x0a,
  commit: 0x0b,
  rollback: 0x0c,
} as const;

/**
 * A WAL record: rows with consecutive sequence numbers (db/write_batch.cc). Prepared rows use none
 * yet. They get theirs from the commit, whose record has no rows.
 */
export function encodeBatch(
  sequence: number,
  rows: readonly Omit<FamilyRow, "sequence">[],
  transaction?: TransactionStep,
): Uint8Array {
  const out = new Encoder().fixed64(sequence).fixed32(rows.length);
  if (transaction?.step === "prepare") out.byte(tag.beginPrepare);
  for (const { family, key, value } of rows) {
    if (family === 0) out.byte(tag.put);
    else out.byte(tag.putInFamily).varint(family);
    out.text(key).text(value);
  }
  if (transaction === undefined) return out.done();
  const { step, xid } = transaction;
  return out
    .byte(step === "prepare" ? tag.endPrepare : tag[step])
    .text(xid)
    .done();
}

export interface Batch {
  readonly sequence: number;
  readonly rows: readonly FamilyRow[];
  readonly transaction: TransactionStep | undefined;
}

export function decodeBatch(bytes: Uint8Array): Batch {
  const input = new Decoder(bytes);
  const sequence = input.fixed64();
  const count = input.fixed32();
  const rows: FamilyRow[] = [];
  let transaction: TransactionStep | undefined;
  while (input.more) {
    const type = input.byte();
    if (type === tag.beginPrepare) continue;
    if (type === tag.endPrepare) {
      transaction = { step: "prepare", xid: input.text() };
    } else if (type === tag.commit) {
      transaction = { step: "commit", xid: input.text() };
    } else if (type === tag.rollback) {
      transaction = { step: "rollback", xid: input.text() };
    } else if (type === tag.put || type === tag.putInFamily) {
      const family = type === tag.put ? 0 : input.varint();
      const key = input.text();
      const value = input.text();
      rows.push({ family, key, value, sequence: sequence + rows.length });
    } else {
      throw new Error(`unexpected record ${type}`);
    }
  }
  if (rows.length !== count) throw new Error(`a batch of ${count} rows holds ${rows.length}`);
  return { sequence, rows, transaction };
}
