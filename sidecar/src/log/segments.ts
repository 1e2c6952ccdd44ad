import type { Clock } from "../base/clock.ts";
import type { Compression } from "../base/compression.ts";
import { Notify } from "../base/concurrency/notify.ts";
import { runTask, type Task, type TaskDeps } from "../base/concurrency/run-task.ts";
import { hasCode, isKind } from "../base/errors.ts";
import type { Logger } from "../base/logger.ts";
import type { Bucket } from "../bucket/bucket.ts";
import { bytesSource } from "../bucket/byte-source.ts";
import { checkLinks, decodeEntry, splitEntries } from "./format/entry-codec.ts";
import {
  MIB,
  SEGMENT_PREFIX,
  logKey,
  segmentKey,
  type Position,
  type ReadEntry,
} from "./format/entry.ts";
import type { Appended, ClusterIdentity, LogReader } from "./log-types.ts";
import { isUnusableObject } from "./strays.ts";

// A request costs far more than a small entry. So a segment has copies of consecutive entries in
// one object. It only saves requests: no rule and no restore needs it. The entries themselves stay,
// because a member that wakes up from a pause could mistake an emptied slot for the end of the log,
// and claim it.

/** A segment has this many entries, and begins at a multiple of it. */
export const SEGMENT_SLOTS = 256;
/** The size limit of a segment. Entries that exceed it together are worth a request each. */
const SEGMENT_BYTES_MAX = 8 * MIB;
/** How many segments may wait for their upload. Older ones are dropped. */
const QUEUED_MAX = 2;
const RETRY = { minMs: 1000, maxMs: 60_000 };
/**
 * How many entries a reader must find in a row before it asks for segments. A reader at the end of
 * the log finds fewer.
 */
const IN_A_ROW_MIN = 4;
/** How many segments are prefetched. */
const READ_AHEAD = 3;
/** A larger segment is fetched only when it is needed. */
const AHEAD_BYTES_MAX = MIB;
/**
 * After a longer pause a reader drops its segments, because the store may have lost the entries.
 */
const PAUSE_MS_MAX = 5000;

interface Segment {
  readonly key: string;
  readonly entries: readonly Uint8Array[];
}

/**
 * Bundles copies of consecutive log entries into segments, so that readers catch up with fewer
 * requests. It takes the entries that this process writes, so it reads nothing.
 */
export class SegmentWriter {
  readonly #slots: number;
  readonly #completed = new Notify();
  #queue: Segment[] = [];
  #open: { readonly entries: Uint8Array[]; bytes: number; chain: string } | undefined;

  constructor(slots: number) {
    this.#slots = slots;
  }

