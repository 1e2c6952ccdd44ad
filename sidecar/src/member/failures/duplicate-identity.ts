import type { ReadEntry, WriterId } from "../../log/format/entry.ts";
import { MetaMasterError } from "../../base/errors.ts";

const CLONE_HINT =
  "The other process is the primary, so leave it running. Stop this member, or give it a name of its own.";

/**
 * Detects another process that writes to the log under this member's name. A single entry may be
 * the late PUT of an earlier run. But a dead process has at most one PUT in flight, so a second
 * entry proves that the process is alive. If this data directory lists that process among its
 * earlier runs, the directory is a clone.
 */
export class DuplicateIdentityDetector {
  readonly #self: WriterId;
  readonly #earlier: ReadonlySet<string>;
  readonly #seen = new Map<string, number>();
  readonly #startedWallMs: number;
  #armedSlot = Infinity;

  constructor(self: WriterId, earlierNonces: readonly string[], startedWallMs: number) {
    this.#startedWallMs = startedWallMs;
    this.#self = self;
    this.#earlier = new Set(earlierNonces);
  }

  /**
   * Turns on detection for the slots after `endSlot`. Call it once the log has been read to its
   * end, because only later entries are certainly newer than this process. The lowest slot wins.
   */
  arm(endSlot: number): void {
    this.#armedSlot = Math.min(this.#armedSlot, endSlot);
  }

  /**
   * Counts an entry that another process wrote under this member's name, and throws
   * `DuplicateIdentity` from the second entry of that process on. Only entries after the slot given
   * to `arm` count, and not those that an earlier run of this data directory wrote before this
   * process started.
   */
  observe(entry: ReadEntry): void {
    const { slot, by, writer: ofEpoch, wallTimeMs } = entry.header;
    const writer = by ?? ofEpoch;
    if (slot <= this.#armedSlot || writer.member !== this.#self.member) return;
    if (writer.nonce === this.#self.nonce) return;

    const isListed = this.#earlier.has(writer.nonce);
    // Old entries of an earlier run may reappear after the bucket had lost them.
    if (isListed && wallTimeMs <= this.#startedWallMs) return;

    const count = (this.#seen.get(writer.nonce) ?? 0) + 1;
    this.#seen.set(writer.nonce, count);
    if (count < 2) return;

    const why = isListed ? " This data directory is a clone of the one that it uses." : "";
    throw new MetaMasterError(
      "DuplicateIdentity",
      `Another process wrote slot ${slot} under this member's name, ${writer.member}.${why}`,
      {
        hint: isListed ? CLONE_HINT : undefined,
        details: { slot, member: writer.member, nonce: writer.nonce, ownNonce: this.#self.nonce },
      },
    );
  }
}
