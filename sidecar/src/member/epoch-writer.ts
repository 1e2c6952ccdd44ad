import { MetaMasterError } from "../base/errors.ts";
import type { Position, WriterId } from "../formats/entry.ts";
import type { Appended, Draft, LogWriter } from "../log/log-types.ts";
import type { FailedMember } from "./failures/failed-terms.ts";

/**
 * The log writer that all parts of a term share (shipper, heartbeats, handover). Reports what
 * became durable, and lets nothing follow a release: the other members would take it for a live
 * primary.
 */
export class EpochWriter implements LogWriter {
  readonly #log: LogWriter;
  readonly #onDurable: (draft: Draft, appended: Appended) => void;
  #released = false;

  constructor(log: LogWriter, onDurable: (draft: Draft, appended: Appended) => void) {
    this.#log = log;
    this.#onDurable = onDurable;
  }

  get epoch(): number {
    return this.#log.epoch;
  }

  get writer(): WriterId {
    return this.#log.writer;
  }

  get position(): Position {
    return this.#log.position;
  }

  get lastSentMs(): number {
    return this.#log.lastSentMs;
  }

  get fenced(): Error | undefined {
    return this.#log.fenced;
  }

  get lastError(): Error | undefined {
    return this.#log.lastError;
  }

  get released(): boolean {
    return this.#released;
  }

  async append(draft: Draft, signal: AbortSignal): Promise<Appended> {
    if (this.#released) {
      throw new MetaMasterError(
        "TermEnded",
        `Epoch ${this.epoch} was released, so no entry may follow.`,
      );
    }
    const appended = await this.#log.append(draft, signal);
    this.#onDurable(draft, appended);
    return appended;
  }

  checkFence(signal: AbortSignal): Promise<void> {
    return this.#log.checkFence(signal);
  }

  announce(to: string, forMs: number, signal: AbortSignal): Promise<Appended> {
    return this.append(handoverDraft("handover", to, forMs), signal);
  }

  /**
   * The last entry of this epoch. From the call on, `append` rejects. `failed`: the members on
   * which the master failed.
   */
  async release(
    to: string,
    reservedMs: number,
    signal: AbortSignal,
    failed: readonly FailedMember[] = [],
  ): Promise<Appended> {
    this.#released = true;
    const draft = handoverDraft("release", to, reservedMs);
    const failures = failed.map((each) => ({ type: "failure" as const, ...each }));
    return await this.#log.append(
      { ...draft, operations: [...draft.operations, ...failures] },
      signal,
    );
  }
}

function handoverDraft(kind: "handover" | "release", to: string, untilMs: number): Draft {
  return { kind, operations: [{ type: "handover", to, untilMs }], sequences: [], more: false };
}
