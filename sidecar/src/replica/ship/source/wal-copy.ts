import type { MetaMasterError } from "../../../base/errors.ts";
import type { FileHandle, FileSystem } from "../../../base/file-system.ts";
import { HEADER_BYTES, isRecyclableType, recordType } from "../../../rocksdb/record-framing.ts";
import { PRIVATE_FILE } from "../../disk/files/file-access.ts";
import { WalCursor } from "../../../rocksdb/wal-cursor.ts";

/** Enough bytes to read the first record's type, even after a compression record (7 + 4 bytes). */
const PROBE_BYTES = 18;

/**
 * Reads the type of a WAL's first record, and returns whether the master recycles this file.
 * Returns undefined if the file is still too short to tell.
 */
export async function probeRecycled(fs: FileSystem, path: string): Promise<boolean | undefined> {
  const file = await fs.open(path, "read");
  try {
    const bytes = new Uint8Array(PROBE_BYTES);
    const got = await file.read(bytes, 0);
    if (got < HEADER_BYTES) return undefined;
    const type = bytes[6]!;
    if (type !== recordType.setCompression) return isRecyclableType(type);
    return got < PROBE_BYTES ? undefined : isRecyclableType(bytes[HEADER_BYTES + 4 + 6]!);
  } finally {
    await file.close();
  }
}

/**
 * A growing copy of a recycled WAL. The master will overwrite the file under a later number, so a
 * link would not retain its records. They are copied as they appear. The file's size is no help:
 * the WAL ends where the records of its number end.
 */
export class WalCopy {
  readonly #fs: FileSystem;
  readonly #original: string;
  readonly #copy: string;
  readonly #cursor: WalCursor;
  #source: FileHandle | undefined;
  #target: FileHandle | undefined;
  #written = 0;

  constructor(
    fs: FileSystem,
    wal: { readonly number: number; readonly original: string; readonly copy: string },
  ) {
    this.#fs = fs;
    this.#original = wal.original;
    this.#copy = wal.copy;
    this.#cursor = new WalCursor({ fileNumber: wal.number, file: wal.original });
  }

  /** Returns the size of the copy in bytes. Only whole records are copied. */
  get size(): number {
    return this.#written;
  }

  /** Returns the error for a damaged or unsupported record that stops the copy, or undefined. */
  problem(): MetaMasterError | undefined {
    return this.#cursor.problem();
  }

  /**
   * Appends the WAL's new whole records to the copy, with `scratch` as the read buffer. Recycling
   * does no harm: the original stays open when it is renamed, and the records that overwrite it
   * have another WAL number.
   */
  async advance(scratch: Uint8Array): Promise<void> {
    await this.#copyToEnd(scratch);
    this.#cursor.rewind();
  }

  /** Reads, checks and copies records, up to the file's end, damage, or a record of another WAL. */
  async #copyToEnd(scratch: Uint8Array): Promise<void> {
    this.#source ??= await this.#fs.open(this.#original, "read");
    // An earlier call may have read records that it could not write, because the disk was full.
    await this.#write();

    for (;;) {
      const offset = this.#cursor.nextOffset;
      const got = await this.#source.read(scratch, offset);
      if (got === 0) return;
      this.#cursor.feed(scratch.subarray(0, got));
      await this.#write();
      if (this.#cursor.nextOffset <= offset || this.#cursor.problem() !== undefined) return;
      if (this.#cursor.state.kind === "recycled") return;
    }
  }

  /** Closes the original and the copy. Deletes neither. */
  async close(): Promise<void> {
    const handles = [this.#source, this.#target];
    this.#source = undefined;
    this.#target = undefined;
    for (const handle of handles) await handle?.close();
  }

  /**
   * Writes the checked records that the copy still lacks. It reads them from the original again,
   * because a record may have begun in an earlier buffer.
   */
  async #write(): Promise<void> {
    const end = this.#cursor.wholeEnd;
    if (end <= this.#written || this.#source === undefined) return;

    this.#target ??= await this.#fs.open(this.#copy, "readWrite", PRIVATE_FILE);
    const step = new Uint8Array(Math.min(end - this.#written, 1024 * 1024));
    while (this.#written < end) {
      const bytes = step.subarray(0, Math.min(step.length, end - this.#written));
      const got = await this.#source.read(bytes, this.#written);
      await this.#target.write(bytes.subarray(0, got), this.#written);
      this.#written += got;
      if (got < bytes.length) return;
    }
  }
}
