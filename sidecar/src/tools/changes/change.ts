/** The lines of the change stream. docs/guides/changes.md describes each field. */

interface InSlot {
  /**
   * The slot in which the change took effect. If several entries took effect together, it is the
   * last one's.
   */
  readonly slot: number;
  /** When the primary wrote that slot, by its own clock. */
  readonly wallTimeMs: number;
}

interface InDatabase extends InSlot {
  /** The database's path in the data directory, or "." for the directory itself. */
  readonly database: string;
}

export interface WideColumn {
  readonly name: Buffer;
  readonly value: Buffer;
}

/**
 * A write to a key or a range of keys. Its buffers are views of a log entry. Copy those that you
 * keep, or the whole entry stays in memory.
 */
export interface RowChange extends InDatabase {
  readonly op: "put" | "delete" | "merge" | "deleteRange";
  readonly columnFamily: string;
  readonly sequence: number;
  /** The key without its user timestamp. */
  readonly key: Buffer;
  /** The operand of a `merge`, or the value of a `put` without `columns`. */
  readonly value: Buffer | undefined;
  /** The exclusive end of a `deleteRange`. */
  readonly end: Buffer | undefined;
  readonly columns: readonly WideColumn[] | undefined;
  readonly timestamp: Buffer | undefined;
}

interface LogData extends InDatabase {
  readonly op: "logData";
  readonly value: Buffer;
}

interface DroppedColumnFamily extends InDatabase {
  readonly op: "dropColumnFamily";
  readonly columnFamily: string;
}

export type GapReason = "compacted" | "ingested" | "notInWal" | "replaced" | "removed" | "trimmed";

/** The database may have changed in a way that no line shows. It follows the slot's other lines. */
interface Gap extends InDatabase {
  readonly op: "gap";
  readonly reason: GapReason;
}

/** Marks that all changes up to this slot were passed on. A consumer can resume at its `cursor`. */
export interface Resolved extends InSlot {
  readonly op: "resolved";
  readonly epoch: number;
  readonly cursor: string;
}

export type Change = RowChange | LogData | DroppedColumnFamily | Gap | Resolved;

/** What a filter can select. */
export const changeOps = [
  "put",
  "delete",
  "merge",
  "deleteRange",
  "logData",
  "dropColumnFamily",
  "gap",
] as const;

export type ChangeOp = (typeof changeOps)[number];
