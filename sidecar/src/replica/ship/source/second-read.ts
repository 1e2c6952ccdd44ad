import { DamageFound } from "./damage-found.ts";
import type { WalCursorSnapshot } from "../../../rocksdb/wal-cursor.ts";
import { RecordReader } from "../../../rocksdb/record-reader.ts";
import type { ReplicatedPath } from "../../../log/format/entry.ts";

/**
 * Verifies the checksums of WAL or MANIFEST records that are read from the disk a second time. They
 * may have been damaged since their first check.
 */
export class SecondRead {
  readonly #path: ReplicatedPath;
  readonly #end: number;
  readonly #reader: RecordReader;

  /**
   * Prepares to verify the bytes from `start` to `end`, which must be record boundaries. Omit `wal`
   * for a MANIFEST.
   */
  constructor(
    path: ReplicatedPath,
    { start, end }: { readonly start: number; readonly end: number },
    wal?: WalCursorSnapshot,
  ) {
    this.#path = path;
    this.#end = end;
    const from = { offset: start, recycled: wal?.recycled ?? false, legacy: wal?.legacy ?? true };
    const ignore = { data: () => undefined, special: () => undefined };
    this.#reader = new RecordReader(ignore, wal?.fileNumber, start === 0 ? undefined : from);
  }

  /**
   * Verifies the next bytes of the range, which must be passed in order. If any record is damaged,
   * the call with the last bytes throws `DamageFound`.
   */
  check(offset: number, bytes: Uint8Array): void {
    const end = offset + bytes.length;
    if (this.#reader.nextOffset === offset) this.#reader.feed(bytes);
    if (end < this.#end || this.#reader.wholeEnd === end) return;
    const fault = `has changed after offset ${this.#reader.wholeEnd} since it was checked`;
    throw new DamageFound({ path: this.#path, fault }, true);
  }
}
