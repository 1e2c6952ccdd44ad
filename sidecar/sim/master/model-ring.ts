import { dirname } from "node:path";
import type { Disk } from "../environment/disk.ts";
import { LIST_FORMAT } from "../../src/replica/ship/source/write-list.ts";
import { Violation } from "../checks/violation.ts";

const SLOTS = 40;
const SLOT_BYTES = 300;
const NUMBER_BYTES = 12;
/** After so many rows, as many are written in a way that the library doesn't see. */
const LISTED_ROWS = 16;

export function writeListsIn(dataDirectory: string): string {
  return `${dataDirectory}/.metamaster/writes`;
}

/**
 * A preallocated file that is overwritten in a circle, like a redo log. Each row's number is in its
 * slot before the row commits. The end of the file stays a hole.
 */
export class ModelRing {
  readonly #disk: Disk;
  readonly #who: string;
  readonly #path: string;
  readonly #size: number;

  constructor({ disk, who }: { disk: Disk; who: string }, path: string, size: number) {
    this.#disk = disk;
    this.#who = who;
    this.#path = path;
    this.#size = size;
  }

  open(): void {
    const disk = this.#disk;
    const file = disk.exists(this.#path) ? disk.file(this.#path) : disk.create(this.#path);
    if (file.data.size < this.#size) disk.write(file, new Uint8Array(1), this.#size - 1);
    file.data.sync();
    disk.syncDirectory(this.#path.slice(0, this.#path.lastIndexOf("/")));
  }

  write(row: number): void {
    const file = this.#disk.file(this.#path);
    const bytes = Buffer.from(
      String(row)
        .padEnd(NUMBER_BYTES)
        .padEnd(row % SLOT_BYTES, "r"),
    );
    const beforeNs = file.modifiedNs;
    const start = (row % SLOTS) * SLOT_BYTES;
    this.#disk.write(file, bytes, start);
    if (row % (2 * LISTED_ROWS) < LISTED_ROWS) this.#list(beforeNs, start, start + bytes.length);
    file.data.sync();
  }

  /** Like `call_and_list` in native/sync-barrier.c. */
  #list(beforeNs: bigint, start: number, end: number): void {
    const disk = this.#disk;
    const { headerBytes, recordBytes, records } = LIST_FORMAT;
    const file = disk.file(this.#path);
    const path = `${writeListsIn(dirname(this.#path))}/${disk.device}-${file.inode}`;
    if (!disk.exists(path) || disk.freeBytes < headerBytes + recordBytes) return;
    const list = disk.file(path);
    const steps = Buffer.concat([list.data.view()], headerBytes).readBigUInt64LE();
    const afterNs = file.modifiedNs - 1_000_000n + ((steps / 2n) % 1_000_000n);
    const record = BigUint64Array.of(beforeNs, BigInt(start), BigInt(end), afterNs);
    const position = headerBytes + (Number(steps / 2n) % records) * recordBytes;
    disk.write(list, new Uint8Array(record.buffer), position);
    file.modifiedNs = afterNs;
    disk.write(list, new Uint8Array(BigUint64Array.of(steps + 2n).buffer), 0);
  }

  /** The slot of each committed row must have its number, or a later one. */
  check(rows: number): void {
    const bytes = this.#disk.exists(this.#path) ? this.#disk.file(this.#path).data.view() : [];
    for (let row = Math.max(1, rows - SLOTS + 1); row <= rows; row++) {
      const offset = (row % SLOTS) * SLOT_BYTES;
      const found = Number(Buffer.from(bytes.slice(offset, offset + NUMBER_BYTES)).toString());
      if (!(found >= row)) {
        throw new Violation("RingMatches", `${this.#who}: the ring has ${found} for row ${row}`);
      }
    }
  }
}
