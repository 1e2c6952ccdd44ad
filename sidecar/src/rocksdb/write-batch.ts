import { MetaMasterError } from "../base/errors.ts";
import { batchLayouts, type BatchLayout, type BatchRecordKind } from "./batch-layouts.ts";
import { ByteReader } from "./byte-reader.ts";

/** One operation or marker in a write batch, without its key and value. */
export interface BatchRecord {
  readonly kind: BatchRecordKind;
  readonly columnFamily: number;
  /** False for markers and log data, which the header does not count. */
  readonly counted: boolean;
}

/** What `walkBatch` has found in a write batch. */
export interface BatchSummary {
  readonly sequence: bigint;
  /** The number of operations, which equals that in the header. */
  readonly count: number;
  /** How many sequence numbers the batch uses. Undefined for the commit of a prepared transaction. */
  readonly sequencesUsed: number | undefined;
  readonly kinds: ReadonlySet<BatchRecordKind>;
}

/**
 * Validates the write batch in the decompressed payload of a WAL record, calls `visit` for each
 * operation and marker, and returns a summary. Throws `WriteBatchCorrupt` or
 * `WriteBatchUnsupported`, whose message begins with `where`, the file and offset.
 */
export function walkBatch(
  payload: Uint8Array,
  where: string,
  visit?: (record: BatchRecord) => void,
): BatchSummary {
  const input = new ByteReader(payload);
  const sequence = input.fixed64();
  const count = input.fixed32();
  if (sequence === undefined || count === undefined) {
    throw corrupt(where, 0, "a header that is too short");
  }

  const kinds = new Set<BatchRecordKind>();
  let counted = 0;
  let prepared = 0;
  let preparing: BatchRecordKind | undefined;
  while (input.remaining > 0) {
    const at = input.position;
    const { layout, columnFamily } = readRecord(input, where);
    kinds.add(layout.kind);
    if (layout.counted) {
      counted++;
      // With the write-committed policy, prepared records get their sequence numbers only at the
      // commit. With the other policies they use them at once.
      if (preparing === "beginPrepare") prepared++;
    }
    if (layout.kind.startsWith("begin") || layout.kind === "endPrepare") {
      const isEnd = layout.kind === "endPrepare";
      const isMisplaced = isEnd ? preparing === undefined : preparing !== undefined;
      if (isMisplaced) throw corrupt(where, at, `a misplaced ${layout.kind}`);
      preparing = isEnd ? undefined : layout.kind;
    }
    visit?.({ kind: layout.kind, columnFamily, counted: layout.counted });
  }

  if (counted !== count) throw corrupt(where, 8, `${counted} instead of ${count} operations`);
  const commits = kinds.has("commit") || kinds.has("commitWithTimestamp");
  return { sequence, count, sequencesUsed: commits ? undefined : count - prepared, kinds };
}

/**
 * Reads the next record of a batch, skipping its key and value. Throws if it is cut off or unknown.
 */
function readRecord(
  input: ByteReader,
  where: string,
): { layout: BatchLayout; columnFamily: number } {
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
  for (let index = 0; index < layout.strings; index++) {
    if (!input.skipLengthPrefixed()) {
      throw corrupt(where, at, `a ${layout.kind} that is incomplete`);
    }
  }
  return { layout, columnFamily };
}

/** Builds the `WriteBatchCorrupt` error for a fault at byte `at` of a batch. */
function corrupt(where: string, at: number, what: string): MetaMasterError {
  return new MetaMasterError("WriteBatchCorrupt", `${where}: a batch with ${what} at byte ${at}`);
}
