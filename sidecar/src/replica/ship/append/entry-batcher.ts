/**
 * Packs file operations into log entries of limited size. Operations that must take effect
 * together, but may not fit one entry, form a "group": consecutive entries that readers apply only
 * once the last one has arrived.
 */
import {
  joinSequenceRanges,
  type EntryKind,
  type Operation,
  type SequenceRange,
} from "../../../log/format/entry.ts";
import { patchBytes } from "../../../log/format/chunks.ts";
import { MetaMasterError, messageOf } from "../../../base/errors.ts";
import type { AppendQueue } from "./append-queue.ts";

/** The largest overhead of one operation in an entry's body, without its data and names. */
const OPERATION_BYTES = 256;
/** With less than this share of its body left, an entry is sent without waiting for more. */
const NEARLY_FULL = 1 / 16;
/** The most sequence ranges in one entry. This many fit its header even with the longest names. */
const SEQUENCES_MAX = 128;

export interface EntryBatcherConfig {
  readonly kind: Extract<EntryKind, "wal" | "checkpoint">;
  readonly bodyBytesMax: number;
}

/** What accompanies an operation in `EntryBatcher.add`. */
export interface AddOptions {
  /** The RocksDB sequence numbers of the WAL records in the operation. */
  readonly sequences?: SequenceRange | undefined;
  /** Called once the operation's bytes are no longer read. */
  readonly release?: (() => void) | undefined;
}

type EntrySink = Pick<AppendQueue, "append" | "bodyBytesTarget">;

/** Collects the operations of a group into an entry, and appends the entry whenever it is full. */
export class EntryBatcher {
  readonly #appendQueue: EntrySink;
  readonly #config: EntryBatcherConfig;
  #operations: Operation[] = [];
  #sequences = new Map<string, SequenceRange>();
  #releases: (() => void)[] = [];
  #bytes = 0;
  #entries = 0;
  /** The last entry announced that more of its group follows. */
  #isOpen = false;
  /** True once an entry was sent or an append operation was added. Neither can be taken back. */
  isCommitted = false;

  constructor(appendQueue: EntrySink, config: EntryBatcherConfig) {
    this.#appendQueue = appendQueue;
    this.#config = config;
  }

  /** Returns how many data bytes one append operation may carry in an entry body of this size. */
  static operationBytesMax(bodyBytesMax: number): number {
    return bodyBytesMax - 8 * OPERATION_BYTES;
  }

  /**
   * Returns how many data bytes of one append operation fit an empty entry at present. The number
   * changes with the upload speed.
   */
  get #partBytes(): number {
    return EntryBatcher.operationBytesMax(this.#bodyBytes);
  }

  /** Returns the current size limit of an entry body: the writer's target, up to the maximum. */
  static bodyBytes(appendQueue: EntrySink, bodyBytesMax: number): number {
    return Math.min(bodyBytesMax, appendQueue.bodyBytesTarget ?? Infinity);
  }

  get #bodyBytes(): number {
    return EntryBatcher.bodyBytes(this.#appendQueue, this.#config.bodyBytesMax);
  }

