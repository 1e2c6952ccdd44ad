/**
 * Reads a tail in version 1 of the format, which MetaMaster 0.4.0 and earlier write
 * (docs/reference/formats.md#version-1-of-the-tail). It never changes the file.
 */
import { crc32 } from "node:zlib";
import type { FileSystem } from "../../base/file-system.ts";
import { checkVersion } from "../../base/format-versions.ts";
import { sha256Hex } from "../../base/sha256.ts";
import { ENTRY_BODY_BYTES_MAX } from "../../log/format/entry.ts";
import { PAGE_SECTORS, SECTOR_BYTES, tailError } from "./tail-sectors.ts";
import { costOf, type Piece, type TailContent } from "./tail.ts";

const PAYLOAD_AT = 20;
const PAYLOAD_BYTES = SECTOR_BYTES - PAYLOAD_AT;
/** The sectors in each of the two head areas, which hold a head and an incomplete page. */
const AREA_SECTORS = 2 * PAGE_SECTORS;
const RING_AT = 2 * AREA_SECTORS;
/** The file doesn't record this size, but every release has used the same one. */
const RING_SECTORS =
  (Math.ceil(ENTRY_BODY_BYTES_MAX / (PAGE_SECTORS * PAYLOAD_BYTES)) + 1) * PAGE_SECTORS;
const HALF_BYTES = (RING_AT + RING_SECTORS) * SECTOR_BYTES;
const HEAD_KEY = /^MMTAIL(\d\d)$/;

/** The tail's state after one write. Offsets count the bytes of the connection's stream. */
interface Head {
  readonly id: string;
  /** Counts the writes. Its lowest bit selects the head area. */
  readonly generation: number;
  readonly connection: string;
  readonly epoch: number;
  readonly logged: number;
  readonly last: number;
  /** The length of the stream after and before this write. */
  readonly end: number;
  readonly syncedEnd: number;
}

interface Sector {
  readonly key: Buffer;
  readonly stamp: number;
  readonly payload: Buffer;
}

/** A part of the newest write is missing in both copies, so its sync never finished. */
class TornWrite extends Error {}

/** The content of a tail file in version 1, in memory. */
export class Version1Tail {
  readonly #path: string;
  readonly #halves: readonly Buffer[];
  /** The readable heads, newest first. An undamaged file has two. */
  readonly #heads: readonly Head[];

  private constructor(path: string, halves: readonly Buffer[]) {
    this.#path = path;
    this.#halves = halves;
    this.#heads = [0, AREA_SECTORS]
      .flatMap(
        (place) =>
          this.#copies(place)
            .filter((copy) => this.#isHead(copy))
            .toSorted(newestFirst)[0] ?? [],
      )
      .toSorted(newestFirst)
      .map(({ payload }): Head => JSON.parse(payload.toString()));
  }

  /**
   * Reads the file, or only its heads. Returns undefined if it is missing. Throws `FormatTooNew`,
   * or the disk's error if neither half is readable.
   */
  static async load(
    fs: FileSystem,
    path: string,
    part: "Heads" | "All",
  ): Promise<Version1Tail | undefined> {
    if ((await fs.stat(path)) === undefined) return undefined;
    const handle = await fs.open(path, "read");
    const reads = [0, HALF_BYTES].map(async (at) => {
      const half = Buffer.alloc(part === "All" ? HALF_BYTES : RING_AT * SECTOR_BYTES);
      await handle.read(half, at);
      return half;
    });
    const results = await Promise.allSettled(reads);
    await handle.close();

    const halves = results.flatMap((result) => (result.status === "fulfilled" ? result.value : []));
    return new Version1Tail(path, halves.length > 0 ? halves : await Promise.all(reads));
  }

  /** Returns the newest readable head. */
  get head(): Head | undefined {
    return this.#heads[0];
  }

  /** Returns whether the file certainly never had a piece. */
  get isUnused(): boolean {
    return this.#heads.length === 2 && this.head?.connection === "";
  }

  /** Does what `Tail.read` describes. The whole file must be loaded. */
  read(connection: string, after: number, bytesMax: number): TailContent {
    const { last, pieces } = this.#readAll(connection, after);
    let cost = 0;
    const end = pieces.findIndex((piece) => {
      cost += costOf(piece);
      return cost > bytesMax;
    });
    return { last, pieces: end < 0 ? pieces : pieces.slice(0, Math.max(1, end)) };
  }

  #readAll(connection: string, after: number): TailContent {
    const [newest, older] = this.#heads;
    if (newest === undefined || older === undefined) throw this.#damaged("a head is unreadable");
    if (newest.connection !== connection) return { last: 0, pieces: [] };

    try {
      return this.#readBack(newest, after);
    } catch (error) {
      if (!(error instanceof TornWrite)) throw error;
    }

    // The newest write was torn, so it was never confirmed. Use the state before it.
    if (newest.syncedEnd === 0) return { last: 0, pieces: [] };
    if (older.generation !== newest.generation - 1) throw this.#damaged("a head is outdated");
    return this.#readBack({ ...older, syncedEnd: Infinity }, after);
  }

