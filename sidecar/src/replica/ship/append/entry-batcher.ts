import {
  widened,
  type EntryKind,
  type Operation,
  type SequenceRange,
} from "../../../log/format/entry.ts";
import { patchBytes } from "../../../log/format/chunks.ts";
import { MetaMasterError, messageOf } from "../../../base/errors.ts";
import type { AppendQueue } from "./append-queue.ts";

/** What one operation takes in an entry's body beyond its bytes and names, at most. */
const OPERATION_BYTES = 256;
/** With less than this share of its body left, an entry is sent without waiting for more. */
const NEARLY_FULL = 1 / 16;
/** With the longest names, the ranges of so many databases fit into a header. */
const SEQUENCES_MAX = 128;

export interface EntryBatcherConfig {
  readonly kind: Extract<EntryKind, "wal" | "checkpoint">;
  /** True: all that is added takes effect together. False: each entry by itself, in order. */
  readonly isGroup: boolean;
  readonly bodyBytesMax: number;
}

export interface Added {
  readonly sequences?: SequenceRange | undefined;
  /** Called once the operation's bytes are no longer read. */
  readonly release?: (() => void) | undefined;
}

type EntrySink = Pick<AppendQueue, "append" | "bodyBytesTarget">;

/** Fills entries with operations and appends each one as it is full. */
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
  /** What was added can't be taken back. */
  isCommitted = false;

  constructor(appendQueue: EntrySink, config: EntryBatcherConfig) {
    this.#appendQueue = appendQueue;
    this.#config = config;
  }

  /** Bytes that one append operation may carry. */
  static operationBytesMax(bodyBytesMax: number): number {
    return bodyBytesMax - 8 * OPERATION_BYTES;
  }

  get isGroup(): boolean {
    return this.#config.isGroup;
  }

  /** Bytes of an append operation that fit the next entry. They change with the link's rate. */
  get partBytes(): number {
    return EntryBatcher.operationBytesMax(this.#bodyBytes);
  }

  get #bodyBytes(): number {
    return Math.min(this.#config.bodyBytesMax, this.#appendQueue.bodyBytesTarget ?? Infinity);
  }

  /**
   * Resolves once there is room for the next operation. Only a group splits an append, because a
   * single entry must end with a whole record.
   */
  async add(operation: Operation, { sequences, release }: Added = {}): Promise<void> {
    let rest = operation;
    while (this.isGroup && rest.type === "append" && rest.bytes.length > this.partBytes) {
      const bytes: Uint8Array = rest.bytes.subarray(0, this.partBytes);
      await this.#add({ ...rest, bytes }, rest === operation ? { sequences } : {});
      const offset: number = rest.offset + bytes.length;
      rest = { ...rest, offset, bytes: rest.bytes.subarray(bytes.length) };
    }
    await this.#add(rest, rest === operation ? { sequences, release } : { release });
  }

  async #add(operation: Operation, { sequences, release }: Added): Promise<void> {
    const { isGroup } = this.#config;
    const bodyBytesMax = this.#bodyBytes;
    const size = sizeOf(operation);
    const isFull = this.#bytes + size > bodyBytesMax || this.#sequences.size >= SEQUENCES_MAX;
    if (isFull && this.#operations.length > 0) await this.#flush(isGroup);
    this.#operations.push(operation);
    // The source counts WAL as shipped once it was added.
    if (operation.type === "append") this.isCommitted = true;
    this.#bytes += size;
    if (release !== undefined) this.#releases.push(release);
    if (sequences !== undefined) {
      const { database } = sequences;
      this.#sequences.set(database, widened(this.#sequences.get(database), sequences));
    }
    if (this.#bytes > bodyBytesMax * (1 - NEARLY_FULL)) await this.#flush(isGroup);
  }

  /** Appends what is left. False if there was nothing to append at all. */
  async close(): Promise<boolean> {
    if (this.#operations.length > 0 || this.#isOpen) await this.#flush(false);
    return this.#entries > 0;
  }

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
 * Appends all that `fill` adds as one group, which takes effect as a whole. Once a part of it is in
 * the log only its end may follow, so a later failure ends this epoch: `GroupUnfinished` (fenced).
 * False if there was nothing to append. `isReadAtOnce`: `fill` reads no file after its first
 * entry.
 */
export async function appendGroup(
  appendQueue: AppendQueue,
  { isReadAtOnce, ...config }: Omit<EntryBatcherConfig, "isGroup"> & { isReadAtOnce?: boolean },
  fill: (batcher: EntryBatcher) => Promise<void>,
): Promise<boolean> {
  const append = async (): Promise<boolean> => {
    const batcher = new EntryBatcher(appendQueue, { ...config, isGroup: true });
    try {
      await fill(batcher);
      return await batcher.close();
    } catch (error) {
      // If the epoch ended or the log refused an entry, that is the reason to report.
      appendQueue.signal.throwIfAborted();
      appendQueue.check();
      throw batcher.isCommitted ? groupUnfinished(error) : error;
    }
  };
  return await (isReadAtOnce === true ? append() : appendQueue.group(append));
}

function groupUnfinished(cause: unknown): MetaMasterError {
  return new MetaMasterError(
    "GroupUnfinished",
    `Can't complete a group of entries: ${messageOf(cause)}. The next claim makes it void.`,
    { cause },
  );
}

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
