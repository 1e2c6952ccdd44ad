import type { BlockDigests } from "../../../log/format/chunks.ts";
import type { Digest } from "../../../log/format/entry.ts";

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
  /** The master has overwritten bytes that the log had. */
  isOverwritten = false;
  /** A copy in the log may have bytes that are newer than its cut. */
  wasMixed = false;
  /** At the file's last change, the library's list had all writes to it. */
  isListed = false;
  due: Due | undefined;
  /** The last change made the file larger, and the sweeps since then have not ended. */
  #hasGrown = false;
  /** `isListed`, and a plan has shipped what the barriers before the list may have missed. */
  #isShippedByList = false;
  /** A plan after the first copy had no list for the master's writes. */
  #wasUnlisted = false;
  #writtenMs = 0;
  #sweep: { index: number; readonly startMs: number } | undefined;

  written(nowMs: number, hasGrown: boolean): void {
    this.#hasGrown = hasGrown;
    this.isWritten = true;
    this.#writtenMs = nowMs;
    this.#sweep ??= { index: 0, startMs: nowMs + SWEEP_PAUSE_MS };
  }

  get writtenMs(): number {
    return this.#writtenMs;
  }

  /** Not so for a file that has only grown, once a sweep has followed its last write. */
  get mayHaveUnseenWrites(): boolean {
    return this.isWritten && (this.isOverwritten || this.#sweep !== undefined);
  }

  require(): Due {
    return (this.due ??= { isSynced: false, isWhole: false, chunks: new Set() });
  }

  /**
   * If so, a barrier without a list compares only a part of the file's `count` chunks. Growth
   * doesn't show that the other bytes are the same: a B-tree grows and changes at once.
   */
  isTooLarge(count: number): boolean {
    return (
      !this.#isShippedByList &&
      count > COMPARED_CHUNKS_MAX &&
      (this.#hasGrown || this.isOverwritten)
    );
  }

  /** Whether the status names the file. No barrier has missed a write before a plan lacks a list. */
  isUnprotected(count: number): boolean {
    return this.#wasUnlisted && this.isTooLarge(count);
  }

  /** The first plan without a list compares everything: the status doesn't name the file yet. */
  listed(isListed: boolean, isFirstCopy = false): void {
    if (this.isListed && !isListed) this.require().isWhole = true;
    this.isListed = isListed;
    this.#isShippedByList &&= isListed;
    this.#wasUnlisted ||= !isListed && !isFirstCopy && (this.isWritten || this.isOverwritten);
  }

  /** `isMissed`: the file was gone before the plan could read it. */
  shipped(isMissed: boolean): void {
    this.due = undefined;
    if (!isMissed) this.#isShippedByList = this.isListed;
  }

  changed(index: number): void {
    this.recent.delete(index);
    this.recent.add(index);
    for (const oldest of this.recent)
      if (this.recent.size > RECENT_CHUNKS_MAX) this.recent.delete(oldest);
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
      if (isLast) this.#hasGrown = false;
      this.#sweep = isLast ? undefined : { index: 0, startMs: nowMs + SWEEP_PAUSE_MS };
    }
    return sweep.index - from;
  }
}

/**
 * The files that are compared whole once the master has ended, while writes wait. Lists rarely miss
 * a write, so listed files share one limit, newest first.
 */
export function comparedAtEnd(
  files: readonly { readonly changes: FileChanges; readonly chunks: number }[],
): FileChanges[] {
  const compared: FileChanges[] = [];
  let listedChunks = 0;
  const newestFirst = files.toSorted((a, b) => b.changes.writtenMs - a.changes.writtenMs);
  for (const { changes, chunks } of newestFirst) {
    if (!changes.mayHaveUnseenWrites) continue;
    if (changes.isListed && listedChunks + chunks > COMPARED_CHUNKS_MAX) continue;
    if (changes.isListed) listedChunks += chunks;
    compared.push(changes);
  }
  return compared;
}
