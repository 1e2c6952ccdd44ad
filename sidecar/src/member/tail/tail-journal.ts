/**
 * The tail's journal, which has the newest bytes of the stream and the tail's state.
 *
 * Each write appends one record to the journal, in pages of its own. The journal has two halves.
 * When one is full, its bytes move to the stream's densely filled pages, and the next record opens
 * the other half. So a small piece takes a single write that replaces nothing still needed, and yet
 * it doesn't keep a page for itself.
 *
 * Only a record can be torn by a power failure, because the stream's pages are synced before a
 * record refers to them.
 */
import type { FileHandle } from "../../base/file-system.ts";
import {
  EMPTY_LABEL,
  labelOf,
  PAGE_PAYLOAD_BYTES,
  PAGE_SECTORS,
  Pages,
  PAYLOAD_BYTES,
  payloadOf,
} from "./tail-sectors.ts";

/** The journal follows the page with the tail's ID. */
export const JOURNAL_AT = 1;

/** The start of each record: the tail's state after that write. */
export interface Head {
  /** The ID of the connection whose pieces are stored. It is empty before the first piece. */
  readonly connection: string;
  readonly epoch: number;
  /** A random number that marks the sectors of this connection's stream. */
  readonly key: number;
  /** The number of the newest piece. */
  readonly last: number;
  /** The log had the pieces up to this number. */
  readonly logged: number;
  /** The pieces above `logged` begin in or after this sector of the stream. */
  readonly firstSector: number;
  /** How many pages of the stream have left the journal. */
  readonly pages: number;
  /** The first piece that begins after those pages, and the bytes between them and that piece. */
  readonly nextNumber: number;
  readonly nextDistance: number;
}

/** The head of a tail that never had a piece. */
export const EMPTY_HEAD: Head = {
  connection: "",
  epoch: 0,
  key: 0,
  last: 0,
  logged: 0,
  firstSector: 0,
  pages: 0,
  nextNumber: 1,
  nextDistance: 0,
};

/** The numbers of a head, in their stored order. Each has 6 bytes. */
const NUMBERS = [
  "epoch",
  "key",
  "last",
  "logged",
  "firstSector",
  "pages",
  "nextNumber",
  "nextDistance",
] as const;
/** A record begins with its length. The numbers follow, and then the connection with its length. */
const NUMBERS_AT = 4;
const CONNECTION_AT = NUMBERS_AT + 6 * NUMBERS.length + 1;

/** The `nextNumber` in the label of a record's first sector. Its other sectors have 0. */
const RECORD_START = 1;

/** Where a record is. Pages count from the start of the journal. */
export interface Place {
  /** Counts the records, and is the stamp of their sectors. */
  readonly generation: number;
  readonly page: number;
  readonly pages: number;
}

/** The content of a journal. */
export interface JournalEnd {
  readonly head: Head;
  /** The stream's bytes after `head.pages`, with one part for each record. */
  readonly rest: readonly Buffer[];
  /** Of the newest record. */
  readonly place: Place;
}

/** What can be said of a journal in which a record may be synced, but is unreadable. */
export interface JournalDamage {
  readonly damage: string;
  /** The newest head that is readable. */
  readonly head: Head | undefined;
  /** A place after which a new record would hide all existing ones. */
  readonly place: Place;
}

interface JournalRecord {
  readonly head: Head;
  readonly bytes: Buffer;
  readonly place: Place;
}

/** Two handles of one base file. */
export interface BaseHandles {
  readonly handle: FileHandle;
  /** Syncs each write. A caller that only reads, or that syncs by itself, passes `handle` again. */
  readonly writeThrough: FileHandle;
}

/** Reads and writes the journal of an open base file. */
export class TailJournal {
  readonly #handle: FileHandle;
  /** The same file in the mode `writeThrough`, so that a record takes a single call. */
  readonly #writeThrough: FileHandle;
  readonly #halfPages: number;
  /** The pages from which records are written, by their position. All their sectors are valid. */
  readonly #written: (Pages | undefined)[] = [];

  constructor({ handle, writeThrough }: BaseHandles, halfPages: number) {
    this.#handle = handle;
    this.#writeThrough = writeThrough;
    this.#halfPages = halfPages;
  }

