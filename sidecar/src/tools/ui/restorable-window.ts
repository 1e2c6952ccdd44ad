import { messageOf } from "../../base/errors.ts";
import { SNAPSHOT_PREFIX, snapshotKey, type ReadEntry } from "../../log/format/entry.ts";
import { oldestSlotNeeded } from "../../log/format/image.ts";
import type { Snapshot } from "../../log/format/snapshot.ts";
import { isUnusableObject } from "../../log/strays.ts";
import type { ChangesDeps } from "../changes/change-start.ts";
import type { FeedMessage } from "./ui-types.ts";

/** Finds the oldest slot that no trim has marked. Only a trim changes it, so it polls nothing. */
export class RestorableWindow {
  /** Undefined: unknown. */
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

  add({ operations, position }: ReadEntry): void {
    if (position.slot === 0) this.#isOutdated = true;
    for (const operation of operations) {
      if (operation.type !== "trim") continue;
      this.#mark(operation.throughSlot, operation.keys);
      this.#isOutdated = true;
    }
  }

  #mark(throughSlot: number, keys: readonly string[]): void {
    this.#trimmedThrough = Math.max(this.#trimmedThrough, throughSlot);
    for (const key of keys)
      if (key.startsWith(SNAPSHOT_PREFIX) && key > this.#markedKey) this.#markedKey = key;
  }

  /** Call it at the end of the log, when every trim after the newest snapshot was added. */
  refresh(signal: AbortSignal): void {
    if (!this.#isOutdated || this.#isReading) return;
    [this.#isOutdated, this.#isReading] = [false, true];
    void this.#find(signal)
      .catch((error: unknown) => {
        if (!signal.aborted) this.#deps.replica.logger.warn({ err: error }, messageOf(error));
        return undefined;
      })
      .then((oldest) => ([this.oldest, this.#isReading] = [oldest, false]));
  }

  async #find(signal: AbortSignal): Promise<FeedMessage["oldest"]> {
    const { snapshots, replica } = this.#deps;
    const slots = await snapshots.list(signal);
    for await (const { trimmedThrough, trims } of this.#readable(slots.toReversed(), signal)) {
      this.#mark(
        trimmedThrough,
        trims.flatMap(({ keys }) => keys),
      );
      break;
    }
    // A lifecycle rule of the bucket deletes entries without a trim, the oldest first.
    const entryAt = async (slot: number): Promise<ReadEntry | undefined> =>
      slot > this.#trimmedThrough ? await replica.reader.read(slot, signal) : undefined;
    const first = await entryAt(0);
    if (first !== undefined && (slots.length === 0 || (await entryAt(1)) !== undefined))
      return { slot: 0, timeMs: first.header.wallTimeMs };
    const unmarked = slots.filter((slot) => snapshotKey(slot) > this.#markedKey);
    for await (const snapshot of this.#readable(unmarked, signal)) {
      const [{ slot }, needed] = [snapshot.position, oldestSlotNeeded(snapshot)];
      if (needed > slot || (await entryAt(needed)) !== undefined)
        return { slot, timeMs: snapshot.wallTimeMs };
    }
    return undefined;
  }

  async *#readable(slots: readonly number[], signal: AbortSignal): AsyncGenerator<Snapshot> {
    for (const slot of slots) {
      const snapshot = await this.#deps.snapshots.read(slot, signal).catch((error: unknown) => {
        if (!isUnusableObject(error)) throw error;
      });
      if (snapshot !== undefined) yield snapshot;
    }
  }
}
