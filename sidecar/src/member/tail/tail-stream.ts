/**
 * The pieces of a connection form a byte stream, in which each piece follows its length. The full
 * pages of the stream are in the ring or in overflow files, and the rest is in the journal. Each
 * sector names the next piece that begins in the stream, so a search finds a piece by its number,
 * and nobody needs an index in memory.
 */
import { hasCode } from "../../base/errors.ts";
import type { FileSystem } from "../../base/file-system.ts";
import type { TailBase } from "./tail-base.ts";
import type { Head } from "./tail-journal.ts";
import { overflowPath } from "./tail-overflow.ts";
import {
  labelOf,
  PAGE_PAYLOAD_BYTES,
  PAGE_SECTORS,
  Pages,
  PAYLOAD_BYTES,
  payloadOf,
  RUN_PAGES,
  tailError,
  type Label,
} from "./tail-sectors.ts";
import { PIECE_OVERHEAD_BYTES, type Piece } from "./tail.ts";

const LENGTH_BYTES = 4;

/** A piece's number, and the offset in the stream at which it begins. */
interface Start {
  readonly number: number;
  readonly offset: number;
}

/** Encodes pieces as a part of the stream. */
export function encodePieces(pieces: readonly Piece[]): Buffer {
  const length = pieces.reduce((sum, { bytes }) => sum + LENGTH_BYTES + bytes.length, 0);
  const stream = Buffer.allocUnsafe(length);
  let at = 0;
  for (const { bytes } of pieces) {
    at = stream.writeUInt32LE(bytes.length, at);
    stream.set(bytes, at);
    at += bytes.length;
  }
  return stream;
}

/**
 * Fills `pages` with the start of `rest`, which has the stream's bytes after `head.pages`. Returns
 * the head that counts these pages too.
 */
export function encodePages(pages: Pages, head: Head, rest: Buffer): Head {
  let { nextNumber, nextDistance } = head;
  for (let sector = 0; sector < pages.count * PAGE_SECTORS; sector++) {
    const at = sector * PAYLOAD_BYTES;
    const stamp = head.pages * PAGE_SECTORS + sector;
    const label = { key: head.key, stamp, nextNumber, nextDistance };
    pages.set(sector, label, rest.subarray(at, at + PAYLOAD_BYTES));

    for (; nextDistance < PAYLOAD_BYTES; nextNumber++) {
      nextDistance += LENGTH_BYTES + rest.readUInt32LE(at + nextDistance);
    }
    nextDistance -= PAYLOAD_BYTES;
  }
  return { ...head, pages: head.pages + pages.count, nextNumber, nextDistance };
}

/** Reads the stream as it was at one head. Later appends don't disturb it. */
export class StreamReader {
  readonly #fs: FileSystem;
  readonly #base: TailBase;
  readonly #head: Head;
  /** The bytes that are in the journal, and their offset in the stream. */
  readonly #rest: { readonly offset: number; readonly bytes: Buffer };
  /** The bytes that were read last. */
  #window: { readonly offset: number; readonly bytes: Buffer };

  constructor(fs: FileSystem, base: TailBase, head: Head, rest: Buffer) {
    this.#fs = fs;
    this.#base = base;
    this.#head = head;
    this.#rest = { offset: head.pages * PAGE_PAYLOAD_BYTES, bytes: rest };
    this.#window = this.#rest;
  }

