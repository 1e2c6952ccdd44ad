import type { ReadEntry, WriterId } from "../../log/format/entry.ts";
import { MetaMasterError } from "../../base/errors.ts";

const CLONE_HINT =
  "The other process is the primary, so leave it running. Stop this member, or give it a name of its own.";

/**
 * Detects another process that writes under this member's name. A single entry may be the late put
 * of an earlier run. But a dead process has at most one put in flight, so the second entry proves a
 * live one. If the data directory lists that run, the directory is a clone.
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

  /** Call this once the log was read to its end: later entries are newer than our start. */
  arm(endSlot: number): void {
    this.#armedSlot = Math.min(this.#armedSlot, endSlot);
  }

  /** Throws `DuplicateIdentity`. */
  observe(entry: ReadEntry): void {
    const { slot, by, writer: ofEpoch, wallTimeMs } = entry.header;
    const writer = by ?? ofEpoch;
    if (slot <= this.#armedSlot || writer.member !== this.#self.member) return;
    if (writer.nonce === this.#self.nonce) return;
    const isListed = this.#earlier.has(writer.nonce);
    // Entries that the store had lost may come back.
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
