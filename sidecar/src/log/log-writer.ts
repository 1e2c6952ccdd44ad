import { assert, failedAssertionIn } from "../base/assert.ts";
import type { BufferPool } from "../base/buffer-pool.ts";
import type { Compression } from "../base/compression.ts";
import { isWorthReporting } from "../base/concurrency/retry.ts";
import { messageOf, MetaMasterError } from "../base/errors.ts";
import { encodeEntry, entryBuffers, type EncodedEntry } from "./format/entry-codec.ts";
import {
  logKey,
  wallTimeMsOf,
  type EntryHeader,
  type Position,
  type PrimarySettings,
  type Successor,
  type WriterId,
} from "./format/entry.ts";
import { isClusterGone, type DeletionCheck } from "./deletion-check.ts";
import type { EntrySizer } from "./entry-sizer.ts";
import type { Appended, Draft, LogWriter } from "./log-types.ts";
import {
  putDefaults,
  putIntoSlot,
  readSlot,
  type PutDeps,
  type PutConfig,
  type PutOutcome,
} from "./slot-put.ts";

/**
 * How long encoding the next entry waits after a large one is sent. The next one is usually large
 * too, and hashing it blocks the thread for up to 7 ms. The pause lets the PUT request reach its
 * socket first, so that the store works in the meantime.
 */
const SEND_MS = 1;
const LARGE_ENTRY_BYTES = 1024 * 1024;

export interface LogWriterDeps extends PutDeps {
  readonly compression: Compression;
  /** Buffers that all writers of this process share. */
  readonly buffers?: BufferPool;
  readonly deletionCheck?: DeletionCheck;
  readonly sizer?: EntrySizer;
  /** Called for each entry after the claim. The memory of `bytes` is used again afterwards. */
  readonly onDurable?: (appended: Appended, bytes: Uint8Array) => void;
}

/**
 * Where a writer starts, and what it puts into each header. `position` is the last durable entry,
 * usually the epoch's claim. `sentMs` is the monotonic time before that claim was first sent.
 */
export interface EpochStart {
  readonly cluster: string;
  readonly writer: WriterId;
  /** This process, if it writes in place of the epoch's primary `writer`. */
  readonly by?: WriterId;
  readonly settings?: PrimarySettings | undefined;
  readonly leaseRenewedWallMs?: (() => number | undefined) | undefined;
  readonly epoch: number;
  readonly position: Position;
  readonly sentMs: number;
}

interface Encoded extends EncodedEntry {
  readonly header: EntryHeader;
}

/**
 * One append. It can be withdrawn until its first put. After that its bytes own the slot, even if
 * the caller no longer waits.
 */
interface PendingAppend {
  readonly draft: Draft;
  /** The entry's time. It doesn't depend on how long the append waits in the queue. */
  readonly wallTimeMs: number;
  readonly resolve: (appended: Appended) => void;
  readonly reject: (error: unknown) => void;
  /** Stops listening to the caller's abort signal. */
  readonly detach: () => void;
  /** Whether the caller still waits for the result. */
  waiting: boolean;
  encoding: Promise<Encoded> | undefined;
  /** The monotonic time just before the first PUT request. Undefined until then. */
  sentMs: number | undefined;
}

/**
 * Appends the entries of one epoch to the log in the bucket.
 *
 * Appends wait in a queue, and only its head is in flight. A request that failed or was aborted may
 * still take effect. So an entry that was sent once stays at the head, and the same bytes are sent
 * again before any later entry. If its slot holds other bytes, or an assertion fails, the writer is
 * fenced forever.
 */
export class BucketLogWriter implements LogWriter {
  readonly epoch: number;
  readonly writer: WriterId;
  readonly #start: EpochStart;
  readonly #config: PutConfig;
  readonly #deps: LogWriterDeps;
  readonly #queue: PendingAppend[] = [];
  readonly #buffers: BufferPool;
  #position: Position;
  /** The header of the last durable entry, unless that was stored before this writer began. */
  #lastHeader: EntryHeader | undefined;
  #lastSentMs: number;
  #fenced: MetaMasterError | undefined;
  #lastError: MetaMasterError | undefined;
  #running = false;
  /** Aborted when no caller waits for an append in the queue. */
  #noCallers = new AbortController();

