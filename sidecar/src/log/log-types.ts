import type { AcceptedLoss, StoredPart } from "./format/entry.ts";
import type {
  Digest,
  EntryHeader,
  EntryKind,
  Namespace,
  Operation,
  Position,
  ReadEntry,
  SequenceRange,
  Successor,
  WriterId,
} from "./format/entry.ts";
import type { Snapshot } from "./format/snapshot.ts";

/** `cluster.json`, created once with put-if-absent. */
export interface ClusterIdentity {
  readonly formatVersion: number;
  /** The setting `cluster` of its founder. */
  readonly name: string;
  readonly uid: string;
  readonly createdAt: string;
  /** The history begins with one data directory, so `bootstrap.type: New` has no effect. */
  readonly hasFounder?: boolean;
  /** The member that restores `bootstrap.from` as that directory. */
  readonly restorer?: string | undefined;
  /** The prefix has the backups of this cluster, and no log. */
  readonly hasBackups?: boolean;
  /** The URL at which the cluster was created, if it is encrypted. */
  readonly url?: string | undefined;
  /** The cluster was started from backups, and may add its own to their prefix. */
  readonly continues?: Continuation | undefined;
}

/** The place of a recovered cluster in a prefix of backups (docs/decisions/0066). */
export interface Continuation {
  /** The uid of the prefix. */
  readonly backups: string;
  readonly timeline: number;
  /** The ID of the newest backup when the cluster was founded, if there was one. */
  readonly after?: string | undefined;
}

/**
 * Reads the log. An entry is returned only after all of it was verified: magic, version, limits,
 * sha256, cluster uid, slot and chain.
 */
export interface LogReader {
  readonly cluster: ClusterIdentity;
  /**
   * The entry after `position`, or undefined if that slot is not written yet. An empty slot is no
   * proof that the log ends there: see `findGap`.
   *
   * A corrupt object is fetched a second time, then throws `EntryCorrupt`, as does an entry of
   * another cluster or slot. Also throws `ChainBroken` (corrupt), `TrimmedAway` in its place at a
   * trimmed slot, `FormatTooNew`, and `ForeignCluster` (invalid) if the whole prefix belongs to
   * another cluster.
   */
  next(position: Position, signal: AbortSignal): Promise<ReadEntry | undefined>;
  /** The entry in `slot`, verified except for its `previous` digest. */
  read(slot: number, signal: AbortSignal): Promise<ReadEntry | undefined>;
  /**
   * Tells whether an empty slot is the end of the log (undefined) or was trimmed. In the second
   * case a snapshot at or after the slot exists, from which the member can restore. Throws `LogGap`
   * (corrupt) if entries follow, or may follow, and no snapshot covers the gap. Strays don't count.
   * `isWriter`: the caller will put an entry into the slot, so this must also find entries that the
   * store doesn't list yet. That costs more requests.
   */
  findGap(slot: number, signal: AbortSignal, isWriter?: boolean): Promise<"trimmed" | undefined>;
}

/** Reads the bucket's snapshots. */
export interface SnapshotReader {
  /**
   * Slots, ascending. Includes snapshots that a trim marked for deletion but that still exist. The
   * last one is never a stray, so the log has reached its slot. That costs a read, unless the
   * caller knows that the log has reached `knownSlot`, and no snapshot is newer.
   */
  list(signal: AbortSignal, knownSlot?: number): Promise<readonly number[]>;
  /**
   * Undefined if there is none. A corrupt snapshot is fetched a second time, then throws
   * `SnapshotCorrupt` (corrupt), as does one of another cluster, slot or log. Also throws
   * `FormatTooNew`.
   */
  read(slot: number, signal: AbortSignal): Promise<Snapshot | undefined>;
}

/** What a restore from a snapshot needs, apart from tables. */
export interface NewestSnapshot {
  readonly slot: number;
  readonly oldestSlotNeeded: number;
  /** The objects that hold the bases of the snapshot's files. */
  readonly parts: readonly StoredPart[];
}

