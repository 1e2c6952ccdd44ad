import { MetaMasterError } from "../../base/errors.ts";
import { freeMemory } from "../../base/system/free-memory.ts";
import { MIB, type ReplicatedPath, type StoredPart } from "../../log/format/entry.ts";
import type { AppendFile, FileSet } from "../../log/format/file-set.ts";
import { extendCrc } from "../../rocksdb/crc32c.ts";
import type { AppendSink } from "../../replica/restore/log-replay.ts";

/** How many unfinished parts are kept in memory. If more files grow at once, parts get shorter. */
const OPEN_PARTS_MAX = 8;

/** Writes and reads parts of WALs and MANIFESTs in the backup store. */
export interface PartStore {
  /** Uploads the bytes unless an object with this content can be reused, and returns that part. */
  store(bytes: Uint8Array): Promise<StoredPart>;
  /** Downloads a stored part, and verifies its digest. */
  load(part: StoredPart): Promise<Uint8Array>;
}

/** The parts of a file in the newest backup. */
export interface EarlierFile {
  readonly parts: readonly StoredPart[];
  /**
   * The checksum of all parts together, if the current file is taken to begin with them. If it is
   * undefined, the caller must pass all bytes of the file.
   */
  readonly crc32c: number | undefined;
}

/** The progress of storing one WAL or MANIFEST. */
interface GrowingFile {
  readonly file: AppendFile;
  /** The offsets at which the file's parts in the newest backup end. */
  readonly ends: readonly number[];
  /** The offset before which no append can change the bytes. */
  readonly settled: number;
  /** The parts stored so far, each with the checksum of the file up to the end of that part. */
  readonly stored: { readonly part: StoredPart; readonly crc32c: number }[];
  storedBytes: number;
  /** The number of bytes received so far. Those beyond `storedBytes` are only in memory. */
  size: number;
}

/**
 * Receives the bytes of WALs and MANIFESTs while the log is replayed, and stores them in the backup
 * store as objects, called parts. A part ends at each multiple of `partBytes`, and wherever a part
 * of the newest backup ends, so that those parts can be reused or repaired.
 *
 * A file may have a base, which is a beginning that is stored in objects instead of log entries.
 * The caller passes the bytes of the bases first.
 */
export class AppendParts implements AppendSink {
  readonly #partBytes: number;
  readonly #store: PartStore;
  readonly #files = new Map<ReplicatedPath, GrowingFile>();
  /** The buffers of the unfinished parts, oldest first. */
  readonly #open = new Map<GrowingFile, Uint8Array>();

  constructor(
    fileSet: FileSet,
    partBytes: number,
    store: PartStore,
    earlier: ReadonlyMap<ReplicatedPath, EarlierFile> = new Map(),
  ) {
    this.#partBytes = partBytes;
    this.#store = store;
    for (const [path, file] of fileSet.files) {
      if (file.kind !== "append") continue;
      const { parts = [], crc32c } = earlier.get(path) ?? {};
      let end = 0;
      const ends: number[] = [];
      for (const part of parts) {
        end += part.size;
        ends.push(end);
      }

      // The checksum is right only for the last part, but `#rewind` never drops these parts.
      const stored = crc32c === undefined ? [] : parts.map((part) => ({ part, crc32c }));
      const size = crc32c === undefined ? 0 : end;
      const settled = Math.max(size, file.base?.size ?? 0);
      this.#files.set(path, { file, ends, settled, stored, storedBytes: size, size });
    }
  }

  /**
   * Returns how many bytes of the file are already stored or buffered, so the caller can skip them.
   */
  sizeOf(path: ReplicatedPath): number {
    return this.#files.get(path)?.size ?? 0;
  }

