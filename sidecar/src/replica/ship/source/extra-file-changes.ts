import type { BlockDigests } from "../../../formats/chunks.ts";
import type { Digest } from "../../../formats/entry.ts";

/** A barrier compares a file of up to this many chunks whole. */
export const COMPARED_CHUNKS_MAX = 128;
/** A barrier compares this many chunks of a larger file that have changed last. */
const RECENT_CHUNKS_MAX = 4;
/**
 * Linux moves the modification time at the first write to a mapped page, and not again until it has
 * written the page back, which it does within 35 s.
 */
const UNSEEN_WRITES_MS = 60_000;
/** The pause between two sweeps of a file. */
const SWEEP_PAUSE_MS = 5_000;
/** After so many plans in a row, a file is shipped although it has changed since the cut. */
const OUTDATED_MAX = 5;

/** What the next plan must compare of a file, even if the file system shows no change. */
export interface Due {
  /** The master has synced the file. */
  isSynced: boolean;
  isWhole: boolean;
  readonly chunks: Set<number>;
}

/** What one epoch has learned about how the master changes one extra file. */
export class FileChanges {
  /** The block digests of chunks that were read, by the chunk's digest. */
  readonly blocks = new Map<Digest, BlockDigests>();
  /** The chunks that have changed last, oldest first. */
  readonly recent = new Set<number>();
  /** The master has written to the file since a cut first had it. */
  isWritten = false;
  /** The last change made the file larger. */
  hasGrown = false;
  /** The master overwrites bytes, beyond marking the header once as a binlog's writer does. */
  isOverwritten = false;
  /** A copy in the log may have bytes that are newer than its cut. */
  wasMixed = false;
  due: Due | undefined;
  /** The first chunk before its header changed. */
  #firstHead: Digest | undefined;
  #outdated = 0;
  #writtenMs = 0;
  #sweep: { index: number; readonly startMs: number } | undefined;

  written(nowMs: number, hasGrown: boolean): void {
    this.hasGrown = hasGrown;
    this.isWritten = true;
    this.#writtenMs = nowMs;
    this.#sweep ??= { index: 0, startMs: nowMs + SWEEP_PAUSE_MS };
  }

  require(): Due {
    return (this.due ??= { isSynced: false, isWhole: false, chunks: new Set() });
  }

  /** Bytes that the log has are different now. `head`: its first chunk, if only block 0 differs. */
  overwritten(head: Digest | undefined): void {
    this.#firstHead ??= head;
    this.isOverwritten ||= head === undefined || head !== this.#firstHead;
  }

  changed(index: number): void {
    this.recent.delete(index);
    this.recent.add(index);
    for (const oldest of this.recent)
      if (this.recent.size > RECENT_CHUNKS_MAX) this.recent.delete(oldest);
  }

  /** The file has changed since the cut. True if it is worth trying again without reading it. */
  postpones(): boolean {
    return this.#outdated + 1 < OUTDATED_MAX && !this.accepts(true);
  }

  /** The file was read. False if it is worth trying again with another cut. */
  accepts(isOutdated: boolean): boolean {
    this.#outdated = isOutdated ? this.#outdated + 1 : 0;
    if (isOutdated && this.#outdated < OUTDATED_MAX) return false;
    this.wasMixed ||= isOutdated;
    return true;
  }

  /**
   * Makes up to `limit` of the file's `count` chunks due, and returns how many. The sweeps end with
   * one that begins when no write can be unseen any more.
   */
  sweep(count: number, limit: number, nowMs: number): number {
    const sweep = this.#sweep;
    if (sweep === undefined || nowMs < sweep.startMs) return 0;
    const from = sweep.index;
    for (; sweep.index < Math.min(count, from + limit); sweep.index++)
      this.require().chunks.add(sweep.index);
    if (sweep.index >= count) {
      const isLast = sweep.startMs >= this.#writtenMs + UNSEEN_WRITES_MS;
      this.#sweep = isLast ? undefined : { index: 0, startMs: nowMs + SWEEP_PAUSE_MS };
    }
    return sweep.index - from;
  }
}
