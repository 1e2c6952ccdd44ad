/**
 * A slot to which the cluster can be restored. It is never in the middle of a group of entries that
 * take effect together.
 */
export interface Point {
  readonly slot: number;
  /** The same position as a cursor of the change stream. */
  readonly cursor: string;
  readonly timeMs: number;
}

/** A key, a range of keys or a column family that was deleted. */
export interface DeletedKey {
  readonly op: "delete" | "deleteRange" | "dropColumnFamily";
  readonly database: string;
  readonly columnFamily: string;
  /** The key or range in printable form, shortened if it is long. */
  readonly text: string;
}

/** Consecutive slots, and the counts of the writes that took effect in them. */
export interface Span {
  /** The last point before these writes. */
  readonly before: Point;
  readonly last: Point;
  /** The time of the first of its slots. */
  readonly fromMs: number;
  /** The number of puts and merges. */
  readonly puts: number;
  readonly deletes: number;
  /** Range deletions and dropped column families. Each may delete any number of rows. */
  readonly ranges: number;
  /** The number of gaps, where the change stream can't list what has changed. */
  readonly gaps: number;
  /** The first deleted keys, if they were requested. */
  readonly keys?: readonly DeletedKey[];
}

/** The maximum number of keys that are kept for one span. */
export const KEYS_MAX = 200;

/** Something in the log that the UI marks in its chart and lists under "Events". */
export interface TimelineEvent {
  readonly kind: "Start" | "Failover" | "Switchover" | "Undo" | "Gap";
  readonly slot: number;
  readonly timeMs: number;
  readonly text: string;
}

/** Which part of the log a `Feed` should read. */
export type FeedRequest =
  /** Follows the log from this time, with a span for each second. */
  | { readonly sinceWallMs: number }
  /** Continues to follow the log. */
  | { readonly after: Point }
  /** Reads a part of the log again, with a span and keys for each point. */
  | { readonly after: Point; readonly throughSlot: number };

/** What was read since the last message. It is plain JSON, because it may come from a pod. */
export interface FeedMessage {
  readonly spans: readonly Span[];
  readonly events: readonly TimelineEvent[];
  /** How many entries this feed has read, also those before its first span. */
  readonly entries: number;
  /** When the reader reached the log's end, by its own clock, if it did since the last message. */
  readonly endSeenMs?: number | undefined;
  /** The oldest slot that can be restored, if known. */
  readonly oldest?: Omit<Point, "cursor"> | undefined;
  /** Why requests to the store are being retried. */
  readonly error?: string | undefined;
}

/**
 * Reads the log, and passes summaries of it to `onMessage`. It resolves after the request's
 * `throughSlot`. Without that field, it runs until it fails or `signal` aborts.
 */
export type Feed = (
  request: FeedRequest,
  onMessage: (message: FeedMessage) => void,
  signal: AbortSignal,
) => Promise<void>;

/** What the UI shows about one member. */
export interface MemberRow {
  readonly name: string;
  /** `Unknown`: the member doesn't answer. */
  readonly role: string;
  /** How far a standby is behind the primary, or the primary is ahead of the bucket, if known. */
  readonly lagSeconds?: number | undefined;
  readonly slot?: number | undefined;
  readonly note?: string | undefined;
}

/** What the UI shows about the cluster's health and its members. */
export interface MembersView {
  readonly level: "Good" | "Warning" | "Bad" | "Unknown";
  readonly summary: string;
  readonly problems: readonly string[];
  readonly rows: readonly MemberRow[];
}

/** What the UI shows about the backups. */
export interface BackupsView {
  /** Oldest first. */
  readonly backups: readonly { readonly timeMs: number; readonly text: string }[];
  /** What else the user should know, or "". */
  readonly note: string;
}
