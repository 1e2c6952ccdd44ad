import { checkVersion, FORMAT_VERSIONS } from "../../base/format-versions.ts";
import type { FileHandle, FileSystem } from "../../base/file-system.ts";
import { MIB } from "../../log/format/entry.ts";
import { EMPTY_HEAD, JOURNAL_AT, TailJournal, type BaseHandles } from "./tail-journal.ts";
import { PAGE_PAYLOAD_BYTES, Pages, PAIR_BYTES, RUN_PAGES, tailError } from "./tail-sectors.ts";

/** Each of these sectors of the first page has the whole identity. */
const IDENTITY_SECTORS = [0, 7];
/** Such a sector has this text after its checksum, with the format's version as two digits. */
const FORMAT = /^MMTAIL(\d\d)$/;
const FORMAT_AT = 4;
const ID_AT = 12;
const HALF_PAGES_AT = 28;
const RING_PAGES_AT = 32;
/** The record that opens a half of the journal may take two pages, and one more must fit. */
const HALF_PAGES_MIN = 3;
/** With this many pages in a half, moving them out costs small writes about 3 % of their time. */
const HALF_PAGES_MAX = 64;
/** Zeros are synced in steps of this size, so that they hardly delay the sync of a piece. */
const FILL_BYTES = MIB;

/** The ID and the dimensions of a tail, which never change. */
export interface Identity {
  readonly id: string;
  /** The pages in each half of the journal. */
  readonly halfPages: number;
  /** The pages in the ring, and in each overflow file. */
  readonly ringPages: number;
}

/**
 * The open file `base` in a tail's folder. It has one page with the tail's identity, the journal,
 * and a ring buffer for the pages of the stream. It is allocated in full when it is created.
 */
export class TailBase {
  readonly folder: string;
  readonly handle: FileHandle;
  readonly #writeThrough: FileHandle;
  readonly identity: Identity;
  readonly journal: TailJournal;

  private constructor(folder: string, handles: BaseHandles, identity: Identity) {
    this.folder = folder;
    this.handle = handles.handle;
    this.#writeThrough = handles.writeThrough;
    this.identity = identity;
    this.journal = new TailJournal(handles, identity.halfPages);
  }

  /**
   * Opens the file, which the caller must close. Returns undefined if it is missing. Throws
   * `TailDamaged` if its identity is unreadable, and `FormatTooNew`.
   */
  static async open(
    fs: FileSystem,
    folder: string,
    mode: "read" | "readWrite",
  ): Promise<TailBase | undefined> {
    const path = basePath(folder);
    if ((await fs.stat(path)) === undefined) return undefined;
    const handle = await fs.open(path, mode, 0o600);
    try {
      const identity = decodeIdentity(await Pages.read(handle, 0, 1), path);
      if (identity === undefined) throw tailError("TailDamaged", folder, "has no readable ID");
      const writeThrough = mode === "read" ? handle : await fs.open(path, "writeThrough");
      return new TailBase(folder, { handle, writeThrough }, identity);
    } catch (error) {
      await handle.close();
      throw error;
    }
  }

  /**
   * Atomically creates the file in place of any existing one. The caller must sync the folder.
   * Unless `isEmpty`, the tail counts as damaged until its first piece. Throws `DiskFull`.
   */
  static async create(
    fs: FileSystem,
    folder: string,
    identity: Identity,
    { isEmpty }: { readonly isEmpty: boolean },
  ): Promise<void> {
    const bytes = baseBytes(identity);
    await fs.makeDirectory(folder);
    await fs.unlink(`${basePath(folder)}.tmp`);
    // Otherwise each attempt would take the disk's last free space from the master for a moment.
    if ((await fs.space(folder)).freeBytes < bytes) {
      const what = `needs ${Math.ceil(bytes / MIB)} MiB, but its disk has less free space`;
      throw tailError("DiskFull", folder, what);
    }

    await createFilled(fs, basePath(folder), bytes, async (handle) => {
      await encodeIdentity(identity).write(handle);
      const journal = new TailJournal({ handle, writeThrough: handle }, identity.halfPages);
      const place = await journal.format();
      if (isEmpty) await journal.restart(place, EMPTY_HEAD, Buffer.alloc(0));
    });
  }

  /** Returns whether a later `open` would still find this tail's ID in the file. */
  async hasId(): Promise<boolean> {
    const pages = await Pages.read(this.handle, 0, 1);
    return decodeIdentity(pages, basePath(this.folder))?.id === this.identity.id;
  }