  /**
   * Copies a durable entry into the current segment, and queues the segment for upload once it is
   * full. A segment is dropped if it misses an entry or grows too large. Only the newest
   * `QUEUED_MAX` segments stay in the queue.
   */
  add({ header, position }: Pick<Appended, "header" | "position">, bytes: Uint8Array): void {
    const { slot, previous } = header;
    if (slot % this.#slots === 0) this.#open = { entries: [], bytes: 0, chain: previous };
    const open = this.#open;
    this.#open = undefined;
    if (open?.chain !== previous || open.bytes + bytes.length > SEGMENT_BYTES_MAX) return;

    open.entries.push(new Uint8Array(bytes));
    open.bytes += bytes.length;
    open.chain = position.chain;
    if (open.entries.length < this.#slots) {
      this.#open = open;
    } else {
      const segment = { key: segmentKey(slot + 1 - this.#slots), entries: open.entries };
      this.#queue = [...this.#queue, segment].slice(-QUEUED_MAX);
      this.#completed.notify();
    }
  }

  /**
   * Uploads full segments, with retries, until `signal` aborts, and then drops those still queued.
   * The primary runs this task.
   */
  async run(deps: TaskDeps & { readonly bucket: Bucket }, signal: AbortSignal): Promise<void> {
    const task: Task = {
      source: "Retention",
      name: "store a segment of the log",
      work: async () => {
        const [segment] = this.#queue;
        if (segment === undefined) return;
        // Overwrite any existing segment, which would be from a log that the store has lost.
        await deps.bucket.put(segment.key, bytesSource(Buffer.concat(segment.entries)), { signal });
        this.#queue = this.#queue.filter((each) => each !== segment);
      },
      pause: async () => (this.#queue.length > 0 ? undefined : await this.#completed.wait(signal)),
      retry: RETRY,
      stalledMs: Infinity,
    };
    try {
      await runTask(task, deps, signal);
    } finally {
      this.#queue = [];
    }
  }
}

export interface SegmentReaderDeps {
  /** Reads single entries. */
  readonly reader: LogReader;
  readonly bucket: Bucket;
  readonly clock: Pick<Clock, "monotonicMs">;
  readonly compression: Compression;
  readonly logger: Logger;
}

/**
 * Reads the log with fewer requests: while `next` catches up, it takes the entries from segments.
 * Errors and the end of the log are always decided by the original entries. `read` also uses only
 * those, so that a copy can't hide damage from a check of the bucket.
 */
export class SegmentReader implements LogReader {
  readonly cluster: ClusterIdentity;
  readonly #deps: SegmentReaderDeps;
  readonly #slots: number;
  /**
   * The entries of each fetched segment, by its first slot. The list is empty if the segment is
   * missing or unusable, and undefined if prefetching it has failed.
   */
  readonly #fetched = new Map<number, Promise<readonly Uint8Array[] | undefined>>();
  /** The chain digest of the entry that `next` has returned last. */
  #chain: string | undefined;
  #returnedMs = -Infinity;
  #inARow = 0;
  /** The first slot of the last segment that was missing or unusable. It is not asked for again. */
  #missing = -1;

  constructor(deps: SegmentReaderDeps, slots: number = SEGMENT_SLOTS) {
    this.cluster = deps.reader.cluster;
    this.#deps = deps;
    this.#slots = slots;
  }

  /**
   * Reads the entry after `position`, or returns undefined if that slot is empty. After several
   * entries in a row it uses segments, and falls back to the log where there is none.
   */
  async next(position: Position, signal: AbortSignal): Promise<ReadEntry | undefined> {
    const { clock } = this.#deps;
    if (position.chain !== this.#chain || clock.monotonicMs() - this.#returnedMs > PAUSE_MS_MAX) {
      // The log may have changed since the segments were fetched.
      this.#fetched.clear();
      this.#inARow = 0;
    }

    this.#chain = undefined;
    const copy =
      this.#inARow < IN_A_ROW_MIN ? undefined : await this.#readFromSegment(position, signal);
    const entry = copy ?? (await this.#deps.reader.next(position, signal));
    this.#chain = entry?.position.chain;
    this.#returnedMs = clock.monotonicMs();
    this.#inARow++;
    return entry;
  }

  /**
   * Reads the entry in `slot` from the log itself, never from a segment. Undefined if it is empty.
   */
  read(slot: number, signal: AbortSignal): Promise<ReadEntry | undefined> {
    return this.#deps.reader.read(slot, signal);
  }

  /**
   * Asks the wrapped reader whether an empty slot was trimmed or is the end of the log (undefined).
   */
  findGap(...given: Parameters<LogReader["findGap"]>): Promise<"trimmed" | undefined> {
    return this.#deps.reader.findGap(...given);
  }

  /**
   * Downloads the segment that begins at slot `first`, and returns its encoded entries. Returns []
   * if it is missing, or if the log doesn't have the same last entry. That one comparison covers
   * all entries, because they are chained by their digests. Throws if the segment is damaged.
   */
  async #fetch(
    first: number,
    maxBytes: number,
    signal: AbortSignal,
  ): Promise<readonly Uint8Array[]> {
    const { bucket } = this.#deps;
    const key = segmentKey(first);
    const bytes = await bucket.get(key, { maxBytes, signal });
    if (bytes === undefined) return [];
    const entries = splitEntries(bytes, key, this.#slots);
    checkLinks(entries, key);
    const last = entries.at(-1)!;
    const original = await bucket.get(logKey(first + this.#slots - 1), { maxBytes, signal });
    return original !== undefined && Buffer.compare(original, last) === 0 ? entries : [];
  }

  /**
   * Returns the entry after `position` from its segment, and prefetches the next segments. If the
   * segment is missing or unusable, this remembers that and returns undefined.
   */
  async #readFromSegment(position: Position, signal: AbortSignal): Promise<ReadEntry | undefined> {
    signal.throwIfAborted();
    const slot = position.slot + 1;
    const first = slot - (slot % this.#slots);
    this.#fetched.delete(first - this.#slots);
    if (first === this.#missing) return undefined;

    const bytes = (await this.#loadSegment(first, signal))[slot - first];
    const entry = bytes && (await this.#decode(bytes, position, first));
    if (entry === undefined) {
      this.#missing = first;
      return undefined;
    }

    for (let ahead = 1; ahead <= READ_AHEAD; ahead++) {
      const later = first + ahead * this.#slots;
      if (this.#fetched.has(later)) continue;
      this.#fetched.set(
        later,
        this.#fetch(later, AHEAD_BYTES_MAX, signal).catch(() => undefined),
      );
    }
    return entry;
  }

  /**
   * Decodes an entry of the segment that begins at `first`. Returns undefined if it doesn't follow
   * `after` in this cluster's log, or can't be decoded. Damage is logged.
   */
  async #decode(bytes: Uint8Array, after: Position, first: number): Promise<ReadEntry | undefined> {
    const slot = after.slot + 1;
    try {
      const { compression } = this.#deps;
      const { header, operations, chain } = await decodeEntry(bytes, SEGMENT_PREFIX, compression);
      const isOurs = header.cluster === this.cluster.uid && header.slot === slot;
      if (isOurs && header.previous === after.chain) {
        return { header, operations, position: { slot, chain }, size: bytes.length };
      }
    } catch (error) {
      if (!isKind(error, "corrupt") && !hasCode(error, "FormatTooNew")) throw error;
      this.#warnIfUnusable(first, error);
    }
    return undefined;
  }

  /**
   * Returns the encoded entries of the segment that begins at `first`, and downloads and caches
   * them if needed. Any failure gives []. If the store is unavailable, the reader of single entries
   * reports that.
   */
  async #loadSegment(first: number, signal: AbortSignal): Promise<readonly Uint8Array[]> {
    const known = await this.#fetched.get(first);
    if (known !== undefined) return known;
    const fetched = this.#fetch(first, SEGMENT_BYTES_MAX, signal).catch((error: unknown) => {
      this.#warnIfUnusable(first, error);
      return [];
    });
    this.#fetched.set(first, fetched);
    return await fetched;
  }

  /**
   * Logs a warning if the error means that the segment is damaged or inaccessible. Ignores other
   * errors.
   */
  #warnIfUnusable(first: number, error: unknown): void {
    if (!isUnusableObject(error)) return;
    const key = segmentKey(first);
    const message = `Can't use ${key} (${error.code}), reading its entries one by one`;
    this.#deps.logger.warn({ key, code: error.code }, message);
  }
}
