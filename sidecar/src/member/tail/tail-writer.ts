import type { FileSystem } from "../../base/file-system.ts";
import { BasePlace, type BasePlaceDeps } from "./base-place.ts";
import type { TailBase } from "./tail-base.ts";
import { EMPTY_HEAD, type Head, type JournalDamage, type JournalEnd } from "./tail-journal.ts";
import { overflowPath, TailOverflow } from "./tail-overflow.ts";
import { PAGE_PAYLOAD_BYTES, PAGE_SECTORS, Pages, RUN_PAGES } from "./tail-sectors.ts";
import { encodePages, encodePieces, StreamReader } from "./tail-stream.ts";
import type { Piece } from "./tail.ts";

/** Overflow files are allocated ahead once the backlog fills this share of the ring. */
const ALLOCATE_SHARE = 1 / 2;
/** Files that were allocated ahead are removed again below this share. */
const REMOVE_SHARE = 1 / 4;

/** Appends to one connection's stream. After any error it must be closed, and not used again. */
export class TailWriter {
  readonly #fs: FileSystem;
  readonly #base: TailBase;
  readonly #place: BasePlace;
  readonly #overflow: TailOverflow;
  #end: JournalEnd;
  /** The pages of the stream from here on are not in overflow files. */
  #overflowEnd: number;
  /** The overflow files have been trimmed up to this piece. */
  #trimmed = -1;

  private constructor(deps: BasePlaceDeps, base: TailBase, inode: bigint, end: JournalEnd) {
    const { fs } = deps;
    this.#fs = fs;
    this.#base = base;
    this.#place = new BasePlace(base, inode, deps);
    this.#overflow = new TailOverflow(fs, base.folder, base.identity.ringPages);
    this.#end = end;
    this.#overflowEnd = end.head.pages;
  }

  /** Continues the stream of a repaired base file, and makes its pieces certainly durable. */
  static async resume(deps: BasePlaceDeps, base: TailBase, end: JournalEnd): Promise<TailWriter> {
    await base.journal.settle(end.place);
    const writer = new TailWriter(deps, base, (await base.handle.stat()).inode, end);
    await writer.#overflow.load();
    return writer;
  }

  /** Durably replaces the stream of a repaired base file by an empty one of another connection. */
  static async begin(
    deps: BasePlaceDeps,
    base: TailBase,
    before: JournalEnd | JournalDamage,
    stream: Pick<Head, "connection" | "epoch" | "key">,
  ): Promise<TailWriter> {
    const { journal } = base;
    // Settling erases sectors, so it could make a damaged journal look like a shorter one.
    const isDamaged = "damage" in before;
    if (!isDamaged) await journal.settle(before.place);
    const end = await journal.restart(before.place, { ...EMPTY_HEAD, ...stream }, Buffer.alloc(0));
    if (isDamaged) await journal.settle(end.place);

    const writer = new TailWriter(deps, base, (await base.handle.stat()).inode, end);
    await writer.#overflow.load();
    writer.#overflow.remove(writer.#overflow.laps);
    return writer;
  }

  /** Returns the state after the last write. */
  get head(): Head {
    return this.#end.head;
  }

