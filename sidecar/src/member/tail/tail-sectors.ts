/**
 * The lowest layer of the tail's files (docs/reference/formats.md#the-tail). Each page is directly
 * followed by its copy, so one write stores both. Each sector has its own checksum, so a write that
 * didn't reach the disk leaves a valid older sector, and damage leaves an invalid one.
 */
import { crc32 } from "node:zlib";
import { MetaMasterError } from "../../base/errors.ts";
import type { FileHandle } from "../../base/file-system.ts";

/** The size of a sector, which a disk writes completely or not at all. */
export const SECTOR_BYTES = 512;
/**
 * The sectors in a page. The kernel writes whole pages, so a write must share no page with synced
 * data that is still needed.
 */
export const PAGE_SECTORS = 8;
export const PAGE_BYTES = PAGE_SECTORS * SECTOR_BYTES;
/** The bytes of a page and its copy. */
export const PAIR_BYTES = 2 * PAGE_BYTES;
/** How many pages are handled at once. Computing that many checksums doesn't delay a ping. */
export const RUN_PAGES = 64;

const KEY_AT = 4;
const STAMP_AT = 10;
const NEXT_NUMBER_AT = 16;
const NEXT_DISTANCE_AT = 22;
const PAYLOAD_AT = 26;
export const PAYLOAD_BYTES = SECTOR_BYTES - PAYLOAD_AT;
export const PAGE_PAYLOAD_BYTES = PAGE_SECTORS * PAYLOAD_BYTES;
const COPIES = [0, 1] as const;

/** The fields before a sector's payload. */
export interface Label {
  /** `key` and `stamp` distinguish the expected content from that of an earlier write. */
  readonly key: number;
  readonly stamp: number;
  /** The first piece that begins in or after this sector of the stream. */
  readonly nextNumber: number;
  /** The bytes of the stream from the start of this sector to that piece. */
  readonly nextDistance: number;
}

/** The label of a sector that is valid, but has no content. */
export const EMPTY_LABEL: Label = { key: 0, stamp: 0, nextNumber: 0, nextDistance: 0 };

/** Consecutive pages of a file with their copies, in memory. Sectors count from the first page. */
export class Pages {
  /** The position of the first page in its file. */
  readonly first: number;
  readonly count: number;
  readonly bytes: Buffer;
  readonly #view: DataView;

  constructor(first: number, count: number) {
    this.first = first;
    this.count = count;
    this.bytes = Buffer.alloc(count * PAIR_BYTES);
    this.#view = new DataView(this.bytes.buffer);
  }

  /**
   * Reads pages from a file. A copy that the disk can't read is left invalid. Throws if the disk
   * can read neither copy of a page.
   */
  static async read(handle: FileHandle, first: number, count: number): Promise<Pages> {
    const pages = new Pages(first, count);
    try {
      await handle.read(pages.bytes, first * PAIR_BYTES);
    } catch {
      for (let page = 0; page < count; page++) await pages.#readCopies(handle, page);
    }
    return pages;
  }

  /** Writes all pages with one call. Doesn't sync. */
  write(handle: FileHandle): Promise<void> {
    return handle.write(this.bytes, this.first * PAIR_BYTES);
  }

  /** Writes one copy of a sector. Doesn't sync. */
  writeCopy(handle: FileHandle, sector: number, copy: number): Promise<void> {
    return handle.write(this.copy(sector, copy), this.first * PAIR_BYTES + offsetOf(sector, copy));
  }

  /** Returns the memory of copy 0 or 1 of a sector, whether it is valid or not. */
  copy(sector: number, copy: number): Buffer {
    const at = offsetOf(sector, copy);
    return this.bytes.subarray(at, at + SECTOR_BYTES);
  }

