import { MetaMasterError } from "../base/errors.ts";
import { batchLayouts, type BatchLayout, type BatchRecordKind } from "./batch-layouts.ts";
import { ByteReader } from "./byte-reader.ts";

export interface BatchRecord {
  readonly kind: BatchRecordKind;
  readonly columnFamily: number;
  /** False for markers and log data, which the header does not count. */
  readonly counted: boolean;
  /** Key and value, begin and end, or xid. They are views of the payload. */
  readonly strings: readonly Uint8Array[];
}

export interface BatchSummary {
  readonly sequence: bigint;
  /** The number of operations, which equals that in the header. */
  readonly count: number;
  /** How many sequence numbers the batch uses. Undefined for the commit of a prepared transaction. */
  readonly sequencesUsed: number | undefined;
  readonly kinds: ReadonlyMap<BatchRecordKind, number>;
  /** Operations by column family. */
  readonly columnFamilies: ReadonlyMap<number, number>;
}

/**
 * Visits every operation in the decompressed payload of a WAL record. Throws `WriteBatchCorrupt` or
 * `WriteBatchUnsupported`. `where` names file and offset.
 */
export function walkBatch(
  payload: Uint8Array,
  where: string,
  visit?: (record: BatchRecord) => void,
): BatchSummary {
  const input = new ByteReader(payload);
  const sequence = input.fixed64();
  const count = input.fixed32();
  if (sequence === undefined || count === undefined)
    throw corrupt(where, 0, "a header that is too short");
  const kinds = new Map<BatchRecordKind, number>();
  const columnFamilies = new Map<number, number>();
  let counted = 0;
  let prepared = 0;
  let preparing: BatchRecordKind | undefined;
  while (input.remaining > 0) {
    const at = input.position;
    const { layout, columnFamily, strings } = readRecord(input, where, visit !== undefined);
    add(kinds, layout.kind);
    if (layout.counted) {
      counted++;
      add(columnFamilies, columnFamily);
      // With the write-committed policy. With the others, prepared records use sequence numbers.
      if (preparing === "beginPrepare") prepared++;
    }
    if (layout.kind.startsWith("begin") || layout.kind === "endPrepare") {
      if ((preparing === undefined) === (layout.kind === "endPrepare"))
        throw corrupt(where, at, `a misplaced ${layout.kind}`);
      preparing = layout.kind === "endPrepare" ? undefined : layout.kind;
    }
    visit?.({ kind: layout.kind, columnFamily, counted: layout.counted, strings });
  }
  if (counted !== count) throw corrupt(where, 8, `${counted} instead of ${count} operations`);
  const commits = kinds.has("commit") || kinds.has("commitWithTimestamp");
  return {
    sequence,
    count,
    sequencesUsed: commits ? undefined : count - prepared,
    kinds,
    columnFamilies,
  };
}

const NO_STRINGS: readonly Uint8Array[] = [];

function readRecord(
  input: ByteReader,
  where: string,
  keep: boolean,
): { layout: BatchLayout; columnFamily: number; strings: readonly Uint8Array[] } {
  const at = input.position;
  const tag = input.byte() ?? 0;
  const layout = batchLayouts.get(tag);
  if (layout === undefined) {
    throw new MetaMasterError(
      "WriteBatchUnsupported",
      `${where}: unknown tag ${tag} at byte ${at} of a batch`,
    );
  }
  const columnFamily = layout.family ? input.varint32() : 0;
  if (columnFamily === undefined) throw corrupt(where, at, `a ${layout.kind} that is incomplete`);
  const strings: Uint8Array[] = [];
  for (let index = 0; index < layout.strings; index++) {
    const value = keep ? input.lengthPrefixed() : input.skipLengthPrefixed() || undefined;
    if (value === undefined) throw corrupt(where, at, `a ${layout.kind} that is incomplete`);
    if (value !== true) strings.push(value);
  }
  return { layout, columnFamily, strings: keep ? strings : NO_STRINGS };
}

function add<K>(counts: Map<K, number>, key: K): void {
  counts.set(key, (counts.get(key) ?? 0) + 1);
}

function corrupt(where: string, at: number, what: string): MetaMasterError {
  return new MetaMasterError("WriteBatchCorrupt", `${where}: a batch with ${what} at byte ${at}`);
}
