import { MetaMasterError } from "../../base/errors.ts";
import { freeMemory } from "../../base/system/free-memory.ts";
import { MIB, type ImagePath, type StoredPart } from "../../log/format/entry.ts";
import type { AppendFile, ImageState } from "../../log/format/image-state.ts";
import { extendCrc } from "../../rocksdb/crc32c.ts";
import type { AppendSink } from "../../replica/restore/log-replay.ts";

/** Unfinished parts in memory. With more growing files than that, parts get shorter. */
const OPEN_PARTS_MAX = 8;

export interface PartStore {
  store(bytes: Uint8Array): Promise<StoredPart>;
  load(part: StoredPart): Promise<Uint8Array>;
}

/** The parts of a file in the newest backup. */
export interface EarlierFile {
  readonly parts: readonly StoredPart[];
  /** Of all parts, if the file begins with them. Undefined: the caller passes all its bytes. */
  readonly crc32c: number | undefined;
}

interface GrowingFile {
  readonly file: AppendFile;
  /** The offsets at which the earlier parts end. */
  readonly ends: readonly number[];
  /** No append changes the bytes before this offset. */
  readonly settled: number;
  /** `crc32c`: of the file up to the end of the part. */
  readonly stored: { readonly part: StoredPart; readonly crc32c: number }[];
  storedBytes: number;
  size: number;
}

/**
 * Stores the WALs and MANIFESTs of an image as objects. Parts end at fixed offsets and where the
 * earlier ones end, so that a part can be reused or repaired. The caller passes the bases first.
 */
export class AppendParts implements AppendSink {
  readonly #partBytes: number;
  readonly #store: PartStore;
  readonly #files = new Map<ImagePath, GrowingFile>();
  /** The buffers of the unfinished parts, oldest first. */
  readonly #open = new Map<GrowingFile, Uint8Array>();

  constructor(
    image: ImageState,
    partBytes: number,
    store: PartStore,
    earlier: ReadonlyMap<ImagePath, EarlierFile> = new Map(),
  ) {
    this.#partBytes = partBytes;
    this.#store = store;
    for (const [path, file] of image.files) {
      if (file.kind !== "append") continue;
      const { parts = [], crc32c } = earlier.get(path) ?? {};
      let end = 0;
      const ends = parts.map(({ size }) => (end += size));
      // Only the last checksum is right, but no rewind goes back further.
      const stored = crc32c === undefined ? [] : parts.map((part) => ({ part, crc32c }));
      const size = crc32c === undefined ? 0 : end;
      const settled = Math.max(size, file.base?.size ?? 0);
      this.#files.set(path, { file, ends, settled, stored, storedBytes: size, size });
    }
  }

  /** How many bytes of the file need not be passed. */
  sizeOf(path: ImagePath): number {
    return this.#files.get(path)?.size ?? 0;
  }

  async append(path: ImagePath, offset: number, bytes: Uint8Array): Promise<void> {
    const growing = this.#files.get(path);
    if (growing === undefined) return;
    const { size } = growing.file;
    // The log may repeat bytes of the base, and a discarded group may reach beyond the end.
    const start = Math.max(offset, Math.min(growing.size, growing.settled));
    const end = Math.min(size, offset + bytes.length);
    if (start >= end) return;
    if (start > growing.size) throw incomplete(path);
    await this.#rewind(growing, start);
    while (growing.size < end) {
      const buffer = await this.#bufferOf(growing);
      const used = growing.size - growing.storedBytes;
      const from = growing.size - offset;
      const piece = bytes.subarray(from, Math.min(end - offset, from + buffer.length - used));
      buffer.set(piece, used);
      growing.size += piece.length;
      if (used + piece.length === buffer.length) await this.#flush(growing);
    }
  }

  /** The file with a base that has all its bytes. Throws `ImageIncomplete` (corrupt). */
  finished(path: ImagePath, nextSlot: number): AppendFile {
    const growing = this.#files.get(path);
    if (growing === undefined) throw incomplete(path);
    const { file, stored, storedBytes: size } = growing;
    if (size !== file.size || (stored.at(-1)?.crc32c ?? 0) !== file.crc32c) throw incomplete(path);
    const { base: _base, ...rest } = { ...file, firstSlot: nextSlot };
    return size === 0 ? rest : { ...rest, base: { size, parts: stored.map(({ part }) => part) } };
  }

  /** Drops the bytes of a group that a claim has discarded. */
  async #rewind(growing: GrowingFile, offset: number): Promise<void> {
    let last: StoredPart | undefined;
    while (growing.storedBytes > offset) {
      last = growing.stored.pop()?.part;
      growing.storedBytes -= last?.size ?? growing.storedBytes;
    }
    growing.size = offset;
    if (last === undefined) return;
    this.#open.delete(growing);
    (await this.#bufferOf(growing)).set(await this.#store.load(last));
  }

  async #bufferOf(growing: GrowingFile): Promise<Uint8Array> {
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

  async #flush(growing: GrowingFile): Promise<void> {
    const bytes = this.#open.get(growing)?.subarray(0, growing.size - growing.storedBytes);
    this.#open.delete(growing);
    if (bytes === undefined) return;
    const crc32c = extendCrc(growing.stored.at(-1)?.crc32c ?? 0, bytes);
    growing.stored.push({ part: await this.#store.store(bytes), crc32c });
    growing.storedBytes = growing.size;
    // A small put may have been sent twice, and the other request may still read the bytes.
    if (bytes.length >= MIB) freeMemory(bytes);
  }
}

function incomplete(path: ImagePath): MetaMasterError {
  return new MetaMasterError(
    "ImageIncomplete",
    `The bytes of ${path} in the log don't have the size and checksum that the log records.`,
    { details: { file: path } },
  );
}
