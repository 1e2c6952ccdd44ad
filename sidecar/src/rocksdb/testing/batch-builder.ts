import { ByteWriter } from "./bytes.ts";

export type BatchOperation =
  | {
      readonly type: "put" | "merge" | "deleteRange" | "blobIndex";
      readonly key: string | Uint8Array;
      readonly value: string | Uint8Array;
      readonly columnFamily?: number;
    }
  | {
      readonly type: "delete" | "singleDelete";
      readonly key: string | Uint8Array;
      readonly columnFamily?: number;
    }
  | { readonly type: "logData"; readonly value: string | Uint8Array }
  | { readonly type: "noop" }
  | { readonly type: "beginPrepare" }
  | { readonly type: "endPrepare" | "commit" | "rollback"; readonly name: string };

/** Tag without and with a column family id. */
const tags = {
  put: [0x01, 0x05],
  merge: [0x02, 0x06],
  delete: [0x00, 0x04],
  singleDelete: [0x07, 0x08],
  deleteRange: [0x0f, 0x0e],
  blobIndex: [0x11, 0x10],
} as const;
const markerTags = { endPrepare: 0x0a, commit: 0x0b, rollback: 0x0c } as const;

/** The operations of a transaction that is prepared (two-phase commit). */
export function prepared(name: string, operations: readonly BatchOperation[]): BatchOperation[] {
  return [{ type: "beginPrepare" }, ...operations, { type: "endPrepare", name }];
}

/** Builds the WriteBatch of a WAL record: sequence, count, operations. */
export function buildBatch(sequence: bigint, operations: readonly BatchOperation[]): Uint8Array {
  const count = operations.filter((each) => "key" in each).length;
  const writer = new ByteWriter().fixed64(sequence).fixed32(count);
  for (const operation of operations) {
    if (operation.type === "noop") {
      writer.byte(0x0d);
    } else if (operation.type === "beginPrepare") {
      writer.byte(0x09);
    } else if ("name" in operation) {
      writer.byte(markerTags[operation.type]).prefixed(operation.name);
    } else if (operation.type === "logData") {
      writer.byte(0x03).prefixed(operation.value);
    } else {
      const columnFamily = operation.columnFamily ?? 0;
      writer.byte(tags[operation.type][columnFamily === 0 ? 0 : 1]);
      if (columnFamily !== 0) writer.varint(columnFamily);
      writer.prefixed(operation.key);
      if ("value" in operation) writer.prefixed(operation.value);
    }
  }
  return writer.done();
}
