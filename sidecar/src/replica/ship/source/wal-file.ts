import { SecondRead } from "./second-read.ts";
import type { BufferPool, PooledBuffer } from "../../../base/buffer-pool.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import type { Access, ImagePath } from "../../../log/format/entry.ts";
import type { SequenceCounter } from "../../../rocksdb/sequence-counter.ts";
import { WalCursor, type WalFeed } from "../../../rocksdb/wal-cursor.ts";
import { WalHandle } from "./wal-handle.ts";

/** Read and checked in one step: two to five milliseconds of the event loop. */
const STEP_BYTES = 2 * 1024 * 1024;
/** Chunks that are checked long before they are shipped stay in memory up to this size. */
const KEPT_BYTES_MAX = 256 * 1024;
const NOTHING = new Uint8Array(0);

/** A piece of a WAL that fits one operation. Its memory is lent. */
export interface WalPart extends PooledBuffer {
  readonly offset: number;
}

/** Whole records that follow each other and fit an entry, or one record that is larger. */
export interface WalChunk {
  readonly file: ImagePath;
  readonly access: Access;
  /** File offsets. */
  readonly start: number;
  readonly end: number;
  /** Sequence numbers; none if no record is a batch. */
  readonly first?: bigint;
  readonly last?: bigint;
  /** The bytes, once; more than one part only if the record is larger than an entry. */
  parts(): AsyncIterable<WalPart>;
}

export interface WalFileDeps {
  readonly fs: FileSystem;
  readonly buffers: BufferPool;
  /** Bytes that one operation may carry. */
  readonly partBytesMax: number;
  /** All WALs of a database share one counter. */
  readonly sequenceCounter: SequenceCounter;
  /** Called once for every record, in order, before its chunk is returned. */
  readonly onRecords: (file: WalFile, feed: WalFeed) => void;
}

export interface WalFileStart {
  readonly number: number;
  readonly file: ImagePath;
  /** Where its bytes are read. */
  readonly path: string;
  readonly inode: bigint;
  /** Bytes of it that the image holds. */
  readonly shipped: number;
}

/**
 * One WAL. Its bytes are read once, into the memory from which they go into a log entry, and
 * checked there.
 */
export class WalFile {
  readonly number: number;
  readonly file: ImagePath;
  readonly inode: bigint;
  readonly cursor: WalCursor;
  access: Access = {};
  /** Size when it was last measured. */
  seen: number;
  /** Bytes that log entries hold, durable or not yet. */
  shipped: number;
  durable: number;
  /**
   * Nothing is written to it any more: a later WAL held a batch when this one was measured, or the
   * master has ended.
   */
  final = false;
  /** The master has deleted or archived it. */
  gone = false;
  /** See `ManifestState.bypassedWal`, which the next MANIFEST doesn't repeat. */
  wasBypassed = false;
  /** Why the copy of a recycled WAL can't grow: the copy itself ends before it. */
  copyProblem: MetaMasterError | undefined;
  /** Why it is not retained yet. */
  linkError: Error | undefined;
  readonly #deps: WalFileDeps;
  readonly #handle: WalHandle;
  /** Checked records that are in no entry yet. */
  readonly #chunks: WalChunk[] = [];
  /** What was read behind the last whole record: the beginning of the next one. */
  #unfinished: Uint8Array = NOTHING;
  /** How many bytes of the buffer in use, from the last whole record on, were read from the file. */
  #filled = 0;
  /** Sequence numbers of the chunk that is being read. */
  #sequences: { readonly first?: bigint; readonly last?: bigint } = {};
  #checkedTo = 0;
  #readError: MetaMasterError | undefined;

  constructor(start: WalFileStart, deps: WalFileDeps) {
    this.number = start.number;
    this.file = start.file;
    this.inode = start.inode;
    this.seen = start.shipped;
    this.shipped = start.shipped;
    this.durable = start.shipped;
    this.#deps = deps;
    this.#handle = new WalHandle(deps.fs, start.path);
    const { sequenceCounter } = deps;
    this.cursor = new WalCursor({ fileNumber: start.number, file: start.file, sequenceCounter });
  }

  /** The image has all of it, and the master only reads it. */
  settle(): void {
    this.final = true;
    this.#checkedTo = this.seen;
  }

  get path(): string {
    return this.#handle.path;
  }