  /** Returns the copies of a sector that have the right checksum: two, one or none. */
  validCopies(sector: number): Buffer[] {
    const valid = COPIES.filter((copy) => this.#isValid(sector, copy));
    return valid.map((copy) => this.copy(sector, copy));
  }

  /** Returns a valid copy of the sector that has this key and stamp, or undefined. */
  find(sector: number, key: number, stamp: number): Buffer | undefined {
    for (const copy of COPIES) {
      const hasLabel =
        this.#numberAt(sector, copy, STAMP_AT) === stamp &&
        this.#numberAt(sector, copy, KEY_AT) === key;
      if (hasLabel && this.#isValid(sector, copy)) return this.copy(sector, copy);
    }
    return undefined;
  }

  /** Returns the highest stamp of all valid sectors, or `floor` if that is higher. */
  highestStamp(floor: number): number {
    let highest = floor;
    for (let sector = 0; sector < this.count * PAGE_SECTORS; sector++) {
      for (const copy of COPIES) {
        const stamp = this.#numberAt(sector, copy, STAMP_AT);
        if (stamp > highest && this.#isValid(sector, copy)) highest = stamp;
      }
    }
    return highest;
  }

  /** Encodes both copies of a sector. Zeros fill up a short payload. */
  set(sector: number, label: Label, payload?: Uint8Array): void {
    const at = offsetOf(sector, 0);
    const view = this.#view;
    setUint48(view, at + KEY_AT, label.key);
    setUint48(view, at + STAMP_AT, label.stamp);
    setUint48(view, at + NEXT_NUMBER_AT, label.nextNumber);
    view.setUint32(at + NEXT_DISTANCE_AT, label.nextDistance, true);
    if (payload !== undefined) this.bytes.set(payload, at + PAYLOAD_AT);
    this.bytes.fill(0, at + PAYLOAD_AT + (payload?.length ?? 0), at + SECTOR_BYTES);
    this.seal(sector);
  }

  /** Gives copy 0 of a sector its checksum, and makes copy 1 equal to it. */
  seal(sector: number): void {
    const at = offsetOf(sector, 0);
    this.#view.setUint32(at, this.#checksum(sector, 0), true);
    this.bytes.copyWithin(offsetOf(sector, 1), at, at + SECTOR_BYTES);
  }

  /**
   * Replaces each invalid copy of a sector with the valid one, here and in the file. Returns how
   * many copies it replaced. Doesn't sync.
   */
  async repair(handle: FileHandle): Promise<number> {
    let repaired = 0;
    for (let sector = 0; sector < this.count * PAGE_SECTORS; sector++) {
      if (this.copy(sector, 0).equals(this.copy(sector, 1))) continue;
      const bad = COPIES.filter((copy) => !this.#isValid(sector, copy));
      const [copy] = bad;
      if (copy === undefined || bad.length > 1) continue;
      this.copy(sector, copy).set(this.copy(sector, 1 - copy));
      await this.writeCopy(handle, sector, copy);
      repaired++;
    }
    return repaired;
  }

  /** Reads the two copies of a page separately. Throws if both reads fail. */
  async #readCopies(handle: FileHandle, page: number): Promise<void> {
    const reads = COPIES.map((copy) => {
      const at = offsetOf(page * PAGE_SECTORS, copy);
      return handle.read(this.bytes.subarray(at, at + PAGE_BYTES), this.first * PAIR_BYTES + at);
    });
    const results = await Promise.allSettled(reads);
    if (results.every(({ status }) => status === "rejected")) await Promise.all(reads);
  }

  #numberAt(sector: number, copy: number, at: number): number {
    return this.bytes.readUIntLE(offsetOf(sector, copy) + at, 6);
  }

  #isValid(sector: number, copy: number): boolean {
    return this.#view.getUint32(offsetOf(sector, copy), true) === this.#checksum(sector, copy);
  }

  /** Returns a sector's CRC-32, seeded with its position so that it is valid only in that place. */
  #checksum(sector: number, copy: number): number {
    const at = offsetOf(sector, copy) + KEY_AT;
    const checked = new Uint8Array(this.#view.buffer, at, SECTOR_BYTES - KEY_AT);
    return crc32(checked, this.first * PAGE_SECTORS + sector);
  }
}

function setUint48(view: DataView, at: number, value: number): void {
  view.setUint32(at, value % 2 ** 32, true);
  view.setUint16(at + 4, value / 2 ** 32, true);
}

/** Decodes the fields before a sector's payload. */
export function labelOf(sector: Buffer): Label {
  return {
    key: sector.readUIntLE(KEY_AT, 6),
    stamp: sector.readUIntLE(STAMP_AT, 6),
    nextNumber: sector.readUIntLE(NEXT_NUMBER_AT, 6),
    nextDistance: sector.readUInt32LE(NEXT_DISTANCE_AT),
  };
}

/** Returns the bytes of a sector that follow its label. */
export function payloadOf(sector: Buffer): Buffer {
  return sector.subarray(PAYLOAD_AT);
}

/** Builds an error with the message "The tail <path> <what>." */
export function tailError(
  code: "TailDamaged" | "TailRefused" | "DiskFull",
  path: string,
  what: string,
): MetaMasterError {
  return new MetaMasterError(code, `The tail ${path} ${what}.`, { details: { path } });
}

/** Returns where copy 0 or 1 of a sector begins, in bytes from the start of its run of pages. */
function offsetOf(sector: number, copy: number): number {
  const page = Math.floor(sector / PAGE_SECTORS);
  return page * PAIR_BYTES + copy * PAGE_BYTES + (sector % PAGE_SECTORS) * SECTOR_BYTES;
}