  /** Returns the pieces that `Tail.read` describes. Throws `TailDamaged`. */
  async pieces(after: number, bytesMax: number): Promise<Piece[]> {
    if (after >= this.#head.last) return [];
    const start = await this.#search(after + 1);
    if (start === undefined) throw this.#unreadable(after + 1);

    const pieces: Piece[] = [];
    let cost = 0;
    for (let { number, offset } = start; number <= this.#head.last; number++) {
      const length = (await this.#take(offset, LENGTH_BYTES, number)).readUInt32LE();
      offset += LENGTH_BYTES;
      if (number > after) {
        cost += length + PIECE_OVERHEAD_BYTES;
        if (cost > bytesMax && pieces.length > 0) break;
        pieces.push({ number, bytes: await this.#take(offset, length, number) });
      }
      offset += length;
    }
    return pieces;
  }

  /**
   * Returns the sector in which the first piece above `logged` begins or will begin. If that sector
   * is unreadable, it returns the head's earlier `firstSector`.
   */
  async firstSectorAfter(logged: number): Promise<number> {
    const start = await this.#search(logged + 1);
    if (start === undefined) return this.#head.firstSector;

    // The journal's bytes have no labels, so the search stops at their first piece.
    let { number, offset } = start;
    if (number >= this.#head.nextNumber) {
      for (; number <= Math.min(logged, this.#head.last); number++) {
        offset += LENGTH_BYTES + this.#rest.bytes.readUInt32LE(offset - this.#rest.offset);
      }
    }
    return Math.floor(offset / PAYLOAD_BYTES);
  }

  /**
   * Returns the first piece that begins in the same sector as piece `number`, or the first piece in
   * the journal if `number` begins there. Returns undefined if it is unreadable or was dropped.
   */
  async #search(number: number): Promise<Start | undefined> {
    const head = this.#head;
    if (number >= head.nextNumber) {
      return { number: head.nextNumber, offset: this.#rest.offset + head.nextDistance };
    }

    // The wanted sector is the last one whose next piece is not above `number`. The steps double
    // from the oldest unlogged piece on, because the wanted one is usually near it. A missing
    // sector counts as too early, because it was probably dropped.
    let low = number > head.logged ? head.firstSector : 0;
    let high = head.pages * PAGE_SECTORS;
    let found = await this.#label(low);
    for (let step = PAGE_SECTORS; high - low > 1; step *= 2) {
      const sector = low + Math.min(step, Math.floor((high - low) / 2));
      const label = await this.#label(sector);
      if (label !== undefined && label.nextNumber > number) {
        high = sector;
      } else {
        low = sector;
        found = label;
      }
    }
    return found && { number: found.nextNumber, offset: low * PAYLOAD_BYTES + found.nextDistance };
  }

  async #label(sector: number): Promise<Label | undefined> {
    const [found] = await this.#readSectors(sector, 1);
    return found && labelOf(found);
  }

  /** Returns `length` bytes of the stream, which belong to piece `number`. */
  async #take(offset: number, length: number, number: number): Promise<Buffer> {
    const parts: Buffer[] = [];
    for (let at = offset; at < offset + length;) {
      const isInWindow =
        at >= this.#window.offset && at < this.#window.offset + this.#window.bytes.length;
      if (!isInWindow) this.#window = at >= this.#rest.offset ? this.#rest : await this.#load(at);

      const { bytes, offset: start } = this.#window;
      const part = bytes.subarray(at - start, offset + length - start);
      if (part.length === 0) throw this.#unreadable(number);
      if (part.length === length) return part;
      parts.push(part);
      at += part.length;
    }
    return Buffer.concat(parts);
  }

  /** Reads a run of the stream's pages, from the sector that has `offset` up to any missing one. */
  async #load(offset: number): Promise<{ offset: number; bytes: Buffer }> {
    const first = Math.floor(offset / PAYLOAD_BYTES);
    const sectors = await this.#readSectors(first, RUN_PAGES);
    return { offset: first * PAYLOAD_BYTES, bytes: Buffer.concat(sectors.map(payloadOf)) };
  }

  /**
   * Reads the stream's sectors from `first` on, up to the first missing one, from at most
   * `pagesMax` pages. They come from the ring or from their lap's overflow file, whichever has the
   * first one.
   */
  async #readSectors(first: number, pagesMax: number): Promise<Buffer[]> {
    const { ringAt, handle, folder, identity } = this.#base;
    const page = Math.floor(first / PAGE_SECTORS);
    const place = page % identity.ringPages;
    const count = Math.min(pagesMax, identity.ringPages - place, this.#head.pages - page);
    const sectorsIn = (pages: Pages): Buffer[] => {
      const sectors: Buffer[] = [];
      for (let sector = first % PAGE_SECTORS; sector < count * PAGE_SECTORS; sector++) {
        const found = pages.find(sector, this.#head.key, page * PAGE_SECTORS + sector);
        if (found === undefined) break;
        sectors.push(found);
      }
      return sectors;
    };

    const inRing = sectorsIn(await Pages.read(handle, ringAt + place, count));
    if (inRing.length > 0) return inRing;

    const path = overflowPath(folder, Math.floor(page / identity.ringPages));
    const file = await this.#fs.open(path, "read").catch((error: unknown) => {
      if (hasCode(error, "FileNotFound")) return undefined;
      throw error;
    });
    try {
      return file === undefined ? [] : sectorsIn(await Pages.read(file, place, count));
    } finally {
      await file?.close();
    }
  }

  /** Builds the `TailDamaged` error for a piece that is in neither copy. */
  #unreadable(number: number): Error {
    const reason =
      number <= this.#head.logged
        ? `piece ${number} was dropped, so the bucket may have lost the entry with it`
        : `both copies of piece ${number} are unreadable`;
    return tailError("TailDamaged", this.#base.folder, `is damaged: ${reason}`);
  }
}