  /** Closes the file. */
  async close(): Promise<void> {
    await Promise.all([...new Set([this.handle, this.#writeThrough])].map((each) => each.close()));
  }

  /** Returns the position of the ring's first page in the file. */
  get ringAt(): number {
    return JOURNAL_AT + 2 * this.identity.halfPages;
  }

  /**
   * Restores the file's size, replaces each invalid copy of a sector with the valid one, and syncs.
   * Returns how many copies it replaced.
   */
  async repair(): Promise<number> {
    const { handle } = this;
    const bytes = baseBytes(this.identity);
    const { size } = await handle.stat();
    if (size > bytes) await handle.truncate(bytes);
    await fillWithZeros(handle, size, bytes);

    let repaired = 0;
    const count = bytes / PAIR_BYTES;
    for (let first = 0; first < count; first += RUN_PAGES) {
      const pages = await Pages.read(handle, first, Math.min(RUN_PAGES, count - first));
      repaired += await pages.repair(handle);
    }
    await handle.sync();
    return repaired;
  }
}

/** Returns the path of the base file in a tail's folder. */
export function basePath(folder: string): string {
  return `${folder}/base`;
}

/** Returns the size of the base file. */
export function baseBytes({ halfPages, ringPages }: Identity): number {
  return (JOURNAL_AT + 2 * halfPages + ringPages) * PAIR_BYTES;
}

/** Returns the identity of a new tail whose ring holds any `bytesMax` consecutive bytes. */
export function identityFor(id: string, bytesMax: number): Identity {
  const ringPages = Math.ceil(bytesMax / PAGE_PAYLOAD_BYTES) + 1;
  const halfPages = Math.min(HALF_PAGES_MAX, Math.max(HALF_PAGES_MIN, Math.floor(ringPages / 16)));
  return { id, halfPages, ringPages };
}

/**
 * Atomically creates a file of zeros in place of any existing one, so that later writes allocate no
 * disk space. `format` may write to it first. The caller must sync the folder.
 */
export async function createFilled(
  fs: FileSystem,
  path: string,
  bytes: number,
  format?: (handle: FileHandle) => Promise<void>,
): Promise<void> {
  const temporary = `${path}.tmp`;
  try {
    const handle = await fs.open(temporary, "createExclusive", 0o600);
    try {
      await fillWithZeros(handle, 0, bytes);
      await format?.(handle);
      await handle.sync();
    } finally {
      await handle.close();
    }
    await fs.rename(temporary, path);
  } finally {
    await fs.unlink(temporary);
  }
}

async function fillWithZeros(handle: FileHandle, from: number, to: number): Promise<void> {
  const zeros = Buffer.alloc(Math.max(0, Math.min(FILL_BYTES, to - from)));
  for (let at = from; at < to; at += zeros.length) {
    if (at > from) await handle.sync("Data");
    await handle.write(zeros.subarray(0, to - at), at);
  }
}

function encodeIdentity({ id, halfPages, ringPages }: Identity): Pages {
  const pages = new Pages(0, 1);
  for (const index of IDENTITY_SECTORS) {
    const sector = pages.copy(index, 0);
    sector.write(`MMTAIL${String(FORMAT_VERSIONS.tail).padStart(2, "0")}`, FORMAT_AT);
    sector.write(id, ID_AT, "hex");
    sector.writeUInt32LE(halfPages, HALF_PAGES_AT);
    sector.writeUInt32LE(ringPages, RING_PAGES_AT);
    pages.seal(index);
  }
  return pages;
}

/** Decodes the first page of a base file. Throws `FormatTooNew`. */
function decodeIdentity(pages: Pages, path: string): Identity | undefined {
  for (const sector of IDENTITY_SECTORS.flatMap((index) => pages.validCopies(index))) {
    const version = Number(FORMAT.exec(sector.toString("latin1", FORMAT_AT, ID_AT))?.[1] ?? 0);
    checkVersion("tail", version, path);
    if (version !== FORMAT_VERSIONS.tail) continue;
    return {
      id: sector.toString("hex", ID_AT, HALF_PAGES_AT),
      halfPages: sector.readUInt32LE(HALF_PAGES_AT),
      ringPages: sector.readUInt32LE(RING_PAGES_AT),
    };
  }
  return undefined;
}