  /**
   * Stores the pieces that follow `head.last`, syncs them, and checks that the files are still in
   * place. The pieces up to `logged` may be dropped.
   */
  async append(pieces: readonly Piece[], logged: number): Promise<void> {
    if (!this.#overflow.isEmpty) await this.trim(logged);
    const head = { ...this.head, last: this.head.last + pieces.length };
    const stored = pieces.length > 0 ? this.#store(head, encodePieces(pieces), logged) : undefined;
    try {
      // This runs while the disk syncs.
      this.#place.check();
    } finally {
      if (stored !== undefined) this.#end = await stored;
    }
    if (this.#place.isIdCheckDue) await this.#place.checkId();
    if (!this.#overflow.isEmpty) await this.#overflow.checkOne();
  }

  /** Removes, in the background, the overflow files that no piece above `logged` needs. */
  async trim(logged: number): Promise<void> {
    const trimmed = Math.min(logged, this.head.last);
    if (this.#overflow.isEmpty || trimmed <= this.#trimmed) return;
    this.#trimmed = trimmed;

    const head = await this.#dropLogged(this.head, Buffer.concat(this.#end.rest), logged);
    this.#end = { ...this.#end, head };
    if (this.#unneededLaps().length === 0) return;

    // Otherwise a later process would expect the dropped pieces.
    this.#end = await this.#store(head, Buffer.alloc(0), logged);
    this.#overflow.remove(this.#unneededLaps());
  }

  /** Resolves when the work in the background has ended. Never rejects. */
  idle(): Promise<void> {
    return this.#overflow.idle();
  }

  /** Closes the base file once the work in the background has ended. Never rejects. */
  async close(): Promise<void> {
    await this.idle();
    // An error can be ignored, because everything that was confirmed is synced.
    await this.#base.close().catch(() => undefined);
  }

  /**
   * Adds bytes to the stream and syncs them, usually as one more record of the journal. Returns the
   * journal's new end.
   */
  #store(head: Head, bytes: Buffer, logged: number): Promise<JournalEnd> {
    const { journal } = this.#base;
    if (!journal.hasRoom(this.#end, bytes.length)) return this.#emptyJournal(head, bytes, logged);
    return journal.append(this.#end, logged > head.logged ? { ...head, logged } : head, bytes);
  }

  /** Does what `#store` does, by moving the journal's bytes and the new ones into pages. */
  async #emptyJournal(head: Head, bytes: Buffer, logged: number): Promise<JournalEnd> {
    const rest = Buffer.concat([...this.#end.rest, bytes]);
    const next = await this.#writePages(await this.#dropLogged(head, rest, logged), rest);
    const incomplete = Buffer.from(rest.subarray((next.pages - head.pages) * PAGE_PAYLOAD_BYTES));
    const end = await this.#base.journal.restart(this.#end.place, next, incomplete);
    this.#allocateAhead(next);
    return end;
  }

  /** Returns the head in which the pieces up to `logged` no longer hold any space. */
  async #dropLogged(head: Head, rest: Buffer, newlyLogged: number): Promise<Head> {
    const logged = Math.max(head.logged, newlyLogged);
    const reader = new StreamReader(this.#fs, this.#base, head, rest);
    return { ...head, logged, firstSector: await reader.firstSectorAfter(logged) };
  }

  /**
   * Writes and syncs the full pages in `rest`, and returns the head that counts them. A page goes
   * to the ring unless the page that was one lap before it is still needed.
   */
  async #writePages(before: Head, rest: Buffer): Promise<Head> {
    const { handle, ringAt, identity } = this.#base;
    const { ringPages } = identity;
    const end = before.pages + Math.floor(rest.length / PAGE_PAYLOAD_BYTES);
    const ringEnd = Math.min(end, firstPageOf(before) + ringPages);
    let head = before;
    // Encodes the next pages, at most up to `limit`, for a file whose lap begins at page `at`.
    const nextRun = (at: number, limit: number): Pages => {
      const place = head.pages % ringPages;
      const count = Math.min(RUN_PAGES, ringPages - place, limit - head.pages);
      const pages = new Pages(at + place, count);
      head = encodePages(
        pages,
        head,
        rest.subarray((head.pages - before.pages) * PAGE_PAYLOAD_BYTES),
      );
      return pages;
    };

    while (head.pages < ringEnd) await nextRun(ringAt, ringEnd).write(handle);
    if (head.pages > before.pages) await handle.sync("Data");

    while (head.pages < end) {
      const lap = Math.floor(head.pages / ringPages);
      const lapEnd = Math.min(end, (lap + 1) * ringPages);
      await this.#overflow.allocate(lap);
      await this.#overflow.check(lap);
      const file = await this.#fs.open(overflowPath(this.#base.folder, lap), "readWrite", 0o600);
      try {
        while (head.pages < lapEnd) await nextRun(0, lapEnd).write(file);
        await file.sync("Data");
      } finally {
        await file.close();
      }
      this.#overflowEnd = lapEnd;
    }
    return head;
  }

  /** Starts to allocate the files that the next lap's worth of pages would need. */
  #allocateAhead(head: Head): void {
    const { ringPages } = this.#base.identity;
    const first = firstPageOf(head);
    const { pages } = head;
    if (pages - first <= ALLOCATE_SHARE * ringPages) return;

    // A failure matters only if the file is really needed, and then it is tried again.
    for (const page of [Math.max(pages, first + ringPages), pages + ringPages]) {
      void this.#overflow.allocate(Math.floor(page / ringPages));
    }
  }

  /** Returns the laps whose files have no unlogged page, and won't get one soon. */
  #unneededLaps(): number[] {
    const { ringPages } = this.#base.identity;
    const first = firstPageOf(this.head);
    const isSmall = this.head.pages - first <= REMOVE_SHARE * ringPages;
    return this.#overflow.laps.filter((lap) => {
      const isUnused = Math.max(first, lap * ringPages) >= this.#overflowEnd;
      return (lap + 1) * ringPages <= first || (isSmall && isUnused);
    });
  }
}

/** Returns the oldest page of the stream that is still needed. */
function firstPageOf({ firstSector }: Head): number {
  return Math.floor(firstSector / PAGE_SECTORS);
}
