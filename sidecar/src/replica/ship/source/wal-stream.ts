import { SequenceCounter } from "../../../rocksdb/sequence-counter.ts";
import { SequenceCoverage } from "../../../rocksdb/sequence-coverage.ts";
import type { WalFeed } from "../../../rocksdb/wal-cursor.ts";
import type { WalRecords } from "../../../rocksdb/wal-records.ts";
import type { WalSizes } from "./cut.ts";
import type { WalChunk, WalFile } from "./wal-file.ts";

interface LastRead {
  readonly file: WalFile;
  readonly sequence: bigint;
  readonly upTo: bigint;
  /** False for a commit whose prepare was not read: it may have used more numbers. */
  readonly isCounted: boolean;
}

export interface WalStreamDeps {
  readonly get: (number: number) => WalFile | undefined;
  /** WAL is missing between what is shipped and what follows: a checkpoint comes first. */
  readonly onGap: (message: string) => void;
  /** Like `onGap`, but most likely nothing is missing. */
  readonly onPossibleGap: (message: string) => void;
  /** The new WAL does not continue the image. */
  readonly onReopen: (message: string) => void;
}

/**
 * The records of one database in the order in which the master wrote them, WAL by WAL. Each WAL
 * must continue where the one before it ended.
 */
export class WalStream {
  /** For the cursors of all WALs. */
  readonly sequenceCounter = new SequenceCounter();
  /** A MANIFEST that is not in the image may be that of a database that was opened again. */
  mustAdjoin = false;
  readonly #deps: WalStreamDeps;
  readonly #coverage = new SequenceCoverage();
  /** The last batch that was read: its first and its last sequence number. */
  #last: LastRead | undefined;
  readonly #suspectedGaps: { readonly after: number; readonly report: () => void }[] = [];
  /** The smallest WAL that the MANIFEST of the cut needs. */
  #minimum = 0;
  /** The last sequence number of the image, if the first batch must continue it. */
  #imageEnd: bigint | undefined;
  /** The last WAL that was counted, if transactions are open at its end. */
  #openThrough: number | undefined;
  /** What is read now. */
  #sizes: WalSizes = [];
  #hasMasterEnded = false;

  constructor(deps: WalStreamDeps) {
    this.#deps = deps;
  }

  /**
   * Records up to the cut that are in no entry yet. Asking for the next chunk means that the one
   * before it is in an entry. Ends early at damage, because nothing may follow it, except in a WAL
   * below `minimum`: those are obsolete by the MANIFEST that commits with the records. `held`:
   * files that count although they were given up since.
   */
  async *unshipped(
    sizes: WalSizes,
    minimum: number,
    signal: AbortSignal,
    held: readonly WalFile[] = [],
  ): AsyncGenerator<WalChunk> {
    this.#sizes = sizes;
    for (const { number, size } of sizes) {
      const file = this.#deps.get(number) ?? held.find((each) => each.number === number);
      // Removed since the cut: a required checkpoint says why.
      if (file === undefined) continue;
      for (;;) {
        signal.throwIfAborted();
        const chunk = await file.next(size);
        this.confirmGaps();
        if (chunk === undefined) break;
        yield chunk;
        file.taken();
      }
      if (file.problem !== undefined && number >= minimum) return;
    }
    this.#cutEnded();
  }

  /** Reads up to the cut before any of it is shipped. */
  async readAhead(sizes: WalSizes, signal: AbortSignal): Promise<void> {
    this.#sizes = sizes;
    for (const { number, size } of sizes) {
      signal.throwIfAborted();
      await this.#deps.get(number)?.checkTo(size);
    }
    this.#cutEnded();
  }

  /** `SequenceCoverage.covers` for the records that were read so far. */
  covers(oldestWal: number, first: bigint, last: bigint): boolean {
    return this.sequenceCounter.isReliable && this.#coverage.covers(oldestWal, first, last);
  }

  /** `SequenceCoverage.isGapless` for the records that were read so far. */
  isGapless(oldestWal: number, last: bigint): boolean {
    return this.#coverage.isGapless(oldestWal, last);
  }

  /**
   * The MANIFEST of the cut needs no WAL below `minimum`. Two WALs whose sequences don't adjoin are
   * a gap only if a WAL between them came and went unseen, and the master deletes none before the
   * MANIFEST is beyond it.
   */
  setMinimum(minimum: number): void {
    this.#minimum = minimum;
    this.#coverage.forgetBelow(minimum);
    this.confirmGaps();
  }

  /** What the next cut measures is final. */
  masterEnded(): void {
    this.#hasMasterEnded = true;
  }

  /**
   * The image has everything up to `last`, which is in WAL `newestWal` or before it. The first
   * record that is read must continue it, unless the image has that record.
   */
  continueImage(newestWal: number, last: bigint): void {
    this.#coverage.add(newestWal, 1n, last);
    this.#imageEnd = last;
  }

  /** Has the master written no batch since it started with the image? */
  get isAtImageEnd(): boolean {
    return this.#imageEnd !== undefined;
  }

  /** The counter has seen all batches up to this WAL. */
  countedThrough(wal: number): void {
    this.#openThrough = this.sequenceCounter.hasOpenTransactions ? wal : undefined;
  }

  /** Call it if batches are missing. */
  forgetTransactions(): void {
    this.sequenceCounter.clear();
    this.#openThrough = undefined;
  }