  /** Bytes on the disk that were not read yet. */
  get unread(): number {
    return Math.max(0, this.seen - Math.max(this.#checkedTo, this.shipped));
  }

  /** Why no record behind it can be shipped. */
  get problem(): MetaMasterError | undefined {
    return this.cursor.problem() ?? this.#readError ?? this.copyProblem;
  }

  /** Why the last read failed. The next one may succeed, unlike behind damage. */
  get readError(): MetaMasterError | undefined {
    return this.#readError;
  }

  /** No more records will be read from it. */
  get isChecked(): boolean {
    return this.problem === undefined && this.final && this.#checkedTo >= this.seen;
  }

  /** Every whole record that was seen is in the image, and nothing else is in it. */
  get done(): boolean {
    return this.isChecked && this.durable >= this.cursor.wholeEnd;
  }

  /** See `WalCursor.families`. Also undefined if the image has records that were not read. */
  get families(): ReadonlySet<number> | undefined {
    return this.cursor.wholeEnd >= this.shipped ? this.cursor.families : undefined;
  }

  /** Its bytes are (also) under another name now. */
  moveTo(path: string): void {
    this.#handle.moveTo(path);
  }

  /**
   * The next records up to `limit`, read and checked; the same ones until they are `taken`. Damage
   * ends the file and shows in `problem`.
   */
  async next(limit: number): Promise<WalChunk | undefined> {
    while (this.#chunks.length === 0 && (await this.#check(limit, Infinity)));
    return this.#chunks[0];
  }

  /** The chunk that `next` returned is in an entry. */
  taken(): void {
    const chunk = this.#chunks.shift();
    if (chunk !== undefined) this.shipped = chunk.end;
  }

  /** Checks everything up to `limit` before any of it is shipped. */
  async checkTo(limit: number): Promise<void> {
    while (await this.#check(limit, KEPT_BYTES_MAX));
  }

  close(): Promise<void> {
    return this.#handle.close();
  }

  /**
   * Checks as much as fits an entry. A chunk of more than `keptBytesMax` is read again when it is
   * shipped. False if there is no more up to `limit`.
   */
  async #check(limit: number, keptBytesMax: number): Promise<boolean> {
    // A record that is unfinished at the end becomes whole only by growing.
    if (limit <= this.#checkedTo) return false;
    const start = this.cursor.wholeEnd;
    const { bytes, release } = this.#deps.buffers.take(
      Math.min(this.#deps.partBytesMax, limit - start),
    );
    this.#sequences = {};
    const advanced = await this.#fill(bytes, start, limit);
    const end = this.cursor.wholeEnd;
    const isLarge = this.#isLarge(start) || end - start > bytes.length;
    // After a failed read the buffer may lack bytes that the cursor has seen before.
    const seenTo = Math.min(this.cursor.nextOffset - start, this.#filled);
    this.#unfinished = isLarge ? NOTHING : bytes.slice(end - start, seenTo);
    const from = Math.max(start, this.shipped);
    const isKept = end > from && !isLarge && end - from <= keptBytesMax;
    let kept: WalPart | undefined;
    if (isKept) kept = { offset: from, bytes: bytes.subarray(from - start, end - start), release };
    // Many chunks may wait: a copy, so that none of them occupies a buffer of a whole entry.
    if (kept !== undefined && keptBytesMax < Infinity)
      kept = { offset: from, bytes: kept.bytes.slice(), release: () => undefined };
    if (kept?.release !== release) release();
    const parts = (): AsyncIterable<WalPart> => this.#parts(from, end, kept);
    if (end > from)
      this.#chunks.push({
        file: this.file,
        access: this.access,
        start: from,
        end,
        ...this.#sequences,
        parts,
      });
    // What follows tells damage from a write in progress: check again with more bytes in hand.
    const isCut = end > start && start + bytes.length < limit && this.#readError === undefined;
    if (advanced ? this.cursor.nextOffset < limit : isCut) return true;
    // Damage may be a read that raced with a write: it is read again in the next round.
    if (this.cursor.state.kind !== "corrupt" && this.#readError === undefined)
      this.#checkedTo = limit;
    return false;
  }

  async *#parts(start: number, end: number, kept: WalPart | undefined): AsyncGenerator<WalPart> {
    if (kept !== undefined) {
      yield kept;
      return;
    }
    const { buffers, partBytesMax } = this.#deps;
    const again = new SecondRead(this.file, { start, end }, this.cursor.snapshot());
    for (let offset = start; offset < end; offset += partBytesMax) {
      const { bytes, release } = buffers.take(Math.min(partBytesMax, end - offset));
      await this.#handle.readAt(bytes, offset);
      again.check(offset, bytes);
      yield { offset, bytes, release };
    }
  }

  /** Reads into `bytes` and checks them there. False if the records end before it is full. */
  async #fill(bytes: Uint8Array, start: number, limit: number): Promise<boolean> {
    this.#readError = undefined;
    bytes.set(this.#unfinished);
    this.#filled = this.#unfinished.length;
    try {
      while (!this.#isLarge(start)) {
        const step = bytes.subarray(this.#filled, this.#filled + STEP_BYTES);
        if (step.length > 0) await this.#handle.readAt(step, start + this.#filled);
        this.#filled += step.length;
        const { nextOffset } = this.cursor;
        const have = this.#filled;
        if (nextOffset < start + have && !this.#feed(bytes.subarray(nextOffset - start, have)))
          return false;
        if (have === bytes.length && this.cursor.nextOffset >= start + have) break;
      }
      // A record larger than an entry is shipped only if its end is there.
      while (this.#isLarge(start) && this.cursor.nextOffset < limit) {
        const { nextOffset } = this.cursor;
        this.#filled = 0;
        const step = bytes.subarray(0, Math.min(STEP_BYTES, limit - nextOffset));
        await this.#handle.readAt(step, nextOffset);
        if (!this.#feed(step)) return false;
      }
      return true;
    } catch (error) {
      if (!(error instanceof MetaMasterError)) throw error;
      this.#readError = error;
      return false;
    }
  }

  /** Does the record that begins at `start` not fit an entry? */
  #isLarge(start: number): boolean {
    const { wholeEnd, nextOffset } = this.cursor;
    return wholeEnd === start && nextOffset - start >= this.#deps.partBytesMax;
  }

  /** False if `bytes` stop being records, or the beginning of one. */
  #feed(bytes: Uint8Array): boolean {
    const { nextOffset } = this.cursor;
    const feed = this.cursor.feed(bytes);
    const { records } = feed;
    let index = 0;
    // What an earlier epoch shipped is checked again, not shipped again.
    while (index < records.length && records.end(index) <= this.shipped) index++;
    if (index < records.length) {
      const first = this.#sequences.first ?? records.sequence(index);
      this.#sequences = { first, last: records.lastSequence(records.length - 1) };
    }
    this.#deps.onRecords(this, feed);
    return this.cursor.nextOffset > nextOffset && this.cursor.problem() === undefined;
  }
}