export interface Draft {
  readonly kind: EntryKind;
  readonly operations: readonly Operation[];
  readonly sequences: readonly SequenceRange[];
  readonly more: boolean;
  readonly successor?: Successor | undefined;
  readonly acceptedLoss?: AcceptedLoss | undefined;
  /** Its writes may have been acknowledged already. If it is given up, no entry may follow. */
  readonly isAcknowledged?: boolean;
  /** Called once the entry is encoded: the memory of the operations' bytes may be used again. */
  readonly release?: () => void;
}

/** An entry that the bucket has stored. */
export interface Appended {
  readonly header: EntryHeader;
  readonly position: Position;
  /**
   * Monotonic milliseconds just before the first put was sent. A lease may be counted from this
   * moment.
   */
  readonly sentMs: number;
  readonly size: number;
}

export interface StoredDraft {
  readonly draft: Draft;
  readonly appended: Appended;
}

export interface SentPiece {
  /** Resolves when both tails have the piece, with the milliseconds that took. May never settle. */
  readonly synced: Promise<number>;
  /** The same object for all pieces of one entry. */
  readonly entry: Promise<StoredDraft>;
}

/** Sends drafts to the tails of primary and successor first, and appends them later. */
export interface PieceWriter {
  /** Whether `offer` would take the draft now, if all earlier data were durable or in pieces. */
  accepts(draft: Draft): boolean;
  /** Undefined: append it instead. */
  offer(draft: Draft): SentPiece | undefined;
  /** Appends the pieces that the log lacks without further delay. */
  flush(): void;
}

/**
 * Appends the primary's entries in one epoch. One put is in flight at a time, and the next entry is
 * encoded during it. After an ambiguous answer the same bytes are put again until `signal` aborts.
 * Once another writer's entry is in the next slot, every call rejects with `Fenced` (kind fenced).
 */
export interface LogWriter {
  readonly epoch: number;
  readonly writer: WriterId;
  /** The last durable entry. */
  readonly position: Position;
  /** Monotonic ms at which the put of the last durable entry was first sent. */
  readonly lastSentMs: number;
  /** Why this writer can never write again. */
  readonly fenced: Error | undefined;
  /** Why the current entry is not durable yet. */
  readonly lastError: Error | undefined;
  /** The size of a body that the link carries in time now. Larger entries are still accepted. */
  readonly bodyBytesTarget?: number | undefined;
  /** Only in a term that may have a successor. */
  readonly pieces?: PieceWriter | undefined;
  append(draft: Draft, signal: AbortSignal): Promise<Appended>;
  /**
   * Reads the next slot. For an idle primary, which would not notice a claim otherwise. Throws
   * `Fenced`.
   */
  checkFence(signal: AbortSignal): Promise<void>;
}

/**
 * Puts a claim into the slot after `end`. `lost`: another entry took the slot. Read on from there,
 * then try again. `onError` gets each error after which the put is repeated.
 */
export type Claim = (
  end: Position,
  epoch: number,
  signal: AbortSignal,
  options?: {
    readonly acceptedLoss?: AcceptedLoss | undefined;
    /** For `settings`. A member may connect to the bucket before it knows its namespace. */
    readonly namespace?: Namespace | undefined;
    /** For `settings`, in each later entry of the epoch. */
    readonly leaseRenewedWallMs?: () => number | undefined;
    readonly onError?: (error: Error) => void;
  },
) => Promise<
  | { readonly outcome: "won"; readonly writer: LogWriter; readonly chain: Digest }
  | { readonly outcome: "lost" }
>;

/** Continues the epoch of `last`, the entry at `end`, in place of its primary. */
export type RecoveryWriter = (
  last: EntryHeader,
  end: Position,
  signal: AbortSignal,
) => Promise<Pick<LogWriter, "append" | "position" | "lastError">>;
