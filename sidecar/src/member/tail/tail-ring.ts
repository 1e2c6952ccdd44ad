import { assert } from "../../base/assert.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { FileHandle } from "../../base/file-system.ts";
import { checkVersion, FORMAT_VERSIONS } from "../../base/format-versions.ts";
import { sha256Hex } from "../../base/sha256.ts";
import { CHUNK_SECTORS, MirroredSectors, PAYLOAD_BYTES, type Sector } from "./tail-sectors.ts";
import type { Piece, TailContent } from "./tail.ts";

/**
 * The sectors in a page. The kernel writes whole pages, so a write must share no page with what an
 * earlier write has synced.
 */
const PAGE_SECTORS = 8;
const PAGE_PAYLOAD_BYTES = PAGE_SECTORS * PAYLOAD_BYTES;
/** The sectors in each of the two head slots, which hold a head and an incomplete page. */
const SLOT_SECTORS = 2 * PAGE_SECTORS;
/** The first sector of the ring, after the two head slots. */
const RING_AT = 2 * SLOT_SECTORS;
const LENGTH_BYTES = 4;
/** The key of a head's sector is this text, with the version as two digits. */
const HEAD_KEY = /^MMTAIL(\d\d)$/;
const FORMAT = Buffer.from(
  `MMTAIL${String(FORMAT_VERSIONS.tail).padStart(2, "0")}`,
).readBigUInt64LE();

/**
 * The tail's header: its state after one write. Offsets count the bytes of the connection's stream.
 */
export interface Head {
  readonly id: string;
  /** Counts the writes. Its lowest bit selects the head slot. */
  readonly generation: number;
  /** The ID of the connection whose pieces are stored. It is empty before the first piece. */
  readonly connection: string;
  readonly epoch: number;
  /** The log had the pieces up to this number. */
  readonly logged: number;
  /** The number of the newest piece. */
  readonly last: number;
  /** The length of the stream. */
  readonly end: number;
  /** The stream was synced up to here before this write. */
  readonly syncedEnd: number;
}

/** A head with the bytes of the stream's incomplete last page. */
export interface RingEnd {
  readonly head: Head;
  readonly rest: Uint8Array;
  /** The result of `keyOf(head)`, if it is known. */
  readonly key?: bigint;
}

/** A part of the newest write is missing in both copies, so its sync never finished. */
class TornWrite extends Error {}

/**
 * Reads and writes the format of the tail file (docs/reference/formats.md#the-tail).
 *
 * The pieces of a connection form a byte stream, in which each piece is followed by its length.
 * Full pages of the stream go into a ring buffer. The incomplete last page goes with a header, the
 * "head", into one of two head slots, which have nothing to do with the slots of the log. Writes
 * alternate between the two, so no write replaces anything that is still needed.
 */
export class TailRing {
  readonly sectors: MirroredSectors;
  readonly #path: string;
  readonly #ringSectors: number;