  /** Fills a new journal with empty sectors. Without a record it counts as damaged. Doesn't sync. */
  async format(): Promise<Place> {
    await emptyPages(0, 2 * this.#halfPages).write(this.#handle);
    return { generation: 0, page: this.#halfPages, pages: 0 };
  }

  /** Returns whether a record with `length` bytes of the stream fits into the half in use. */
  hasRoom({ head, place }: JournalEnd, length: number): boolean {
    const used = (place.page % this.#halfPages) + place.pages;
    return used + pagesFor(headBytes(head) + length) <= this.#halfPages;
  }

  /** Appends a record to the half in use, which must have room, and syncs it. */
  append(before: JournalEnd, head: Head, bytes: Buffer): Promise<JournalEnd> {
    const { generation, page, pages: count } = before.place;
    const pages = this.#encode(generation + 1, page + count, head, bytes);
    const synced = pages.write(this.#writeThrough);
    // This runs while the disk syncs.
    const place = { generation: generation + 1, page: page + count, pages: pages.count };
    const end = { head, rest: [...before.rest, bytes], place };
    return synced.then(() => end);
  }

  /**
   * Opens the other half with a record that replaces all earlier ones, and syncs it. `rest` must be
   * shorter than a page.
   */
  async restart(before: Place, head: Head, rest: Buffer): Promise<JournalEnd> {
    const page = before.page < this.#halfPages ? this.#halfPages : 0;
    const generation = before.generation + 1;
    const pages = this.#encode(generation, page, head, rest);
    await pages.write(this.#writeThrough);
    return { head, rest: [rest], place: { generation, page, pages: pages.count } };
  }

  /** Reads the journal. It leaves out the last record if a power failure has torn it. */
  async read(): Promise<JournalEnd | JournalDamage> {
    const pages = await this.#readPages();
    const end = this.#decodeEnd(pages);
    // A later record shows that the missing one was synced, and so was not torn.
    const torn = typeof end === "string" ? 0 : end.place.generation + 1;
    const highest = pages.highestStamp(torn);
    if (typeof end !== "string" && highest === torn) return end;

    return {
      damage: typeof end === "string" ? end : "a record of its journal is outdated",
      head: newestHead(pages),
      place: { generation: highest + 1, page: this.#halfPages, pages: 0 },
    };
  }

  /**
   * Makes the record at `place` certainly durable in both copies, and erases what a torn write has
   * left after it, which a later record of the same generation could be mixed with. Invalid copies
   * must have been repaired before. It syncs.
   *
   * The record is written again, because after a failed sync of an earlier process it may exist
   * only in the kernel's cache. The copies take turns, so that one of them is always intact.
   */
  async settle(place: Place): Promise<void> {
    const pages = await this.#readPages();
    const changed: number[] = [];
    for (let sector = 0; sector < pages.count * PAGE_SECTORS; sector++) {
      const copies = pages.validCopies(sector);
      const stamps = copies.map((copy) => labelOf(copy).stamp);
      const stamp = Math.max(...stamps);
      const page = Math.floor(sector / PAGE_SECTORS);
      const isNewest = page >= place.page && page < place.page + place.pages;
      const isSettled = stamps.length === 2 && stamps[0] === stamps[1] && stamp < place.generation;
      if (isSettled && !isNewest) continue;

      const kept = stamp > place.generation ? undefined : copies[stamps.indexOf(stamp)];
      if (kept === undefined) pages.set(sector, EMPTY_LABEL);
      else pages.set(sector, labelOf(kept), Buffer.from(payloadOf(kept)));
      changed.push(sector);
    }

    for (const copy of [0, 1]) {
      for (const sector of changed) await pages.writeCopy(this.#handle, sector, copy);
      await this.#handle.sync("Data");
    }
  }

  #readPages(): Promise<Pages> {
    return Pages.read(this.#handle, JOURNAL_AT, 2 * this.#halfPages);
  }

  /**
   * Returns the pages with both copies of a record. Its unused sectors are empty, or have what an
   * earlier record of this writer has left there, which saves computing their checksums again.
   */
  #encode(generation: number, page: number, head: Head, bytes: Buffer): Pages {
    const record = encodeRecord(head, bytes);
    const count = pagesFor(record.length);
    const sectors = Math.ceil(record.length / PAYLOAD_BYTES);
    const pages =
      count === 1
        ? (this.#written[page] ??= emptyPages(page, 1))
        : emptyPages(page, count, sectors);
    for (let at = 0; at < record.length; at += PAYLOAD_BYTES) {
      const nextNumber = at === 0 ? RECORD_START : 0;
      const label = { key: EMPTY_LABEL.key, stamp: generation, nextNumber, nextDistance: 0 };
      pages.set(at / PAYLOAD_BYTES, label, record.subarray(at, at + PAYLOAD_BYTES));
    }
    return pages;
  }

  /** Returns the content of the half that was opened last, or the reason why it is unreadable. */
  #decodeEnd(pages: Pages): JournalEnd | string {
    const unreadable = "both copies of a record in its journal are unreadable";
    const halves = [0, this.#halfPages].map((page) => {
      const stamps = pages.validCopies(page * PAGE_SECTORS).map((copy) => labelOf(copy).stamp);
      return { page, generation: Math.max(-1, ...stamps) };
    });
    if (halves.some(({ generation }) => generation < 0)) return unreadable;

    for (const half of halves.toSorted((one, other) => other.generation - one.generation)) {
      const records: JournalRecord[] = [];
      let { page, generation } = half;
      while (page < half.page + this.#halfPages && generation > 0) {
        const record = decodeRecord(pages, page, generation++);
        if (record === "Unreadable") return unreadable;
        if (record === "Unwritten") break;
        records.push(record);
        page += record.place.pages;
      }

      const newest = records.at(-1);
      if (newest === undefined) continue;
      return { head: newest.head, rest: records.map(({ bytes }) => bytes), place: newest.place };
    }
    return "its journal has no record";
  }
}

/** Returns pages of the journal whose sectors from `firstSector` on are valid and empty. */
function emptyPages(page: number, count: number, firstSector = 0): Pages {
  const pages = new Pages(JOURNAL_AT + page, count);
  for (let sector = firstSector; sector < count * PAGE_SECTORS; sector++) {
    pages.set(sector, EMPTY_LABEL);
  }
  return pages;
}

function pagesFor(bytes: number): number {
  return Math.ceil(bytes / PAGE_PAYLOAD_BYTES);
}

function headBytes({ connection }: Head): number {
  return CONNECTION_AT + Buffer.byteLength(connection);
}

function encodeRecord(head: Head, bytes: Buffer): Buffer {
  const bytesAt = headBytes(head);
  const record = Buffer.allocUnsafe(bytesAt + bytes.length);
  let at = record.writeUInt32LE(record.length);
  for (const name of NUMBERS) at = record.writeUIntLE(head[name], at, 6);
  record.writeUInt8(bytesAt - CONNECTION_AT, CONNECTION_AT - 1);
  record.write(head.connection, CONNECTION_AT);
  record.set(bytes, bytesAt);
  return record;
}

function decodeHead(record: Buffer): Head {
  const end = CONNECTION_AT + record.readUInt8(CONNECTION_AT - 1);
  const numbers: Record<(typeof NUMBERS)[number], number> = { ...EMPTY_HEAD };
  for (const [index, name] of NUMBERS.entries()) {
    numbers[name] = record.readUIntLE(NUMBERS_AT + 6 * index, 6);
  }
  return { ...numbers, connection: record.toString("utf8", CONNECTION_AT, end) };
}

/**
 * Decodes the record of this generation that begins at `page`. It is `Unwritten` if one of its
 * sectors still has valid older content, and `Unreadable` if one has no valid copy.
 */
function decodeRecord(
  pages: Pages,
  page: number,
  generation: number,
): JournalRecord | "Unwritten" | "Unreadable" {
  const payloads: Buffer[] = [];
  let length = 1;
  while (payloads.length * PAYLOAD_BYTES < length) {
    const sector = page * PAGE_SECTORS + payloads.length;
    const found = pages.find(sector, EMPTY_LABEL.key, generation);
    if (found === undefined) {
      return pages.validCopies(sector).length > 0 ? "Unwritten" : "Unreadable";
    }
    if (payloads.length === 0) length = payloadOf(found).readUInt32LE();
    payloads.push(payloadOf(found));
  }

  const record = Buffer.concat(payloads, length);
  const head = decodeHead(record);
  const place = { generation, page, pages: pagesFor(length) };
  return { head, bytes: record.subarray(headBytes(head)), place };
}

/** Returns the newest head in a damaged journal whose sector is valid, or undefined. */
function newestHead(pages: Pages): Head | undefined {
  const starts = Array.from({ length: pages.count }, (_, page) =>
    pages.validCopies(page * PAGE_SECTORS),
  );
  const [newest] = starts
    .flat()
    .filter((sector) => labelOf(sector).nextNumber === RECORD_START)
    .toSorted((one, other) => labelOf(other).stamp - labelOf(one).stamp);
  return newest && decodeHead(payloadOf(newest));
}
