import { crc32 } from "node:zlib";
import type { FileHandle } from "../../base/file-system.ts";

/** The size of a sector, which a disk writes completely or not at all. */
export const SECTOR_BYTES = 512;
const KEY_AT = 4;
const STAMP_AT = 12;
const PAYLOAD_AT = 20;
/** The bytes of a sector that are left after its checksum, key and stamp. */
export const PAYLOAD_BYTES = SECTOR_BYTES - PAYLOAD_AT;
/** How many sectors are handled at once. Computing that many checksums doesn't delay a ping. */
export const CHUNK_SECTORS = 512;

/**
 * The content of a sector. `key` and `stamp` distinguish the expected content from that of an
 * earlier write to the same place.
 */
export interface Sector {
  readonly key: bigint;
  readonly stamp: number;
  readonly payload: Uint8Array;
}

const EMPTY_SECTOR: Sector = { key: 0n, stamp: 0, payload: new Uint8Array() };

/**
 * A file whose two halves have the same sectors. Each sector has its own checksum, so a write that
 * didn't reach the disk leaves a valid older sector, and damage leaves an invalid one.
 */
export class MirroredSectors {
  readonly handle: FileHandle;
  /** The number of sectors in each half. */
  readonly count: number;

  constructor(handle: FileHandle, count: number) {
    this.handle = handle;
    this.count = count;
  }

  /** Returns the size that the file should have, with both halves. */
  get bytes(): number {
    return 2 * this.count * SECTOR_BYTES;
  }

  /**
   * Writes the sectors to both halves of the file, starting at sector `first`. Doesn't sync. Even
   * if it rejects, both writes have finished.
   */
  async write(first: number, sectors: readonly Sector[]): Promise<void> {
    const bytes = encode(first, sectors);
    await allDone([0, 1].map((half) => this.handle.write(bytes, this.#offset(half, first))));
  }

  /**
   * Reads `count` sectors from sector `first` on, and returns the valid copies of each: two, one or
   * none.
   */
  async read(first: number, count: number): Promise<Sector[][]> {
    const halves = await this.#readHalves(first, count);
    return Array.from({ length: count }, (_, index) => halves.flatMap((half) => half[index] ?? []));
  }

  /**
   * Overwrites every sector with an empty one, so that later writes allocate no disk space. Doesn't
   * sync.
   */
  async fill(): Promise<void> {
    for (const { first, length } of this.#chunks()) {
      await this.write(
        first,
        Array.from({ length }, () => EMPTY_SECTOR),
      );
    }
  }

  /**
   * Restores the file's size, and replaces each invalid copy of a sector with the valid one.
   * Returns how many copies it replaced. Doesn't sync.
   */
  async repair(): Promise<number> {
    if ((await this.handle.stat()).size !== this.bytes) await this.handle.truncate(this.bytes);
    let repaired = 0;
    for (const { first, length } of this.#chunks()) {
      const halves = await this.#readHalves(first, length);
      for (const [half, own] of halves.entries()) {
        const other = halves[1 - half] ?? [];
        for (let index = 0; index < length; index++) {
          const good = other[index];
          if (own[index] !== undefined || good === undefined) continue;
          await this.handle.write(encode(first + index, [good]), this.#offset(half, first + index));
          repaired++;
        }
      }
    }
    return repaired;
  }

  /**
   * Reads the same sectors from both halves, and returns one list per half, with undefined for an
   * invalid sector. A half that the disk can't read gives an empty list. Throws if it can read
   * neither.
   */
  async #readHalves(first: number, count: number): Promise<(Sector | undefined)[][]> {
    const reads = [0, 1].map(async (half) => {
      const bytes = Buffer.alloc(count * SECTOR_BYTES);
      await this.handle.read(bytes, this.#offset(half, first));
      return Array.from({ length: count }, (_, index) =>
        decode(first + index, bytes.subarray(index * SECTOR_BYTES, (index + 1) * SECTOR_BYTES)),
      );
    });
    const results = await Promise.allSettled(reads);
    if (results.every(({ status }) => status === "rejected")) await Promise.all(reads);
    return results.map((result) => (result.status === "fulfilled" ? result.value : []));
  }

  /** Yields ranges of at most `CHUNK_SECTORS` sectors that together cover one half of the file. */
  *#chunks(): Iterable<{ first: number; length: number }> {
    for (let first = 0; first < this.count; first += CHUNK_SECTORS) {
      yield { first, length: Math.min(CHUNK_SECTORS, this.count - first) };
    }
  }

  /** Returns the byte offset in the file of a sector in half 0 or 1. */
  #offset(half: number, sector: number): number {
    return (half * this.count + sector) * SECTOR_BYTES;
  }
}

/** Waits until all writes have settled, and only then rejects if one has failed. */
async function allDone(writes: readonly Promise<void>[]): Promise<void> {
  await Promise.allSettled(writes);
  await Promise.all(writes);
}

/** Encodes consecutive sectors, with checksums for their positions from sector `first` on. */
function encode(first: number, sectors: readonly Sector[]): Buffer {
  const bytes = Buffer.alloc(sectors.length * SECTOR_BYTES);
  for (const [index, { key, stamp, payload }] of sectors.entries()) {
    const sector = bytes.subarray(index * SECTOR_BYTES, (index + 1) * SECTOR_BYTES);
    sector.writeBigUInt64LE(key, KEY_AT);
    sector.writeBigUInt64LE(BigInt(stamp), STAMP_AT);
    sector.set(payload, PAYLOAD_AT);
    sector.writeUInt32LE(checksum(first + index, sector));
  }
  return bytes;
}

/**
 * Decodes the sector that was read at position `place`. Returns undefined if its checksum is wrong.
 */
function decode(place: number, sector: Buffer): Sector | undefined {
  if (sector.readUInt32LE() !== checksum(place, sector)) return undefined;
  return {
    key: sector.readBigUInt64LE(KEY_AT),
    stamp: Number(sector.readBigUInt64LE(STAMP_AT)),
    payload: sector.subarray(PAYLOAD_AT),
  };
}

/**
 * Returns the CRC-32 of a sector, seeded with its position so that it is valid only in that place.
 */
function checksum(place: number, sector: Buffer): number {
  return crc32(sector.subarray(KEY_AT), place);
}