  constructor(handle: FileHandle, path: string, bytesMax: number) {
    this.#path = path;
    this.#ringSectors = (Math.ceil(bytesMax / PAGE_PAYLOAD_BYTES) + 1) * PAGE_SECTORS;
    this.sectors = new MirroredSectors(handle, RING_AT + this.#ringSectors);
  }

  /** Overwrites the whole file with an empty tail that has this ID. Doesn't sync. */
  async format(id: string): Promise<void> {
    await this.sectors.fill();
    for (const generation of [0, 1]) {
      const head = {
        id,
        generation,
        connection: "",
        epoch: 0,
        logged: 0,
        last: 0,
        end: 0,
        syncedEnd: 0,
      };
      await this.sectors.write(slotOf(head), [headSector(head)]);
    }
  }

  /**
   * Reads the file's headers, and returns the readable ones, newest first. An undamaged file has
   * two. Throws `FormatTooNew`.
   */
  async heads(): Promise<Head[]> {
    const sectors = await this.sectors.read(0, SLOT_SECTORS + 1);
    const slots = [sectors[0] ?? [], sectors[SLOT_SECTORS] ?? []];
    for (const sector of slots.flat()) checkVersion("tail", versionOf(sector), this.#path);
    return slots
      .flatMap(
        (copies) => copies.filter(({ key }) => key === FORMAT).toSorted(newestFirst)[0] ?? [],
      )
      .toSorted(newestFirst)
      .map(({ payload }): Head => JSON.parse(Buffer.from(payload).toString()));
  }

  /**
   * Writes the pieces and a new head, and returns the end for the next append. Doesn't sync.
   * `before` must be synced, unless it belongs to another connection, in which case the stream
   * starts again.
   */
  async append(
    before: RingEnd,
    { connection, epoch, logged }: Pick<Head, "connection" | "epoch" | "logged">,
    pieces: readonly Piece[],
  ): Promise<RingEnd> {
    const continues = before.head.connection === connection;
    const last = continues ? before.head.last : 0;
    // The file stores only the newest number, so a gap would renumber the earlier pieces.
    assert(pieces.at(-1)?.number === last + pieces.length, "a tail's pieces are not consecutive");

    const syncedEnd = continues ? before.head.end : 0;
    const bytes = Buffer.concat([
      ...(continues ? [before.rest] : []),
      ...pieces.flatMap((piece) => [piece.bytes, encodeLength(piece)]),
    ]);
    const first = fullSectors(syncedEnd);
    const head: Head = {
      id: before.head.id,
      generation: before.head.generation + 1,
      connection,
      epoch,
      logged,
      last: last + pieces.length,
      end: first * PAYLOAD_BYTES + bytes.length,
      syncedEnd,
    };

    const key = (continues ? before.key : undefined) ?? keyOf(head);
    const sectorsOf = (from: number, to: number): Sector[] =>
      Array.from({ length: to - from }, (_, index) => {
        const at = (from + index - first) * PAYLOAD_BYTES;
        const { stamp } = this.#locate(head, from + index);
        return { key, stamp, payload: bytes.subarray(at, at + PAYLOAD_BYTES) };
      });

    const full = fullSectors(head.end);
    for (let from = first; from < full;) {
      const place = from % this.#ringSectors;
      const to = Math.min(full, from + CHUNK_SECTORS, from + this.#ringSectors - place);
      await this.sectors.write(RING_AT + place, sectorsOf(from, to));
      from = to;
    }

    const incomplete = sectorsOf(full, Math.ceil(head.end / PAYLOAD_BYTES));
    await this.sectors.write(slotOf(head), [headSector(head), ...incomplete]);
    return { head, key, rest: Buffer.from(bytes.subarray((full - first) * PAYLOAD_BYTES)) };
  }

  /**
   * Returns the connection's pieces with numbers above `after`, or no pieces if the file belongs to
   * another connection. Ignores the last write if a power failure has torn it. Throws `TailDamaged`
   * if a piece that may have been synced can't be read.
   */
  async read(connection: string, after: number): Promise<TailContent> {
    const [newest, older] = await this.heads();
    if (newest === undefined || older === undefined) throw this.#damaged("a head is unreadable");
    if (newest.connection !== connection) return { last: 0, pieces: [] };

    try {
      return await this.#readBack(newest, after);
    } catch (error) {
      if (!(error instanceof TornWrite)) throw error;
    }

    // The newest write was torn, so it was never confirmed. Use the state before it.
    if (newest.syncedEnd === 0) return { last: 0, pieces: [] };
    if (older.generation !== newest.generation - 1) throw this.#damaged("a head is outdated");
    return this.#readBack({ ...older, syncedEnd: Infinity }, after);
  }

  /**
   * Returns the pieces above `after` that `head` covers, oldest first. It reads backward from the
   * end, because a torn write may have overwritten older pieces that the log already has. Throws
   * `TornWrite` if the newest write is incomplete, and `TailDamaged` for other missing data.
   */
  async #readBack(head: Head, after: number): Promise<TailContent> {
    const key = keyOf(head);
    let chunk = { first: 0, sectors: [] as Sector[][] };
    // Returns the content of sector `index` of the stream. `number` is the piece, for error
    // messages.
    const payloadOf = async (index: number, number: number): Promise<Uint8Array> => {
      const { place, stamp, isInRing } = this.#locate(head, index);
      if (chunk.sectors[place - chunk.first] === undefined) {
        const first = Math.max(0, place + 1 - CHUNK_SECTORS);
        chunk = { first, sectors: await this.sectors.read(first, place + 1 - first) };
      }

      const copies = chunk.sectors[place - chunk.first] ?? [];
      const own = copies.filter((copy) => copy.key === key);
      const found = own.find((copy) => copy.stamp === stamp);
      if (found !== undefined) return found.payload;
      if (isInRing && own.some((copy) => copy.stamp > stamp)) {
        throw this.#damaged(
          `piece ${number} was dropped, so the bucket may have lost the entry with it`,
        );
      }
      if (copies.length > 0 && index >= fullSectors(head.syncedEnd)) throw new TornWrite();
      throw this.#damaged(`both copies of piece ${number} are unreadable`);
    };

    let { end } = head;
    // Returns the `length` bytes before `end`, and moves `end` back to their start.
    const take = async (length: number, number: number): Promise<Buffer> => {
      const bytes = Buffer.alloc(length);
      const start = end - length;
      while (end > start) {
        const index = Math.floor((end - 1) / PAYLOAD_BYTES);
        const at = index * PAYLOAD_BYTES;
        const from = Math.max(start, at);
        bytes.set((await payloadOf(index, number)).subarray(from - at, end - at), from - start);
        end = from;
      }
      return bytes;
    };

    const pieces: Piece[] = [];
    for (let number = head.last; number > after; number--) {
      const length = (await take(LENGTH_BYTES, number)).readUInt32LE();
      pieces.push({ number, bytes: await take(length, number) });
    }
    return { last: head.last, pieces: pieces.toReversed() };
  }

  /**
   * Returns where in the file sector `index` of the stream is, and which stamp it must have there.
   */
  #locate(head: Head, index: number): { place: number; stamp: number; isInRing: boolean } {
    return index < fullSectors(head.end)
      ? { place: RING_AT + (index % this.#ringSectors), stamp: index, isInRing: true }
      : { place: slotOf(head) + 1 + (index % PAGE_SECTORS), stamp: head.end, isInRing: false };
  }

  /** Builds the `TailDamaged` error for this file. */
  #damaged(reason: string): MetaMasterError {
    return new MetaMasterError("TailDamaged", `The tail ${this.#path} is damaged: ${reason}.`, {
      details: { path: this.#path },
    });
  }
}

/** Returns the number of sectors in the full pages of a stream that is `bytes` long. */
function fullSectors(bytes: number): number {
  return Math.floor(bytes / PAGE_PAYLOAD_BYTES) * PAGE_SECTORS;
}

/** Returns the format version in the key of a head's sector, or 0 if the sector is not a head. */
function versionOf({ key }: Sector): number {
  const bytes = Buffer.alloc(8);
  bytes.writeBigUInt64LE(key);
  return Number(HEAD_KEY.exec(bytes.toString("latin1"))?.[1] ?? 0);
}

/** Compares two sectors so that the higher stamp sorts first. */
function newestFirst(one: Sector, other: Sector): number {
  return other.stamp - one.stamp;
}

/**
 * Returns the number of the first sector of the place in which this head is stored. Heads alternate
 * between two places, which begin at the sectors 0 and `SLOT_SECTORS`.
 */
function slotOf({ generation }: Head): number {
  return (generation % 2) * SLOT_SECTORS;
}

/** Returns the 64-bit hash that marks data sectors as belonging to this tail and connection. */
function keyOf({ id, connection }: Head): bigint {
  return BigInt(`0x${sha256Hex(id + connection).slice(0, 16)}`);
}

/** Encodes a head as a sector with padded JSON, stamped with its generation. */
function headSector(head: Head): Sector {
  const payload = Buffer.from(JSON.stringify(head).padEnd(PAYLOAD_BYTES));
  return { key: FORMAT, stamp: head.generation, payload };
}

/** Encodes the length of a piece as four little-endian bytes. */
function encodeLength({ bytes }: Piece): Buffer {
  const length = Buffer.alloc(LENGTH_BYTES);
  length.writeUInt32LE(bytes.length);
  return length;
}
