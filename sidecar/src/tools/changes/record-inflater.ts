import { createZstdDecompress, zstdDecompressSync, type ZstdDecompress } from "node:zlib";
import { MetaMasterError, messageOf } from "../../base/errors.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";
import { MIB } from "../../log/format/entry.ts";

/** Larger records are decompressed as a stream, which is slower for small ones. */
const WHOLE_BYTES_MAX = MIB;
const CHUNK_BYTES = 64 * 1024;

/** Decompresses the records of a compressed WAL, one after the other, with little memory. */
export class RecordInflater {
  readonly #file: string;
  #fragments: Uint8Array[] = [];
  #fragmentBytes = 0;
  #stream: ZstdDecompress | undefined;
  #wake: () => void = () => undefined;

  constructor(file: string) {
    this.#file = file;
  }

  /**
   * Adds a compressed fragment of a record, and returns the decompressed record after its last
   * fragment. Returns "incomplete" before that, or "large" if the record exceeds 1 MiB and the
   * caller must now `drain` it. Throws `WalRecordCorrupt`.
   */
  push(fragment: Uint8Array, isLast: boolean): Uint8Array | "large" | "incomplete" {
    this.#fragments.push(fragment);
    this.#fragmentBytes += fragment.length;
    if (this.#fragmentBytes > WHOLE_BYTES_MAX) return "large";
    if (!isLast) return "incomplete";
    if (this.#stream !== undefined) return "large";

    try {
      const frame = this.#fragments.length === 1 ? fragment : Buffer.concat(this.#fragments);
      const record = zstdDecompressSync(frame, { maxOutputLength: WHOLE_BYTES_MAX });
      this.#fragments = [];
      this.#fragmentBytes = 0;
      return record;
    } catch (error) {
      if (errnoOf(error) === "ERR_BUFFER_TOO_LARGE") return "large";
      throw this.#corruptError(error);
    }
  }

  /**
   * Decompresses the pending fragments of a large record as a stream, and yields their content in
   * chunks. `isLast` says that the record ends with them, and closes the stream. Throws
   * `WalRecordCorrupt`.
   */
  async *drain(isLast: boolean): AsyncGenerator<Uint8Array, void, void> {
    this.#stream ??= this.#open();
    const stream = this.#stream;
    let isWritten = false;
    stream.write(Buffer.concat(this.#fragments), () => {
      isWritten = true;
      this.#wake();
    });
    this.#fragments = [];
    this.#fragmentBytes = 0;

    for (;;) {
      if (stream.errored !== null) throw this.#corruptError(stream.errored);
      const chunk: unknown = stream.read();
      if (chunk instanceof Uint8Array) {
        yield chunk;
      } else if (isWritten) {
        break;
      } else {
        await new Promise<void>((resolve) => {
          this.#wake = resolve;
        });
      }
    }

    if (!isLast) return;
    stream.destroy();
    this.#stream = undefined;
  }

  /** Creates a zstd stream that wakes `drain` when it has output or an error. */
  #open(): ZstdDecompress {
    const wake = (): void => this.#wake();
    return createZstdDecompress({ chunkSize: CHUNK_BYTES }).on("readable", wake).on("error", wake);
  }

  #corruptError(cause: unknown): MetaMasterError {
    const message = `${this.#file} has a record that can't be decompressed: ${messageOf(cause)}`;
    return new MetaMasterError("WalRecordCorrupt", message, { cause });
  }
}