  /**
   * Adds an operation, and sends the entries that become full to the queue. Resolves once the next
   * operation can be added. A large append operation is split across entries.
   */
  async add(operation: Operation, { sequences, release }: AddOptions = {}): Promise<void> {
    let rest = operation;
    while (rest.type === "append" && rest.bytes.length > this.#partBytes) {
      const bytes: Uint8Array = rest.bytes.subarray(0, this.#partBytes);
      await this.#add({ ...rest, bytes }, rest === operation ? { sequences } : {});
      const offset: number = rest.offset + bytes.length;
      rest = { ...rest, offset, bytes: rest.bytes.subarray(bytes.length) };
    }
    await this.#add(rest, rest === operation ? { sequences, release } : { release });
  }

  /**
   * Adds an operation without splitting it. Sends the current entry first if the operation doesn't
   * fit, and afterwards if the entry is nearly full.
   */
  async #add(operation: Operation, { sequences, release }: AddOptions): Promise<void> {
    const bodyBytesMax = this.#bodyBytes;
    const size = sizeOf(operation);
    const isFull = this.#bytes + size > bodyBytesMax || this.#sequences.size >= SEQUENCES_MAX;
    if (isFull && this.#operations.length > 0) await this.#flush(true);

    this.#operations.push(operation);
    // The WAL reader counts these bytes as shipped from now on, and won't offer them again.
    if (operation.type === "append") this.isCommitted = true;
    this.#bytes += size;
    if (release !== undefined) this.#releases.push(release);
    if (sequences !== undefined) {
      const { database } = sequences;
      this.#sequences.set(database, joinSequenceRanges(this.#sequences.get(database), sequences));
    }

    if (this.#bytes > bodyBytesMax * (1 - NEARLY_FULL)) await this.#flush(true);
  }

  /**
   * Sends the remaining operations to the queue, and ends an open group. Returns false if this
   * batcher has sent no entry at all.
   */
  async close(): Promise<boolean> {
    if (this.#operations.length > 0 || this.#isOpen) await this.#flush(false);
    return this.#entries > 0;
  }

  /**
   * Sends the collected operations to the queue as one entry, and starts an empty one. `more`
   * announces that further entries of the same group follow.
   */
  async #flush(more: boolean): Promise<void> {
    const releases = this.#releases;
    const draft = {
      kind: this.#config.kind,
      operations: this.#operations,
      sequences: [...this.#sequences.values()],
      more,
      release: () => {
        for (const release of releases) release();
      },
    };

    this.#operations = [];
    this.#sequences = new Map();
    this.#releases = [];
    this.#bytes = 0;
    this.#entries++;
    this.#isOpen = more;
    this.isCommitted = true;
    await this.#appendQueue.append(draft);
  }
}

/**
 * Appends all operations that `fill` adds as one group of entries, which takes effect as a whole.
 * Does not wait until the group is durable. Returns false if `fill` added nothing.
 *
 * Once a part of the group is in the log, only its remainder may follow. So a later failure throws
 * `GroupUnfinished` (kind `fenced`), which ends this epoch. So does a failure after `fill` has
 * added an append operation, because those bytes already count as shipped.
 *
 * Retained files are not given up while the group is appended. Set `isReadAtOnce` to skip this
 * protection if `fill` reads no file after its first entry.
 */
export async function appendGroup(
  appendQueue: AppendQueue,
  { isReadAtOnce, ...config }: EntryBatcherConfig & { isReadAtOnce?: boolean },
  fill: (batcher: EntryBatcher) => Promise<void>,
): Promise<boolean> {
  const append = async (): Promise<boolean> => {
    const batcher = new EntryBatcher(appendQueue, config);
    try {
      await fill(batcher);
      return await batcher.close();
    } catch (error) {
      // If the epoch ended or the log refused an entry, that is the reason to report.
      appendQueue.signal.throwIfAborted();
      appendQueue.throwIfFailed();
      throw batcher.isCommitted ? groupUnfinished(error) : error;
    }
  };
  return await (isReadAtOnce === true ? append() : appendQueue.group(append));
}

/** Builds the error for a group of entries that was begun and can't be completed. */
function groupUnfinished(cause: unknown): MetaMasterError {
  return new MetaMasterError(
    "GroupUnfinished",
    `Can't complete a group of entries: ${messageOf(cause)}. The next primary will discard the incomplete group.`,
    { cause },
  );
}

/** Returns an upper estimate of the bytes that the operation takes in an entry's body. */
function sizeOf(operation: Operation): number {
  const chunks = (operation.type === "patch" ? operation.changes : []).reduce(
    (sum, chunk) => sum + (2 + chunk.patches.length) * OPERATION_BYTES + patchBytes(chunk),
    0,
  );
  const bytes =
    operation.type === "append" || operation.type === "write" ? operation.bytes.length : 0;
  const name = "file" in operation ? 3 * operation.file.length : 0;
  const key = operation.type === "table" ? 3 * operation.key.length : 0;
  return OPERATION_BYTES + bytes + chunks + name + key;
}
