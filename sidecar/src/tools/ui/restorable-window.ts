import { messageOf } from "../../base/errors.ts";
import { SNAPSHOT_PREFIX, snapshotKey, type ReadEntry } from "../../log/format/entry.ts";
import { oldestSlotNeeded } from "../../log/format/mutable-file-set.ts";
import type { Snapshot } from "../../log/format/snapshot.ts";
import { isUnusableObject } from "../../log/strays.ts";
import type { ChangesDeps } from "../changes/change-start.ts";
import type { FeedMessage } from "./ui-types.ts";

/**
 * Tracks the oldest slot to which the cluster can still be restored. That slot advances with a
 * trim, an operation in the log that marks old entries and snapshots for deletion. So this class
 * reads the bucket again after each trim, and doesn't poll.
 */
export class RestorableWindow {
  /** The oldest restorable slot and its time, or undefined if that is unknown. */
  oldest: FeedMessage["oldest"];
  readonly #deps: ChangesDeps;
  #trimmedThrough = -1;
  /** The newest snapshot that a trim has marked. Trims mark the oldest first. */
  #markedKey = "";
  #isOutdated = true;
  #isReading = false;

  constructor(deps: ChangesDeps) {
    this.#deps = deps;
  }

  /** Records the trims in a log entry. After a trim or slot 0, `refresh` recomputes `oldest`. */
  add({ operations, position }: ReadEntry): void {
    if (position.slot === 0) this.#isOutdated = true;
    for (const operation of operations) {
      if (operation.type !== "trim") continue;
      this.#recordTrim(operation.throughSlot, operation.keys);
      this.#isOutdated = true;
    }
  }

  /** Records that the entries through `throughSlot` and the snapshots among `keys` are trimmed. */
  #recordTrim(throughSlot: number, keys: readonly string[]): void {
    this.#trimmedThrough = Math.max(this.#trimmedThrough, throughSlot);
    for (const key of keys) {
      if (key.startsWith(SNAPSHOT_PREFIX) && key > this.#markedKey) this.#markedKey = key;
    }
  }

  /**
   * Starts to recompute `oldest` from the bucket in the background, if it is outdated and no search
   * is running. A failure is logged and makes `oldest` unknown, and the search is not repeated
   * before the next trim. Call this at the end of the log, when `add` has seen every trim after the
   * newest snapshot.
   */
  refresh(signal: AbortSignal): void {
    if (!this.#isOutdated || this.#isReading) return;

    this.#isOutdated = false;
    this.#isReading = true;
    void this.#updateOldest(signal);
  }

  /**
   * Searches the bucket for the oldest restorable slot, and stores it in `oldest`. If that fails,
   * logs the error and sets `oldest` to undefined.
   */
  async #updateOldest(signal: AbortSignal): Promise<void> {
    this.oldest = await this.#find(signal).catch((error: unknown) => {
      if (!signal.aborted) this.#deps.replica.logger.warn({ err: error }, messageOf(error));
      return undefined;
    });
    this.#isReading = false;
  }

  /**
   * Reads the bucket and returns the oldest restorable slot: 0 if the log still has its beginning,
   * or else the oldest untrimmed snapshot whose entries still exist, or else undefined. Also
   * records the trims that the newest snapshot lists.
   */
  async #find(signal: AbortSignal): Promise<FeedMessage["oldest"]> {
    const { snapshots, replica } = this.#deps;
    const slots = await snapshots.list(signal);
    // Only the newest readable snapshot is needed for the earlier trims.
    for await (const { trimmedThrough, trims } of this.#readSnapshots(slots.toReversed(), signal)) {
      this.#recordTrim(
        trimmedThrough,
        trims.flatMap(({ keys }) => keys),
      );
      break;
    }

    // Check that the entries exist, because a lifecycle rule of the bucket may delete them without
    // a trim, the oldest first.
    const entryAt = async (slot: number): Promise<ReadEntry | undefined> =>
      slot > this.#trimmedThrough ? await replica.reader.read(slot, signal) : undefined;
    const first = await entryAt(0);
    if (first !== undefined && (slots.length === 0 || (await entryAt(1)) !== undefined)) {
      return { slot: 0, timeMs: first.header.wallTimeMs };
    }

    const unmarked = slots.filter((slot) => snapshotKey(slot) > this.#markedKey);
    for await (const snapshot of this.#readSnapshots(unmarked, signal)) {
      const { slot } = snapshot.position;
      const needed = oldestSlotNeeded(snapshot);
      if (needed > slot || (await entryAt(needed)) !== undefined) {
        return { slot, timeMs: snapshot.wallTimeMs };
      }
    }
    return undefined;
  }

  /** Reads and yields the snapshots at these slots, and skips missing or unusable ones. */
  async *#readSnapshots(slots: readonly number[], signal: AbortSignal): AsyncGenerator<Snapshot> {
    for (const slot of slots) {
      const snapshot = await this.#deps.snapshots.read(slot, signal).catch((error: unknown) => {
        if (!isUnusableObject(error)) throw error;
      });
      if (snapshot !== undefined) yield snapshot;
    }
  }
}