  constructor(start: EpochStart, deps: LogWriterDeps, config: PutConfig = putDefaults) {
    this.epoch = start.epoch;
    this.writer = start.writer;
    this.#start = start;
    this.#position = start.position;
    this.#lastSentMs = start.sentMs;
    this.#deps = {
      ...deps,
      onError: (failure) => {
        const isShown = failure !== undefined && isWorthReporting(failure.error, failure.tries);
        if (isShown || failure === undefined) this.#lastError = failure?.error;
        deps.onError(failure);
      },
    };
    this.#config = config;
    this.#buffers = deps.buffers ?? entryBuffers();
  }

  /** Returns the position of the last durable entry. */
  get position(): Position {
    return this.#position;
  }

  /**
   * Returns the monotonic time at which the last durable entry was first sent. An entry counts only
   * once the cluster is known to exist, because this time lets a paused master continue.
   */
  get lastSentMs(): number {
    return this.#lastSentMs;
  }

  /** Returns the persistent error that delays the current append, or undefined. */
  get lastError(): Error | undefined {
    return this.#deps.deletionCheck?.lastError ?? this.#lastError;
  }

  /** Returns why this writer can never write again, or undefined while it still can. */
  get fenced(): Error | undefined {
    return this.#fenced;
  }

  /** Returns the body size that can currently be uploaded in time. Undefined without a sizer. */
  get bodyBytesTarget(): number | undefined {
    return this.#deps.sizer?.bodyBytes;
  }

  /**
   * Appends the draft after all earlier ones, and resolves once it is durable and may be
   * acknowledged. Failed requests are retried until `signal` aborts, and an aborted entry may still
   * reach the log. Rejects, now and in all later calls, if the writer is fenced or the cluster is
   * gone.
   */
  async append(draft: Draft, signal: AbortSignal): Promise<Appended> {
    const appended = await this.#enqueue(draft, signal);
    await this.#fenceIfDeleted(this.#deps.deletionCheck?.afterAppend(appended.sentMs, signal));
    this.#lastSentMs = Math.max(this.#lastSentMs, appended.sentMs);
    return appended;
  }

  /**
   * Checks without writing that this writer may still write. If another writer has taken the next
   * slot (`Fenced`) or the cluster is gone, it stops the writer for good and throws. It looks for a
   * deleted cluster only after 30 s without a durable entry or such a check.
   */
  async checkFence(signal: AbortSignal): Promise<void> {
    await this.#checkNextSlot(signal);
    await this.#fenceIfDeleted(this.#deps.deletionCheck?.checkWhileIdle(signal));
  }

  /**
   * Queues a draft, and starts the loop that sends the queue. Resolves once the entry is stored.
   * Rejects if the writer is fenced or `signal` aborts.
   */
  #enqueue(draft: Draft, signal: AbortSignal): Promise<Appended> {
    if (this.#fenced !== undefined) return Promise.reject(this.#fenced);
    if (signal.aborted) return Promise.reject(signal.reason);

    const { promise, resolve, reject } = Promise.withResolvers<Appended>();
    const onAbort = (): void => this.#abandon(pending, signal.reason);
    const detach = (): void => signal.removeEventListener("abort", onAbort);
    const pending: PendingAppend = {
      draft,
      wallTimeMs: draft.wallTimeMs ?? wallTimeMsOf(this.#deps.clock),
      resolve,
      reject,
      detach,
      waiting: true,
      encoding: undefined,
      sentMs: undefined,
    };
    signal.addEventListener("abort", onAbort, { once: true });

    this.#queue.push(pending);
    this.#encodeAhead();
    if (!this.#running) void this.#run();
    return promise;
  }

  /**
   * Reads the next slot. If it holds an object that this writer did not send, this fences the
   * writer and throws `Fenced`.
   */
  async #checkNextSlot(signal: AbortSignal): Promise<void> {
    if (this.#fenced !== undefined) throw this.#fenced;
    const slot = this.#position.slot + 1;
    const found = await readSlot(this.#deps.bucket, slot, this.#config.tryMs, signal);
    // The entry may be our own append, made durable or sent during the read.
    if (found === undefined || this.#position.slot >= slot) return;

    const head = this.#queue[0];
    if (head?.sentMs !== undefined && head.encoding !== undefined) {
      const { bytes } = await head.encoding;
      if (this.#position.slot >= slot || Buffer.compare(bytes, found.bytes) === 0) return;
    }

    throw this.#fence(fencedError(slot, this.epoch, found.header));
  }

  /**
   * Awaits a deletion check and rethrows its error. If the cluster is gone, it first fences the
   * writer, as a foreign entry in the next slot does.
   */
  async #fenceIfDeleted(check: Promise<void> | undefined): Promise<void> {
    try {
      await check;
    } catch (error) {
      if (isClusterGone(error)) this.#fence(error);
      throw error;
    }
  }

  /**
   * Rejects an append with `reason`, and aborts the running request if no other caller waits. An
   * entry that was already sent keeps its slot until a later append settles it. An unsent one
   * leaves the queue, or fences the writer if its writes may have been acknowledged.
   */
  #abandon(pending: PendingAppend, reason: unknown): void {
    if (!pending.waiting) return;
    pending.waiting = false;
    pending.reject(reason);

    if (pending.sentMs === undefined && pending.draft.isAcknowledged === true) {
      const message = `Epoch ${this.epoch} can't continue, because an entry whose writes may have been acknowledged was abandoned: ${messageOf(reason)}`;
      this.#fence(new MetaMasterError("Fenced", message, { cause: reason }));
    } else if (pending.sentMs === undefined) {
      // Later appends are not encoded yet: only the one after the head ever is.
      const index = this.#queue.indexOf(pending);
      if (index >= 0) this.#queue.splice(index, 1);
      this.#encodeAhead();
    }

    if (!this.#queue.some(({ waiting }) => waiting)) this.#noCallers.abort(reason);
  }

  /** Stores the queued entries one by one, until no caller waits any more. Never rejects. */
  async #run(): Promise<void> {
    this.#running = true;
    for (let head = this.#queue[0]; head !== undefined; head = this.#queue[0]) {
      if (!this.#queue.some(({ waiting }) => waiting)) break;
      if (this.#noCallers.signal.aborted) this.#noCallers = new AbortController();
      try {
        await this.#settle(head, this.#noCallers.signal);
      } catch (error) {
        const assertion = failedAssertionIn(error);
        if (assertion !== undefined) this.#fence(assertion);
        else if (!this.#noCallers.signal.aborted) this.#fail(head, error);
      }
    }
    this.#running = false;
  }

  /**
   * Encodes the head of the queue, and sends it until the outcome is known. If the entry is
   * durable, this advances the position, resolves the append and calls `onDurable`. If its slot is
   * taken, this fences the writer.
   */
  async #settle(head: PendingAppend, signal: AbortSignal): Promise<void> {
    const slot = this.#position.slot + 1;
    const { header, bytes, bodyBytes, chain, release } = await this.#encode(head, this.#position);
    // It was dropped, or the epoch ended, during the encoding.
    if (this.#queue[0] !== head || signal.aborted) return;

    this.#assertFollows(header, head.draft);

    const isFirst = head.sentMs === undefined;
    const { clock, sizer } = this.#deps;
    const startMs = clock.monotonicMs();
    head.sentMs ??= startMs;
    this.#encodeAhead();
    let result: PutOutcome | undefined;
    try {
      result = await putIntoSlot({ slot, bytes, chain }, this.#deps, this.#config, signal);
    } finally {
      // Only the first `putIntoSlot` of an entry is measured, including its retries. A later one
      // may find the entry already in its slot.
      if (isFirst) {
        sizer?.recordPutLatency(
          bodyBytes,
          clock.monotonicMs() - startMs,
          result?.outcome === "durable",
        );
      }
    }

    if (this.#fenced !== undefined) return;
    if (result.outcome === "taken") {
      this.#fence(fencedError(slot, this.epoch, result.header));
      return;
    }

    assert(this.#queue[0] === head, "an entry left the queue while it was in flight");
    this.#queue.shift();
    this.#lastHeader = header;
    this.#position = { slot, chain };
    head.detach();
    head.waiting = false;
    const appended = { header, position: this.#position, sentMs: head.sentMs, size: bytes.length };
    head.resolve(appended);
    this.#deps.onDurable?.(appended, bytes);

    // Reuse the buffer only if no other request can still be reading it.
    if (isFirst && result.finished) release();
  }

  /** Asserts that an entry may follow the last durable one, before it is sent. */
  #assertFollows({ slot, previous, successor }: EntryHeader, { isAcknowledged }: Draft): void {
    assert(slot === this.#position.slot + 1, "an entry was encoded for another slot");
    assert(previous === this.#position.chain, "an entry was encoded to follow another entry");
    if (this.#lastHeader === undefined) return;

    // A takeover learns from the last entry alone which tails to read, and from which piece on.
    const named = this.#lastHeader.successor;
    const isSameSuccessor = successor?.connection === named?.connection;
    assert(
      isSameSuccessor || isAcknowledged !== true,
      "pieces follow an entry that doesn't name their tails",
    );
    if (isSameSuccessor && successor?.tails !== undefined && named?.tails !== undefined) {
      assert(successor.tails.logged >= named.tails.logged, "the number of logged pieces goes back");
    }
  }

  /**
   * Rejects an append that failed because it is too large or because of a defect. If it was already
   * sent, it stays at the head, because it may be in its slot. All appends behind it are then
   * rejected too.
   */
  #fail(pending: PendingAppend, error: unknown): void {
    if (pending.sentMs === undefined) return this.#drop(pending, error);
    for (const each of this.#queue.slice(1)) this.#drop(each, error);
    if (!pending.waiting) return;
    pending.waiting = false;
    pending.detach();
    pending.reject(error);
  }

  /** Stops listening to an append's abort signal, and rejects it through `#abandon`. */
  #drop(pending: PendingAppend, error: unknown): void {
    pending.detach();
    this.#abandon(pending, error);
  }

  /** Encodes an append as the entry that follows `after`. Later calls return the same bytes. */
  #encode(pending: PendingAppend, after: Position): Promise<Encoded> {
    pending.encoding ??= this.#encodeDraft(pending, after);
    return pending.encoding;
  }

  /** Encodes a draft as the entry that follows `after`, and then releases the draft's memory. */
  async #encodeDraft(pending: PendingAppend, after: Position): Promise<Encoded> {
    const { draft } = pending;
    try {
      const entry = { header: this.#header(pending, after), operations: draft.operations };
      return {
        ...(await encodeEntry(entry, this.#deps.compression, this.#buffers)),
        header: entry.header,
      };
    } finally {
      draft.release?.();
    }
  }

  /**
   * Starts to encode the second append of the queue while the head is in flight. It goes no further
   * ahead, because each entry contains the digest of the previous one, and an unsent append may
   * still be withdrawn. `awaitAcknowledged` relies on that limit too.
   */
  #encodeAhead(): void {
    const [head, second] = this.#queue;
    if (head?.sentMs === undefined || head.encoding === undefined || second === undefined) return;
    if (second.encoding !== undefined) return;
    const slot = this.#position.slot + 1;
    second.encoding = head.encoding.then(async ({ chain, bytes }) => {
      if (bytes.length >= LARGE_ENTRY_BYTES) await this.#deps.clock.sleep(SEND_MS);
      return await this.#encodeDraft(second, { slot, chain });
    });
    // The error is reported when the append becomes the head.
    second.encoding.catch(() => undefined);
  }

  /** Builds the header for a draft in the slot that follows `after`. */
  #header({ draft, wallTimeMs }: PendingAppend, after: Position): EntryHeader {
    const { cluster, by, settings } = this.#start;
    const { acceptedLoss } = draft;
    const successor = currentSuccessor(draft);
    return {
      version: 1,
      cluster,
      slot: after.slot + 1,
      epoch: this.epoch,
      kind: draft.kind,
      previous: after.chain,
      writer: this.writer,
      wallTimeMs,
      more: draft.more,
      sequences: draft.sequences,
      settings: headerSettings(settings, this.#start.leaseRenewedWallMs?.()),
      ...(by && { by }),
      ...(successor && { successor }),
      ...(acceptedLoss && { acceptedLoss }),
    };
  }

  /**
   * Fences this writer for good: rejects all queued appends and aborts the running request. Returns
   * the first error that fenced it.
   */
  #fence(error: MetaMasterError): MetaMasterError {
    this.#fenced ??= error;
    for (const pending of this.#queue.splice(0)) {
      pending.detach();
      if (pending.waiting) pending.reject(this.#fenced);
      pending.waiting = false;
    }
    this.#noCallers.abort(this.#fenced);
    return this.#fenced;
  }
}

/** Returns the draft's successor, with the number of the last piece that is synced by now. */
function currentSuccessor({ successor, lastSyncedPiece }: Draft): Successor | undefined {
  if (successor?.tails === undefined || lastSyncedPiece === undefined) return successor;
  return { ...successor, tails: { ...successor.tails, synced: lastSyncedPiece() } };
}

/** Returns the settings for an entry's header, with `leaseRenewedWallMs` added if it is defined. */
export function headerSettings(
  settings: PrimarySettings | undefined,
  leaseRenewedWallMs: number | undefined,
): PrimarySettings | undefined {
  return settings && leaseRenewedWallMs !== undefined
    ? { ...settings, leaseRenewedWallMs }
    : settings;
}

/**
 * Builds the error `Fenced`. `by` is the header of the entry that took the slot, if it is readable.
 */
function fencedError(slot: number, epoch: number, by: EntryHeader | undefined): MetaMasterError {
  const who =
    by === undefined
      ? "an object that this member did not write and can't read"
      : `the ${by.kind} entry of member ${(by.by ?? by.writer).member} (epoch ${by.epoch})`;
  return new MetaMasterError(
    "Fenced",
    `Epoch ${epoch} of this member is over: ${logKey(slot)} holds ${who}.`,
    { details: { slot, epoch, byMember: by?.writer.member, byEpoch: by?.epoch } },
  );
}
