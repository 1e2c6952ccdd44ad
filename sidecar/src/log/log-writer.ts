import type { BufferPool } from "../base/buffer-pool.ts";
import type { Compression } from "../base/compression.ts";
import { isLasting } from "../base/concurrency/retry.ts";
import { messageOf, MetaMasterError } from "../base/errors.ts";
import { encodeEntry, entryBuffers, type EncodedEntry } from "./format/entry-codec.ts";
import {
  logKey,
  type EntryHeader,
  type Position,
  type PrimarySettings,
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
 * A large entry is usually followed by another, whose hash blocks the thread for up to 7 ms. So the
 * put gets this long to reach its socket first, and the store works in the meantime.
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
 * An epoch begins with a claim that is durable at `position`. `sentMs` is the monotonic time before
 * its first put.
 */
export interface EpochStart {
  readonly cluster: string;
  readonly writer: WriterId;
  /** See `EntryHeader`. */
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
interface Pending {
  readonly draft: Draft;
  readonly resolve: (appended: Appended) => void;
  readonly reject: (error: unknown) => void;
  readonly detach: () => void;
  waiting: boolean;
  encoding: Promise<Encoded> | undefined;
  /** Monotonic ms before the first put. */
  sentMs: number | undefined;
}

export class BucketLogWriter implements LogWriter {
  readonly epoch: number;
  readonly writer: WriterId;
  readonly #start: EpochStart;
  readonly #config: PutConfig;
  readonly #deps: LogWriterDeps;
  readonly #queue: Pending[] = [];
  readonly #buffers: BufferPool;
  #position: Position;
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
        const isShown = failure !== undefined && isLasting(failure.error, failure.tries);
        if (isShown || failure === undefined) this.#lastError = failure?.error;
        deps.onError(failure);
      },
    };
    this.#config = config;
    this.#buffers = deps.buffers ?? entryBuffers();
  }

  get position(): Position {
    return this.#position;
  }

  get lastSentMs(): number {
    return this.#lastSentMs;
  }

  get lastError(): Error | undefined {
    return this.#deps.deletionCheck?.lastError ?? this.#lastError;
  }

  get fenced(): Error | undefined {
    return this.#fenced;
  }

  get bodyBytesTarget(): number | undefined {
    return this.#deps.sizer?.bodyBytes;
  }

  async append(draft: Draft, signal: AbortSignal): Promise<Appended> {
    const appended = await this.#enqueue(draft, signal);
    await this.#endIfDeleted(this.#deps.deletionCheck?.afterAppend(appended.sentMs, signal));
    return appended;
  }

  async checkFence(signal: AbortSignal): Promise<void> {
    await this.#checkNextSlot(signal);
    await this.#endIfDeleted(this.#deps.deletionCheck?.whileIdle(signal));
  }

  #enqueue(draft: Draft, signal: AbortSignal): Promise<Appended> {
    if (this.#fenced !== undefined) return Promise.reject(this.#fenced);
    if (signal.aborted) return Promise.reject(signal.reason);
    const { promise, resolve, reject } = Promise.withResolvers<Appended>();
    const onAbort = (): void => this.#abandon(pending, signal.reason);
    const detach = (): void => signal.removeEventListener("abort", onAbort);
    const pending: Pending = {
      draft,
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
    throw this.#end(fencedError(slot, this.epoch, found.header));
  }

  /** A deleted cluster ends the epoch, as a foreign entry in the next slot does. */
  async #endIfDeleted(check: Promise<void> | undefined): Promise<void> {
    try {
      await check;
    } catch (error) {
      if (isClusterGone(error)) this.#end(error);
      throw error;
    }
  }

  /**
   * The caller no longer waits. An append that was never put is dropped. Otherwise it keeps its
   * slot until a later append settles it.
   */
  #abandon(pending: Pending, reason: unknown): void {
    if (!pending.waiting) return;
    pending.waiting = false;
    pending.reject(reason);
    if (pending.sentMs === undefined && pending.draft.isAcknowledged === true) {
      const message = `Epoch ${this.epoch} can't continue without an entry that was given up: ${messageOf(reason)}`;
      this.#end(new MetaMasterError("Fenced", message, { cause: reason }));
    } else if (pending.sentMs === undefined) {
      // Later appends are not encoded yet: only the one after the head ever is.
      const index = this.#queue.indexOf(pending);
      if (index >= 0) this.#queue.splice(index, 1);
      this.#encodeAhead();
    }
    if (!this.#queue.some(({ waiting }) => waiting)) this.#noCallers.abort(reason);
  }

  /** Never rejects. Returns when no caller waits any more. */
  async #run(): Promise<void> {
    this.#running = true;
    for (let head = this.#queue[0]; head !== undefined; head = this.#queue[0]) {
      if (!this.#queue.some(({ waiting }) => waiting)) break;
      if (this.#noCallers.signal.aborted) this.#noCallers = new AbortController();
      try {
        await this.#settle(head, this.#noCallers.signal);
      } catch (error) {
        if (!this.#noCallers.signal.aborted) this.#fail(head, error);
      }
    }
    this.#running = false;
  }

  /** Puts the head of the queue until it is durable or its slot is taken. */
  async #settle(head: Pending, signal: AbortSignal): Promise<void> {
    const slot = this.#position.slot + 1;
    const { header, bytes, bodyBytes, chain, release } = await this.#encode(head, this.#position);
    // It was dropped, or the epoch ended, during the encoding.
    if (this.#queue[0] !== head || signal.aborted) return;
    const isFirst = head.sentMs === undefined;
    const { clock, sizer } = this.#deps;
    const startMs = clock.monotonicMs();
    head.sentMs ??= startMs;
    this.#encodeAhead();
    let result: PutOutcome | undefined;
    try {
      result = await putIntoSlot({ slot, bytes, chain }, this.#deps, this.#config, signal);
    } finally {
      // A repeated put may find its entry in the slot without sending it.
      if (isFirst)
        sizer?.putTook(bodyBytes, clock.monotonicMs() - startMs, result?.outcome === "durable");
    }
    if (this.#fenced !== undefined) return;
    if (result.outcome === "taken") {
      this.#end(fencedError(slot, this.epoch, result.header));
      return;
    }
    this.#queue.shift();
    this.#position = { slot, chain };
    this.#lastSentMs = head.sentMs;
    head.detach();
    head.waiting = false;
    const appended = { header, position: this.#position, sentMs: head.sentMs, size: bytes.length };
    head.resolve(appended);
    this.#deps.onDurable?.(appended, bytes);
    // Another put may still be reading the bytes.
    if (isFirst && result.finished) release();
  }

  /**
   * One append failed because it is too large or because of a defect. If it was put already it
   * stays at the head, because its slot may be taken.
   */
  #fail(pending: Pending, error: unknown): void {
    if (pending.sentMs === undefined) return this.#drop(pending, error);
    for (const each of this.#queue.slice(1)) this.#drop(each, error);
    if (!pending.waiting) return;
    pending.waiting = false;
    pending.detach();
    pending.reject(error);
  }

  #drop(pending: Pending, error: unknown): void {
    pending.detach();
    this.#abandon(pending, error);
  }

  #encode(pending: Pending, after: Position): Promise<Encoded> {
    pending.encoding ??= this.#encodeDraft(pending.draft, after);
    return pending.encoding;
  }

  async #encodeDraft(draft: Draft, after: Position): Promise<Encoded> {
    try {
      const entry = { header: this.#header(draft, after), operations: draft.operations };
      return {
        ...(await encodeEntry(entry, this.#deps.compression, this.#buffers)),
        header: entry.header,
      };
    } finally {
      draft.release?.();
    }
  }

  /**
   * Encodes the next append while the head is in flight. Not more than one, because an aborted
   * append must leave no trace in the chain.
   */
  #encodeAhead(): void {
    const [head, next] = this.#queue;
    if (head?.sentMs === undefined || head.encoding === undefined || next === undefined) return;
    if (next.encoding !== undefined) return;
    const slot = this.#position.slot + 1;
    next.encoding = head.encoding.then(async ({ chain, bytes }) => {
      if (bytes.length >= LARGE_ENTRY_BYTES) await this.#deps.clock.sleep(SEND_MS);
      return await this.#encodeDraft(next.draft, { slot, chain });
    });
    // The error is reported when the append becomes the head.
    next.encoding.catch(() => undefined);
  }

  #header(draft: Draft, after: Position): EntryHeader {
    const { cluster, by, settings } = this.#start;
    const { successor, acceptedLoss } = draft;
    return {
      version: 1,
      cluster,
      slot: after.slot + 1,
      epoch: this.epoch,
      kind: draft.kind,
      previous: after.chain,
      writer: this.writer,
      wallTimeMs: Math.max(0, Math.trunc(this.#deps.clock.wallMs())),
      more: draft.more,
      sequences: draft.sequences,
      settings: settingsNow(settings, this.#start.leaseRenewedWallMs?.()),
      ...(by && { by }),
      ...(successor && { successor }),
      ...(acceptedLoss && { acceptedLoss }),
    };
  }

  #end(error: MetaMasterError): MetaMasterError {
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

/** For the header of an entry that is encoded now. */
export function settingsNow(
  settings: PrimarySettings | undefined,
  leaseRenewedWallMs: number | undefined,
): PrimarySettings | undefined {
  return settings && leaseRenewedWallMs !== undefined
    ? { ...settings, leaseRenewedWallMs }
    : settings;
}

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
