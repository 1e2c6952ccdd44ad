/** With more separate ranges in a WAL the oldest are forgotten, which can only cause gaps. */
const RANGES_MAX = 10_000;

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
  /** The rows are in no older WAL. */
  readonly oldestWal: number;
  /** `flush`: a table begins and ends with them. `compaction`: it may have any older rows too. */
  readonly of: "flush" | "compaction" | "manifest";
  /** Those that the MANIFEST has in tables. They tell where the deleted WALs ended. */
  readonly flushed: readonly SequenceRange[];
}

export interface KnownSequences {
  /** The WALs of the image, oldest first. */
  readonly wals: readonly WalCoverage[];
  /** Those of ingestions that are reported as gaps. */
  readonly ingested: readonly SequenceRange[];
  /** The last one of the database in the log's headers. */
  readonly lastInLog: number;
}

/**
 * The answer depends only on the files of the image, so it is the same for a reader that has just
 * started. That is why `SequenceCoverage`, which remembers deleted WALs, can't be used here.
 */
export function isCovered(wanted: NewSequences, known: KnownSequences): boolean {
  const wals = known.wals.filter(({ number }) => number >= wanted.oldestWal);
  const ranges = rangesOf(wals, known);
  const isInFlushed = (sequence: number): boolean =>
    ranges.some(({ first, last, isFlushed }) => isFlushed && first <= sequence && sequence <= last);
  if (wanted.of === "flush" && (isInFlushed(wanted.first) || isInFlushed(wanted.last)))
    return false;
  let next = wanted.first;
  // A flush merges operands into the newest one, so a table may have rows before its first number.
  if (wanted.of === "compaction" || wals.some(({ hasMerges }) => hasMerges)) {
    const older = known.wals.filter(({ number }) => number < wanted.oldestWal);
    const before = rangesOf(older, known).at(-1)?.last ?? flushedBefore(ranges[0], wanted);
    next = Math.min(next, before + 1);
  }
  for (const { first, last } of [...ranges, ...known.ingested].toSorted(byFirst))
    if (first <= next && next <= last) next = last + 1;
  return next > wanted.last;
}

/**
 * The number of rows of a commit is unknown once the WAL of its prepare record is deleted. It then
 * covers all numbers up to the next batch. RocksDB has flushed those rows before the deletion.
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
    if (commit === undefined || known.wals.some(({ number }) => number === commit.preparedIn))
      return { first, last, isFlushed: false };
    const next = all[index + 1]?.first ?? known.lastInLog + 1;
    return { first, last: next - 1, isFlushed: commit.isAlone };
  });
}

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
