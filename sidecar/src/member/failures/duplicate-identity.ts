import type { ReadEntry, WriterId } from "../../formats/entry.ts";
import { MetaMasterError } from "../../base/errors.ts";

/**
 * Detects another process that writes under this member's name. A single foreign entry may be the
 * late put of an earlier run, unknown after the data directory was wiped. But a dead process has at
 * most one put in flight, so the second entry proves a live one.
 */
export class DuplicateIdentityDetector {
  readonly #self: WriterId;
  readonly #earlier: ReadonlySet<string>;
  readonly #seen = new Map<string, number>();
  #armed = false;

  constructor(self: WriterId, earlierNonces: readonly string[]) {
    this.#self = self;
    this.#earlier = new Set(earlierNonces);
  }

  /** Call this once the log was read to its end: later entries are newer than our start. */
  arm(): void {
    this.#armed = true;
  }

  /** Throws `DuplicateIdentity`. */
  observe(entry: ReadEntry): void {
    const { slot, by, writer: ofEpoch } = entry.header;
    const writer = by ?? ofEpoch;
    if (!this.#armed || writer.member !== this.#self.member) return;
    if (writer.nonce === this.#self.nonce || this.#earlier.has(writer.nonce)) return;
    const count = (this.#seen.get(writer.nonce) ?? 0) + 1;
    this.#seen.set(writer.nonce, count);
    if (count < 2) return;
    throw new MetaMasterError(
      "DuplicateIdentity",
      `Another process wrote slot ${slot} under this member's name, ${writer.member}.`,
      { details: { slot, member: writer.member, nonce: writer.nonce, ownNonce: this.#self.nonce } },
    );
  }
}