  /**
   * The image has everything that was read, and the master has ended. False if the last sequence
   * number isn't known.
   */
  expectRestart(): boolean {
    if (this.#last !== undefined) {
      this.continueImage(this.#last.file.number, this.#last.upTo);
      this.#last = undefined;
    }
    return this.#last === undefined && this.#imageEnd !== undefined;
  }

  /** Another database begins. */
  restart(): void {
    this.#forgetSequences();
    this.#imageEnd = undefined;
    this.#last = undefined;
    this.#suspectedGaps.length = 0;
  }

  /** For every WAL, as it is read. */
  onRecords(file: WalFile, { records, wentBackAt }: WalFeed): void {
    if (wentBackAt !== undefined) this.#wentBack(file);
    if (records.length === 0) return;
    // After a read error, the end of a WAL is read later than the next WAL.
    if (file.number < (this.#last?.file.number ?? 0)) this.forgetTransactions();
    if (file.cursor.batches === records.length)
      this.#begin(file, records.sequence(0), records.end(0) <= file.shipped);
    // After `#begin`, which may clear it.
    cover(this.#coverage, file.number, records);
    const index = records.length - 1;
    const [sequence, upTo] = [records.sequence(index), records.lastSequence(index)];
    this.#last = { file, sequence, upTo, isCounted: records.sequencesUsed(index) !== undefined };
    this.countedThrough(file.number);
  }

  /** The first batch of a WAL: does it continue the one before? */
  #begin(file: WalFile, first: bigint, isShipped: boolean): void {
    this.#finalize(false);
    // A WAL that only ends and prepares transactions uses no numbers, so they can't show its loss.
    if (this.#openThrough !== undefined) {
      const message = `the transactions of WAL ${this.#openThrough} were flushed before WAL ${file.number} was read`;
      const report = (): void => this.#deps.onPossibleGap(message);
      this.#suspectedGaps.push({ after: this.#openThrough, report });
    }
    const last = this.#last;
    const imageEnd = this.#imageEnd;
    this.#imageEnd = undefined;
    if (last === undefined) {
      if (imageEnd === undefined || isShipped || first === imageEnd + 1n) return;
      // The master may use numbers again whose rows it has lost.
      this.#forgetSequences();
      this.#deps.onReopen(
        `WAL ${file.number} begins with sequence number ${first}, and the log ends with ${imageEnd}`,
      );
      return;
    }
    if (first < last.sequence) return this.#wentBack(file);
    if (first === last.upTo + 1n) return;
    if (this.mustAdjoin)
      this.#deps.onReopen(`WAL ${file.number} doesn't continue WAL ${last.file.number}`);
    const message = `between WAL ${last.file.number} (to sequence ${last.upTo}) and WAL ${file.number} (from ${first}) one may be missing`;
    const report = (): void => this.#report(message, last.isCounted);
    this.#suspectedGaps.push({ after: last.file.number, report });
  }

  /** Everything up to the cut was read. RocksDB keeps the WAL of an open transaction. */
  #cutEnded(): void {
    this.#finalize(this.#hasMasterEnded);
    const wal = this.#openThrough;
    if (wal !== undefined && wal < this.#minimum)
      this.#deps.onGap(
        `a transaction that was open in WAL ${wal} has ended in no WAL that was read`,
      );
  }

  /** Reports the suspected gaps that the minimum makes possible, and forgets the others. */
  confirmGaps(): void {
    for (const { after, report } of this.#suspectedGaps.splice(0)) {
      if (this.#minimum > after + 1) report();
    }
  }

  /**
   * A batch in a WAL proves that all earlier ones were complete when the cut measured them; the
   * master's end proves it of all (`hasEnded`).
   */
  #finalize(hasEnded: boolean): void {
    let laterHasBatch = false;
    for (const { number, size } of this.#sizes.toReversed()) {
      const file = this.#deps.get(number);
      if (file === undefined) continue;
      if ((laterHasBatch || hasEnded) && file.seen === size && !file.final) {
        file.final = true;
        const { state } = file.cursor;
        if (laterHasBatch && state.kind === "torn" && state.cause !== "zeros") {
          // A master that was killed and has opened the database again leaves such a WAL.
          this.#report(
            `WAL ${number} ends in half a record (offset ${state.offset}) and a later one holds data`,
            number >= this.#minimum,
          );
        }
      }
      if (file.cursor.batches > 0) laterHasBatch = true;
    }
  }

  #report(gap: string, isLikely: boolean): void {
    if (isLikely) return this.#deps.onGap(gap);
    this.forgetTransactions();
    this.#deps.onPossibleGap(gap);
  }

  #forgetSequences(): void {
    this.#coverage.clear();
    this.forgetTransactions();
  }

  #wentBack(file: WalFile): void {
    this.#forgetSequences();
    this.#deps.onGap(
      `sequence numbers go back in WAL ${file.number}: the database was reopened after losing writes`,
    );
  }
}

/**
 * Adds runs of records that adjoin at once: a bigint for every record would cost more than reading
 * it.
 */
function cover(coverage: SequenceCoverage, wal: number, records: WalRecords): void {
  let start = 0;
  for (let index = 0; index < records.length; index++) {
    const used = records.sequencesUsed(index) ?? 0;
    const next = records.approximateSequence(index) + used;
    if (
      index + 1 < records.length &&
      records.approximateSequence(index + 1) === next &&
      next < 2 ** 53
    )
      continue;
    coverage.add(wal, records.sequence(start), records.sequence(index) + BigInt(used) - 1n);
    start = index + 1;
  }
}
