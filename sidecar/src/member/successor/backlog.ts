import type { Clock } from "../../base/clock.ts";
import { decodePiece, piecesOfNextEntry, type PieceContent } from "../tail/piece.ts";
import { costOf, type Piece } from "../tail/tail.ts";

/** The age of pieces is recorded in steps of this length, so that it takes little memory. */
const MARK_EVERY_MS = 1000;
/** The write rate is averaged over about this many marks. */
const RATE_MARKS = 60;
/**
 * An older backlog is uploaded from the tail alone. A small piece can take twenty times its size in
 * memory, because it keeps the buffer pool that it was allocated from.
 */
const IN_MEMORY_MS_MAX = 15_000;

/** The start of a run of pieces that were made within `MARK_EVERY_MS`. */
interface Mark {
  readonly number: number;
  /** When that piece was made, and when its upload was due. Monotonic. */
  readonly atMs: number;
  readonly dueMs: number;
  /** `#addedBytes` before that piece. */
  readonly addedBytes: number;
}

/** Consecutive pieces that become one entry. */
export interface Batch {
  readonly contents: readonly PieceContent[];
  /** The number of the last one. */
  readonly last: number;
  /** The space that they take in a tail. */
  readonly bytes: number;
}

/**
 * The pieces for one successor that the log lacks. They stay in memory while the bucket works.
 * After an outage, they must be read from the primary's own tail.
 */
export class Backlog {
  readonly #clock: Clock;
  readonly #memoryBytesMax: number;
  /** The newest pieces that are in no batch yet, by their consecutive numbers. */
  readonly #inMemory = new Map<number, Piece>();
  #memoryBytes = 0;
  /** The number of the oldest piece that may be in memory. */
  #oldestInMemory = 1;
  readonly #marks: Mark[] = [];
  /** The sizes of all pieces that were ever added, put into batches, and logged. */
  #addedBytes = 0;
  #batchedBytes = 0;
  #loggedBytes = 0;
  /** The numbers of the newest piece that was sent, is in both tails, in a batch, and in the log. */
  sent = 0;
  synced = 0;
  batched = 0;
  logged = 0;

  constructor(clock: Clock, memoryBytesMax: number) {
    this.#clock = clock;
    this.#memoryBytesMax = memoryBytesMax;
  }

  /** Returns the space that the pieces take in a tail. */
  get bytes(): number {
    return this.#addedBytes - this.#loggedBytes;
  }

  /** Returns the part of `bytes` that is in no batch yet. */
  get unbatchedBytes(): number {
    return this.#addedBytes - this.#batchedBytes;
  }

  /** Returns the age of the oldest piece, which may be up to a second too high, or 0. */
  get ageMs(): number {
    const nowMs = this.#clock.monotonicMs();
    return nowMs - (this.#marks[0]?.atMs ?? nowMs);
  }

  /** Returns for how long the upload of the oldest piece has been due, or 0. */
  get overdueMs(): number {
    return Math.max(0, this.#clock.monotonicMs() - (this.#marks[0]?.dueMs ?? Infinity));
  }

  /** Returns the recent rate of new pieces, in bytes per second. */
  get bytesPerSecond(): number {
    const since = this.#marks.at(-RATE_MARKS) ?? this.#marks[0];
    if (since === undefined) return 0;
    const ms = Math.max(MARK_EVERY_MS, this.#clock.monotonicMs() - since.atMs);
    return (1000 * (this.#addedBytes - since.addedBytes)) / ms;
  }

  /** Counts the first piece, which both tails have synced, and which needs no upload. */
  skipFirstPiece(): void {
    this.sent = 1;
    this.synced = 1;
    this.batched = 1;
    this.logged = 1;
  }

  /** Adds the next piece, whose upload is due at the monotonic time `dueMs`. */
  add(piece: Piece, dueMs: number): void {
    const atMs = this.#clock.monotonicMs();
    if (atMs - (this.#marks.at(-1)?.atMs ?? -Infinity) >= MARK_EVERY_MS) {
      this.#marks.push({ number: piece.number, atMs, dueMs, addedBytes: this.#addedBytes });
    }

    this.sent = piece.number;
    this.#addedBytes += costOf(piece);
    this.#inMemory.set(piece.number, piece);
    this.#memoryBytes += costOf(piece);
    const bytesMax = this.ageMs > IN_MEMORY_MS_MAX ? 0 : this.#memoryBytesMax;
    while (this.#memoryBytes > bytesMax && this.#oldestInMemory <= this.synced) {
      this.#forgetOldest();
    }
  }

  /** Returns whether the next batch can be made without reading the tail. */
  get isNextInMemory(): boolean {
    return this.#inMemory.has(this.batched + 1);
  }

  /**
   * Takes the pieces for the next entry, up to number `through` and about `bodyBytes`. Unless
   * `isNextInMemory`, pass in `stored` the pieces after `batched` from the tail.
   */
  takeBatch(through: number, bodyBytes: number, stored?: readonly Piece[]): Batch {
    const next = (stored ?? [...this.#inMemory.values()]).slice(0, through - this.batched);
    const contents = piecesOfNextEntry(decoded(next), bodyBytes);
    const bytes = next.slice(0, contents.length).reduce((sum, each) => sum + costOf(each), 0);

    this.batched += contents.length;
    this.#batchedBytes += bytes;
    while (this.#oldestInMemory <= this.batched) this.#forgetOldest();
    return { contents, last: this.batched, bytes };
  }

  /** Records that the log has the oldest batch. */
  recordLogged({ last, bytes }: Batch): void {
    this.logged = last;
    this.#loggedBytes += bytes;
    const later = this.#marks.findIndex(({ number }) => number > last + 1);
    if (last === this.sent) this.#marks.length = 0;
    else this.#marks.splice(0, (later < 0 ? this.#marks.length : later) - 1);
  }

  #forgetOldest(): void {
    const piece = this.#inMemory.get(this.#oldestInMemory);
    if (piece !== undefined) this.#memoryBytes -= costOf(piece);
    this.#inMemory.delete(this.#oldestInMemory++);
  }
}

/** Decodes as many of the pieces as the caller takes. */
function* decoded(pieces: readonly Piece[]): Generator<PieceContent> {
  for (const { bytes } of pieces) yield decodePiece(bytes);
}
