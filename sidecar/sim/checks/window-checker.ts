import { logKey, snapshotKey } from "../../src/log/format/entry.ts";
import { objectKeysOf, oldestSlotNeeded } from "../../src/log/format/mutable-file-set.ts";
import type { Snapshot } from "../../src/log/format/snapshot.ts";
import type { Slot } from "./slot.ts";
import { storedObjectsOf } from "./reference-file-set.ts";
import { Violation } from "./violation.ts";

/** Largest error of the members' clocks, as a share of the time since the start. */
const DRIFT_MAX = 0.002;

interface Start {
  readonly slot: number;
  readonly oldestSlotNeeded: number;
  readonly keys: ReadonlySet<string>;
}

/** The state before the first entry. */
const EMPTY: Start = { slot: -1, oldestSlotNeeded: 0, keys: new Set() };

/**
 * Checks after every deletion that every moment of the retention window can be restored: from a
 * snapshot before the window, or from the beginning of the log.
 */
export class WindowChecker {
  readonly #windowMs: number;
  readonly #slots: readonly Slot[];
  readonly #starts: Start[] = [EMPTY];
  readonly #deleted = new Set<string>();

  constructor(windowMs: number, slots: readonly Slot[]) {
    this.#windowMs = windowMs;
    this.#slots = slots;
  }

  addSnapshot(snapshot: Snapshot): void {
    const { slot } = snapshot.position;
    this.#starts.push({
      slot,
      oldestSlotNeeded: oldestSlotNeeded(snapshot),
      keys: new Set([snapshotKey(slot), ...objectKeysOf(snapshot)]),
    });
    this.#starts.sort((a, b) => a.slot - b.slot);
  }

  deleted(key: string, who: string, nowMs: number): void {
    if (this.#windowMs === 0) return;
    this.#deleted.add(key);
    const fromMs = nowMs - this.#windowMs + nowMs * DRIFT_MAX;
    const first = this.#slots.findLastIndex(({ atMs }) => atMs <= fromMs);
    if (this.#starts.some((start) => start.slot <= first && this.#reachesEnd(start))) return;
    throw new Violation(
      "WindowIsRestorable",
      `${who} deleted ${key}, and slot ${first} from ${this.#windowMs} ms ago can't be restored any more`,
    );
  }

  #reachesEnd({ slot, oldestSlotNeeded: oldest, keys }: Start): boolean {
    for (const key of keys) if (this.#deleted.has(key)) return false;
    for (let each = oldest; each < this.#slots.length; each++) {
      if (this.#deleted.has(logKey(each))) return false;
    }
    const seen = new Set<unknown>();
    for (const { files } of this.#slots.slice(slot + 1)) {
      if (seen.has(files)) continue;
      seen.add(files);
      for (const file of files.values()) {
        if (storedObjectsOf(file).some(({ key }) => this.#deleted.has(key))) return false;
      }
    }
    return true;
  }
}