  /** Returns the pieces above `after`. It reads backward, because a length follows its piece. */
  #readBack(head: Head, after: number): TailContent {
    const key = Buffer.from(sha256Hex(head.id + head.connection).slice(0, 16), "hex").toReversed();
    let { end } = head;
    // Returns the `length` bytes before `end`, and moves `end` back to their start.
    const take = (length: number, number: number): Buffer => {
      const bytes = Buffer.alloc(length);
      const start = end - length;
      while (end > start) {
        const index = Math.floor((end - 1) / PAYLOAD_BYTES);
        const at = index * PAYLOAD_BYTES;
        const from = Math.max(start, at);
        const payload = this.#payload(head, key, index, number);
        bytes.set(payload.subarray(from - at, end - at), from - start);
        end = from;
      }
      return bytes;
    };

    const pieces: Piece[] = [];
    for (let number = head.last; number > after; number--) {
      pieces.push({ number, bytes: take(take(4, number).readUInt32LE(), number) });
    }
    return { last: head.last, pieces: pieces.toReversed() };
  }

  /** Returns sector `index` of the stream, a part of piece `number`. Throws `TornWrite`. */
  #payload(head: Head, key: Uint8Array, index: number, number: number): Buffer {
    const isInRing = index < fullSectors(head.end);
    const place = isInRing
      ? RING_AT + (index % RING_SECTORS)
      : (head.generation % 2) * AREA_SECTORS + 1 + (index % PAGE_SECTORS);
    const stamp = isInRing ? index : head.end;

    const copies = this.#copies(place);
    const own = copies.filter((copy) => copy.key.equals(key));
    const found = own.find((copy) => copy.stamp === stamp);
    if (found !== undefined) return found.payload;
    if (isInRing && own.some((copy) => copy.stamp > stamp)) {
      throw this.#damaged(
        `piece ${number} was dropped, so the bucket may have lost the entry with it`,
      );
    }
    if (copies.length > 0 && index >= fullSectors(head.syncedEnd)) throw new TornWrite();
    throw this.#damaged(`both copies of piece ${number} are unreadable`);
  }

  /** Returns the valid copies of a sector: two, one or none. */
  #copies(place: number): Sector[] {
    return this.#halves
      .map((half) => half.subarray(place * SECTOR_BYTES, (place + 1) * SECTOR_BYTES))
      .filter((sector) => sector.readUInt32LE() === crc32(sector.subarray(4), place))
      .map((sector) => ({
        key: sector.subarray(4, 12),
        stamp: Number(sector.readBigUInt64LE(12)),
        payload: sector.subarray(PAYLOAD_AT),
      }));
  }

  /** Returns whether the sector is a head of version 1. Throws `FormatTooNew`. */
  #isHead({ key }: Sector): boolean {
    const version = Number(HEAD_KEY.exec(key.toString("latin1"))?.[1] ?? 0);
    checkVersion("tail", version, this.#path);
    return version === 1;
  }

  #damaged(reason: string): Error {
    return tailError("TailDamaged", this.#path, `is damaged: ${reason}`);
  }
}

/** Returns the number of sectors in the full pages of a stream that is `bytes` long. */
function fullSectors(bytes: number): number {
  return Math.floor(bytes / (PAGE_SECTORS * PAYLOAD_BYTES)) * PAGE_SECTORS;
}

function newestFirst(one: Sector, other: Sector): number {
  return other.stamp - one.stamp;
}