  /**
   * Adds bytes at `offset` of a file, and uploads each part that becomes full. Bytes that the log
   * rewrites replace the earlier ones. Ignores files and bytes that the backup doesn't need. Throws
   * `ImageIncomplete` (corrupt) if the bytes would leave a gap.
   */
  async append(path: ReplicatedPath, offset: number, bytes: Uint8Array): Promise<void> {
    const growing = this.#files.get(path);
    if (growing === undefined) return;

    const { size } = growing.file;
    // The log may repeat bytes of the base, and entries that a later claim has discarded may reach
    // beyond the end of the file.
    const start = Math.max(offset, Math.min(growing.size, growing.settled));
    const end = Math.min(size, offset + bytes.length);
    if (start >= end) return;
    if (start > growing.size) throw incomplete(path);

    await this.#rewind(growing, start);
    while (growing.size < end) {
      const buffer = await this.#ensureBuffer(growing);
      const used = growing.size - growing.storedBytes;
      const from = growing.size - offset;
      const piece = bytes.subarray(from, Math.min(end - offset, from + buffer.length - used));
      buffer.set(piece, used);
      growing.size += piece.length;
      if (used + piece.length === buffer.length) await this.#flush(growing);
    }
  }

  /**
   * Returns the description of a WAL or MANIFEST for the backup. It lists the stored parts as its
   * base, so it needs no log entry before `nextSlot`. Throws `ImageIncomplete` (corrupt) unless the
   * parts have the file's size and checksum.
   */
  finished(path: ReplicatedPath, nextSlot: number): AppendFile {
    const growing = this.#files.get(path);
    if (growing === undefined) throw incomplete(path);
    const { file, stored, storedBytes: size } = growing;
    if (size !== file.size || (stored.at(-1)?.crc32c ?? 0) !== file.crc32c) throw incomplete(path);

    const { base: _base, ...rest } = { ...file, firstSlot: nextSlot };
    return size === 0 ? rest : { ...rest, base: { size, parts: stored.map(({ part }) => part) } };
  }

  /**
   * Forgets the file's bytes from `offset` on, which came from log entries that a later claim has
   * discarded. If `offset` lies in a stored part, that part is downloaded into the buffer again.
   */
  async #rewind(growing: GrowingFile, offset: number): Promise<void> {
    let last: StoredPart | undefined;
    while (growing.storedBytes > offset) {
      last = growing.stored.pop()?.part;
      growing.storedBytes -= last?.size ?? growing.storedBytes;
    }
    growing.size = offset;
    if (last === undefined) return;
    this.#open.delete(growing);
    (await this.#ensureBuffer(growing)).set(await this.#store.load(last));
  }

  /**
   * Returns the buffer of the file's unfinished part, and allocates it if there is none. If too
   * many parts are unfinished, it uploads the oldest one first.
   */
  async #ensureBuffer(growing: GrowingFile): Promise<Uint8Array> {
    const known = this.#open.get(growing);
    if (known !== undefined) return known;
    const [oldest] = this.#open.keys();
    if (oldest !== undefined && this.#open.size >= OPEN_PARTS_MAX) await this.#flush(oldest);

    const { storedBytes, file, ends } = growing;
    const end = Math.min(file.size, ends.find((each) => each > storedBytes) ?? Infinity);
    const room = this.#partBytes - (storedBytes % this.#partBytes);
    const buffer = new Uint8Array(Math.min(room, end - storedBytes));
    this.#open.set(growing, buffer);
    return buffer;
  }

  /** Stores the file's buffered bytes as its next part, and releases the buffer. */
  async #flush(growing: GrowingFile): Promise<void> {
    const bytes = this.#open.get(growing)?.subarray(0, growing.size - growing.storedBytes);
    this.#open.delete(growing);
    if (bytes === undefined) return;

    const crc32c = extendCrc(growing.stored.at(-1)?.crc32c ?? 0, bytes);
    growing.stored.push({ part: await this.#store.store(bytes), crc32c });
    growing.storedBytes = growing.size;
    // Small parts are not freed, because a second, hedged request may still be reading them.
    if (bytes.length >= MIB) freeMemory(bytes);
  }
}

/**
 * Builds the `ImageIncomplete` error for a file whose replayed bytes are not what the log records.
 */
function incomplete(path: ReplicatedPath): MetaMasterError {
  return new MetaMasterError(
    "ImageIncomplete",
    `The bytes of ${path} in the log don't have the size and checksum that the log records.`,
    { details: { file: path } },
  );
}
