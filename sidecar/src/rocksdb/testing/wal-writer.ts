import { constants, zstdCompressSync } from "node:zlib";
import { recordType } from "../record-framing.ts";
import { ByteWriter } from "./bytes.ts";
import { RecordWriter } from "./record-writer.ts";

export interface WalWriterOptions {
  readonly recyclable?: boolean;
  readonly compressed?: boolean;
}

/** Writes a WAL like RocksDB, for tests and the simulator's master. */
export class WalWriter {
  readonly fileNumber: number;
  readonly #records: RecordWriter;
  readonly #compressed: boolean;
  #started = false;

  constructor(fileNumber: number, options: WalWriterOptions = {}) {
    this.fileNumber = fileNumber;
    this.#records = new RecordWriter(fileNumber, options.recyclable ?? false);
    this.#compressed = options.compressed ?? false;
  }

  /** The size of the file after all returned bytes are appended. */
  get offset(): number {
    return this.#records.offset;
  }

  /** Returns the bytes to append for a batch (`buildBatch`). */
  append(payload: Uint8Array): Uint8Array {
    if (!this.#compressed) return this.#records.append(payload);
    const frame = zstdCompressSync(payload, { params: { [constants.ZSTD_c_checksumFlag]: 1 } });
    const start = this.#started
      ? []
      : [this.special(recordType.setCompression, new ByteWriter().fixed32(7).done())];
    return Buffer.concat([...start, this.#records.append(frame)]);
  }

  /** Returns the bytes of a special record (type 9 and up). */
  special(type: number, payload: Uint8Array): Uint8Array {
    this.#started = true;
    return this.#records.appendPhysical(type, payload);
  }
}
