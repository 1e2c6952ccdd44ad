import type { Clock } from "../base/clock.ts";
import { MetaMasterError, hasCode, isKind } from "../base/errors.ts";
import type { Bucket } from "../bucket/bucket.ts";
import { logKey, type Position, type ReadEntry } from "./format/entry.ts";
import { readIdentity } from "./cluster-identity.ts";
import { readUnlessDamaged } from "./log-positions.ts";
import type { ClusterIdentity, LogReader } from "./log-types.ts";

/**
 * How long `next` may find nothing before it checks the log. A check costs two requests, while a
 * reader that waits at the end polls twenty times in this period.
 */
const SILENCE_MS = 10_000;

export interface HistoryCheckDeps {
  readonly reader: LogReader;
  readonly bucket: Bucket;
  readonly clock: Pick<Clock, "monotonicMs">;
}

/**
 * The log reader of the command-line tools, which notices if the log is deleted or replaced. An
 * empty slot looks the same at the end of the log and in a prefix that was emptied, so it counts as
 * the end only while the bucket still has this log. Otherwise the methods throw `HistoryReplaced`
 * (invalid). Members use `DeletionCheck` instead.
 */
export class HistoryCheck implements LogReader {
  readonly cluster: ClusterIdentity;
  readonly #deps: HistoryCheckDeps;
  /** The newest entry that was read. */
  #last: Pick<ReadEntry, "position" | "size"> | undefined;
  /** When a check or a new entry last showed that the log is there. */
  #seenMs: number;

  constructor(deps: HistoryCheckDeps) {
    this.cluster = deps.reader.cluster;
    this.#deps = deps;
    this.#seenMs = deps.clock.monotonicMs();
  }

  /**
   * Reads the entry after `position`, or returns undefined if that slot is empty. After 10 s
   * without a new entry it also runs `check`, which throws if the log was replaced.
   */
  async next(position: Position, signal: AbortSignal): Promise<ReadEntry | undefined> {
    const { reader, clock } = this.#deps;
    const entry = this.#remember(await this.#translateErrors(reader.next(position, signal)));
    if (entry === undefined && clock.monotonicMs() - this.#seenMs >= SILENCE_MS) {
      await this.check(signal);
    }
    return entry;
  }

  /**
   * Reads the entry in `slot`, or returns undefined if it is empty. Remembers the newest entry for
   * later checks.
   */
  async read(slot: number, signal: AbortSignal): Promise<ReadEntry | undefined> {
    return this.#remember(await this.#translateErrors(this.#deps.reader.read(slot, signal)));
  }

  /**
   * Tells whether an empty slot was trimmed or is the end of the log (undefined), and then runs
   * `check`. The check comes last, so that it covers the listing. If the log was replaced,
   * `HistoryReplaced` takes the place of any error about a gap.
   */
  async findGap(slot: number, signal: AbortSignal): Promise<"trimmed" | undefined> {
    try {
      return await this.#translateErrors(this.#deps.reader.findGap(slot, signal));
    } finally {
      await this.check(signal);
    }
  }

  /**
   * Checks that the bucket still has the log that was read so far, and records the time. Throws
   * `HistoryReplaced` (invalid) if the prefix was emptied, rolled back or taken by another
   * cluster.
   */
  async check(signal: AbortSignal): Promise<void> {
    const startedMs = this.#deps.clock.monotonicMs();
    const found = await this.#readIdentity(signal);
    if (found !== undefined && (found.uid !== this.cluster.uid || found.hasBackups === true)) {
      throw this.#replacedError(
        `it belongs to a cluster that was initialized at ${found.createdAt}`,
      );
    }

    if (!(await this.#translateErrors(this.#hasLog(found !== undefined, signal)))) {
      throw this.#replacedError(
        found === undefined
          ? "it was emptied"
          : `it was rolled back to before slot ${this.#last?.position.slot}`,
      );
    }
    this.#seenMs = startedMs;
  }

  /**
   * Reads `cluster.json`, or returns undefined if it is missing or damaged. That alone doesn't mean
   * that the log was replaced, because a primary stores the object again.
   */
  async #readIdentity(signal: AbortSignal): Promise<ClusterIdentity | undefined> {
    try {
      return await readIdentity(this.#deps.bucket, signal);
    } catch (error) {
      if (isKind(error, "corrupt") || hasCode(error, "BucketEncryptionKeyMissing")) {
        return undefined;
      }
      throw error;
    }
  }

  /**
   * Asks the bucket whether it still has the newest entry that was read, or a log that continues
   * after it. Only the entry's size is compared, because it may have 8 MiB. The next entry verifies
   * the chain of digests anyway. A log that continues counts only with `hasIdentity`, which says
   * that `cluster.json` was found. If no entry was read yet, `hasIdentity` or an object in slot 0
   * is enough.
   */
  async #hasLog(hasIdentity: boolean, signal: AbortSignal): Promise<boolean> {
    const { reader, bucket } = this.#deps;
    const last = this.#last;
    // The first claim is never trimmed.
    if (last === undefined) {
      return hasIdentity || (await readUnlessDamaged(reader, 0, signal)) !== undefined;
    }

    const { slot } = last.position;
    if ((await bucket.head(logKey(slot), { signal })) === last.size) return true;
    if (!hasIdentity) return false;
    // A trim or a loss may have taken the entry, while the log continues.
    if ((await reader.findGap(slot + 1, signal)) === "trimmed") return true;
    return (await reader.next(last.position, signal)) !== undefined;
  }

  /** Records the entry and the current time if it is the newest entry so far. Returns `entry`. */
  #remember(entry: ReadEntry | undefined): ReadEntry | undefined {
    if (entry !== undefined && entry.position.slot > (this.#last?.position.slot ?? -1)) {
      this.#last = { position: entry.position, size: entry.size };
      this.#seenMs = this.#deps.clock.monotonicMs();
    }
    return entry;
  }

  /**
   * Awaits a read, and turns `ForeignCluster` into `HistoryReplaced`. The original error has advice
   * for a member, which doesn't fit a command.
   */
  async #translateErrors<T>(reading: Promise<T>): Promise<T> {
    try {
      return await reading;
    } catch (error) {
      if (!hasCode(error, "ForeignCluster")) throw error;
      throw this.#replacedError("it belongs to another cluster", error);
    }
  }

  #replacedError(why: string, cause?: unknown): MetaMasterError {
    const { url } = this.#deps.bucket;
    return new MetaMasterError(
      "HistoryReplaced",
      `${url} no longer holds the log that this command was reading: ${why}.`,
      { cause, details: { cluster: this.cluster.uid, slot: this.#last?.position.slot } },
    );
  }
}
