import type { Clock } from "../base/clock.ts";
import { MetaMasterError, hasCode, isKind } from "../base/errors.ts";
import type { Bucket } from "../bucket/bucket.ts";
import { logKey, type Position, type ReadEntry } from "./format/entry.ts";
import { readIdentity } from "./cluster-identity.ts";
import { readUnlessDamaged } from "./log-positions.ts";
import type { ClusterIdentity, LogReader } from "./log-types.ts";

/** A check is two requests. A reader that waits at the end polls twenty times in this time. */
const SILENCE_MS = 10_000;

export interface HistoryCheckDeps {
  readonly reader: LogReader;
  readonly bucket: Bucket;
  readonly clock: Pick<Clock, "monotonicMs">;
}

/**
 * Reads the log for all commands, and notices if it is deleted or replaced. An empty slot looks the
 * same at the end of the log and in a prefix that was emptied, so it counts as the end only while
 * the bucket still has this log. Otherwise every method throws `HistoryReplaced` (invalid). Members
 * have `DeletionCheck` instead.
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

  async next(position: Position, signal: AbortSignal): Promise<ReadEntry | undefined> {
    const { reader, clock } = this.#deps;
    const entry = this.#remember(await this.#explained(reader.next(position, signal)));
    if (entry === undefined && clock.monotonicMs() - this.#seenMs >= SILENCE_MS)
      await this.check(signal);
    return entry;
  }

  async read(slot: number, signal: AbortSignal): Promise<ReadEntry | undefined> {
    return this.#remember(await this.#explained(this.#deps.reader.read(slot, signal)));
  }

  /** The check comes last, so that it covers the listing. It also explains a seeming gap. */
  async findGap(slot: number, signal: AbortSignal): Promise<"trimmed" | undefined> {
    try {
      return await this.#explained(this.#deps.reader.findGap(slot, signal));
    } finally {
      await this.check(signal);
    }
  }

  async check(signal: AbortSignal): Promise<void> {
    const startedMs = this.#deps.clock.monotonicMs();
    const found = await this.#identity(signal);
    if (found !== undefined && (found.uid !== this.cluster.uid || found.hasBackups === true))
      throw this.#replaced(`it belongs to a cluster that was founded at ${found.createdAt}`);
    if (!(await this.#explained(this.#hasLog(found !== undefined, signal)))) {
      throw this.#replaced(
        found === undefined
          ? "it was emptied"
          : `it was rolled back to before slot ${this.#last?.position.slot}`,
      );
    }
    this.#seenMs = startedMs;
  }

  /** A primary stores a lost or damaged `cluster.json` again, so that alone is no other log. */
  async #identity(signal: AbortSignal): Promise<ClusterIdentity | undefined> {
    try {
      return await readIdentity(this.#deps.bucket, signal);
    } catch (error) {
      if (isKind(error, "corrupt") || hasCode(error, "BucketEncryptionKeyMissing"))
        return undefined;
      throw error;
    }
  }

  /** The size stands for the entry, which may have 8 MiB. The next entry proves the chain. */
  async #hasLog(hasIdentity: boolean, signal: AbortSignal): Promise<boolean> {
    const { reader, bucket } = this.#deps;
    const last = this.#last;
    // The first claim is never trimmed.
    if (last === undefined)
      return hasIdentity || (await readUnlessDamaged(reader, 0, signal)) !== undefined;
    const { slot } = last.position;
    if ((await bucket.head(logKey(slot), { signal })) === last.size) return true;
    if (!hasIdentity) return false;
    // A trim or a loss may have taken the entry, while the log continues.
    if ((await reader.findGap(slot + 1, signal)) === "trimmed") return true;
    return (await reader.next(last.position, signal)) !== undefined;
  }

  #remember(entry: ReadEntry | undefined): ReadEntry | undefined {
    if (entry !== undefined && entry.position.slot > (this.#last?.position.slot ?? -1)) {
      this.#last = { position: entry.position, size: entry.size };
      this.#seenMs = this.#deps.clock.monotonicMs();
    }
    return entry;
  }

  /** The reader's own errors give advice for a member. */
  async #explained<T>(reading: Promise<T>): Promise<T> {
    try {
      return await reading;
    } catch (error) {
      if (!hasCode(error, "ForeignCluster")) throw error;
      throw this.#replaced("it belongs to another cluster", error);
    }
  }

  #replaced(why: string, cause?: unknown): MetaMasterError {
    const { url } = this.#deps.bucket;
    return new MetaMasterError(
      "HistoryReplaced",
      `${url} no longer holds the log that this command was reading: ${why}.`,
      { cause, details: { cluster: this.cluster.uid, slot: this.#last?.position.slot } },
    );
  }
}
