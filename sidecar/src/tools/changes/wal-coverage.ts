/**
 * Detects writes that bypassed the WAL, which the change stream can't show. Such writes still use
 * sequence numbers. So if a new table spans numbers that no batch in a WAL has used, the stream may
 * have missed rows, and reports a gap.
 */

/**
 * How many separate ranges a WAL keeps at least. Forgetting older ones can only cause needless
 * gaps.
 */
const RANGES_MAX = 10_000;

/** An inclusive range of RocksDB's sequence numbers. */
export interface SequenceRange {
  readonly first: number;
  last: number;
}

/** A batch that commits a transaction of an older WAL. */
export interface LateCommit {
  /** The oldest WAL with a prepare record, or -1 if one was not found. */
  readonly preparedIn: number;
  /** The batch has no other rows. */
  readonly isAlone: boolean;
}

interface BatchRange extends SequenceRange {
  readonly commit?: LateCommit | undefined;
}

/** The sequence numbers that the batches of one WAL use. */
export class WalCoverage {
  readonly number: number;
  readonly ranges: BatchRange[] = [];
  hasMerges = false;

  constructor(number: number) {
    this.number = number;
  }

  /**
   * Records the sequence numbers of a batch. An empty range is ignored and an adjacent one is
   * merged, except for a batch that commits a transaction of an older WAL (`commit`). With too many
   * ranges the oldest are dropped.
   */
  add(first: number, last: number, commit: LateCommit | undefined): void {
    if (commit === undefined) {
      if (last < first) return;
      const before = this.ranges.at(-1);
      if (before?.last === first - 1 && before.commit === undefined) {
        before.last = last;
        return;
      }
    }

    this.ranges.push({ first, last, commit });
    if (this.ranges.length > 2 * RANGES_MAX) this.ranges.splice(0, RANGES_MAX);
  }
}

/** Sequence numbers in new tables. The stream has shown their rows only if WALs have them. */
export interface NewSequences extends SequenceRange {
  /** The number of the oldest WAL that can have the rows. */
  readonly oldestWal: number;
  /**
   * Where the numbers come from:
   *
   * - `flush`: they are the first and the last one of a table.
   * - `compaction`: the table may have any older rows too.
   * - `manifest`: they were used between the end of one MANIFEST and the start of the next.
   */
  readonly of: "flush" | "compaction" | "manifest";
  /**
   * The sequence numbers that the MANIFEST has in tables. They tell where the deleted WALs ended.
   */
  readonly flushed: readonly SequenceRange[];
}

/** The sequence numbers that the stream has accounted for. */
export interface KnownSequences {
  /** The WALs of the file set, oldest first. */
  readonly wals: readonly WalCoverage[];
  /** The sequence numbers of ingested tables, which are reported as gaps anyway. */
  readonly ingested: readonly SequenceRange[];
  /** The database's last sequence number according to the log's headers. */
  readonly lastInLog: number;
}

/**
 * Whether WALs or known ingestions account for all the `wanted` sequence numbers of new tables. If
 * not, the stream may have missed writes.
 *
 * The answer depends only on the files that currently exist, so it is the same for a reader that
 * has just started. That is why `SequenceCoverage`, which remembers deleted WALs, can't be used
 * here.
 */
export function isCovered(wanted: NewSequences, known: KnownSequences): boolean {
  const wals = known.wals.filter(({ number }) => number >= wanted.oldestWal);
  const ranges = rangesOf(wals, known);
  const isInFlushed = (sequence: number): boolean =>
    ranges.some(({ first, last, isFlushed }) => isFlushed && first <= sequence && sequence <= last);
  if (wanted.of === "flush" && (isInFlushed(wanted.first) || isInFlushed(wanted.last))) {
    return false;
  }

  let next = wanted.first;
  // A flush merges operands into the newest one, so a table may have rows before its first number.
  if (wanted.of === "compaction" || wals.some(({ hasMerges }) => hasMerges)) {
    const older = known.wals.filter(({ number }) => number < wanted.oldestWal);
    const before = rangesOf(older, known).at(-1)?.last ?? flushedBefore(ranges[0], wanted);
    next = Math.min(next, before + 1);
  }

  for (const { first, last } of [...ranges, ...known.ingested].toSorted(byFirst)) {
    if (first <= next && next <= last) next = last + 1;
  }
  return next > wanted.last;
}

/**
 * Returns the ranges of sequence numbers that the batches of `wals` use.
 *
 * The number of rows of a commit is unknown once the WAL with its prepare record is deleted. Its
 * range then extends to the next batch. RocksDB has flushed those rows before the deletion, so the
 * range has `isFlushed` if the batch has no other rows.
 */
function rangesOf(
  wals: readonly WalCoverage[],
  known: KnownSequences,
): (SequenceRange & { readonly isFlushed: boolean })[] {
  const all = known.wals.flatMap(({ ranges }) => ranges);
  const wanted = new Set(wals.flatMap(({ ranges }) => ranges));
  return all.flatMap((range, index) => {
    if (!wanted.has(range)) return [];
    const { first, last, commit } = range;
    if (commit === undefined || known.wals.some(({ number }) => number === commit.preparedIn)) {
      return { first, last, isFlushed: false };
    }
    const next = all[index + 1]?.first ?? known.lastInLog + 1;
    return { first, last: next - 1, isFlushed: commit.isAlone };
  });
}

/**
 * Returns the highest flushed sequence number before `firstInWal`, or of all if that is undefined.
 * Returns 0 if there is none.
 */
function flushedBefore(firstInWal: SequenceRange | undefined, { flushed }: NewSequences): number {
  const limit = (firstInWal?.first ?? Infinity) - 1;
  return flushed.reduce(
    (end, { first, last }) => (first <= limit ? Math.max(end, Math.min(last, limit)) : end),
    0,
  );
}

function byFirst(left: SequenceRange, right: SequenceRange): number {
  return left.first - right.first;
}
