import type { Disk } from "../environment/disk.ts";
import { Violation } from "../checks/violation.ts";

const SLOTS = 40;
const SLOT_BYTES = 300;
const NUMBER_BYTES = 12;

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
    this.#disk.write(file, bytes, (row % SLOTS) * SLOT_BYTES);
    file.data.sync();
  }

  /** The slot of each committed row must have its number, or a later one. */
  check(rows: number): void {
    const bytes = this.#disk.exists(this.#path) ? this.#disk.file(this.#path).data.view() : [];
    for (let row = Math.max(1, rows - SLOTS + 1); row <= rows; row++) {
      const offset = (row % SLOTS) * SLOT_BYTES;
      const found = Number(Buffer.from(bytes.slice(offset, offset + NUMBER_BYTES)).toString());
      if (!(found >= row))
        throw new Violation("RingMatches", `${this.#who}: the ring has ${found} for row ${row}`);
    }
  }
}
