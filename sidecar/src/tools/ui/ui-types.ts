/** A slot to which the cluster can be restored: it is not inside a group. */
export interface Point {
  readonly slot: number;
  readonly cursor: string;
  readonly timeMs: number;
}

export interface DeletedKey {
  readonly op: "delete" | "deleteRange" | "dropColumnFamily";
  readonly database: string;
  readonly columnFamily: string;
  /** Printable, and shortened if it is long. */
  readonly text: string;
}

/** Consecutive slots, and the writes that took effect in them. */
export interface Span {
  /** The last point before these writes. */
  readonly before: Point;
  readonly last: Point;
  /** The time of the first of its slots. */
  readonly fromMs: number;
  /** With merges. */
  readonly puts: number;
  readonly deletes: number;
  /** Range deletions and dropped column families. Each may delete any number of rows. */
  readonly ranges: number;
  readonly gaps: number;
  /** The first `KEYS_MAX`, if they were requested. */
  readonly keys?: readonly DeletedKey[];
}

export const KEYS_MAX = 200;

export interface TimelineEvent {
  readonly kind: "Start" | "Failover" | "Switchover" | "Undo" | "Gap";
  readonly slot: number;
  readonly timeMs: number;
  readonly text: string;
}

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
  /** Set if the end of the log was seen since the last message: the time by the reader's clock. */
  readonly endSeenMs?: number | undefined;
  /** The oldest slot that can be restored; undefined: unknown. */
  readonly oldest?: Omit<Point, "cursor"> | undefined;
  /** Why requests to the store are being retried. */
  readonly error?: string | undefined;
}

/**
 * Streams messages about the log for the page. It resolves at `throughSlot`. Without one it runs
 * until it fails.
 */
export type Feed = (
  request: FeedRequest,
  onMessage: (message: FeedMessage) => void,
  signal: AbortSignal,
) => Promise<void>;

export interface MemberRow {
  readonly name: string;
  /** `Unknown`: the member doesn't answer. */
  readonly role: string;
  /** A standby: behind the primary. The primary: not in the bucket yet. Undefined: unknown. */
  readonly lagSeconds?: number | undefined;
  readonly slot?: number | undefined;
  readonly note?: string | undefined;
}

export interface MembersView {
  readonly level: "Good" | "Warning" | "Bad" | "Unknown";
  readonly summary: string;
  readonly problems: readonly string[];
  readonly rows: readonly MemberRow[];
}

export interface BackupsView {
  /** Oldest first. */
  readonly backups: readonly { readonly timeMs: number; readonly text: string }[];
  /** What else the user should know, or "". */
  readonly note: string;
}
