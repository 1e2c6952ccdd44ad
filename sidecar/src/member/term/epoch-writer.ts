import { MetaMasterError } from "../../base/errors.ts";
import type { Position, WriterId } from "../../log/format/entry.ts";
import type { Appended, Draft, LogWriter } from "../../log/log-types.ts";
import type { PieceQueue, PieceQueueDeps } from "../successor/piece-queue.ts";
import type { FailedMember } from "../rules/failed-terms.ts";

/**
 * The log writer that all parts of a term share (shipper, heartbeats, handover). Reports what
 * became durable, and lets nothing follow a release: the other members would take it for a live
 * primary.
 */
export class EpochWriter implements LogWriter {
  readonly pieces: PieceQueue | undefined;
  readonly #log: LogWriter;
  readonly #onDurable: (draft: Draft, appended: Appended) => void;
  #released = false;
  #hasUndone = false;

  /** `pieces.signal` must last as long as the term. */
  constructor(
    log: LogWriter,
    onDurable: (draft: Draft, appended: Appended) => void,
    pieces?: {
      readonly make: (append: PieceQueueDeps["append"]) => PieceQueue;
      readonly signal: AbortSignal;
    },
  ) {
    this.#log = log;
    this.#onDurable = onDurable;
    this.pieces = pieces?.make(async (draft) => {
      const appended = await log.append(draft, pieces.signal);
      onDurable(draft, appended);
      return appended;
    });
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

  get bodyBytesTarget(): number | undefined {
    return this.#log.bodyBytesTarget;
  }

  get released(): boolean {
    return this.#released;
  }

  async append(draft: Draft, signal: AbortSignal): Promise<Appended> {
    if (this.#released || this.#hasUndone) {
      throw new MetaMasterError(
        "TermEnded",
        `Epoch ${this.epoch} was ${this.#released ? "released" : "ended by an undo"}, so no entry may follow.`,
      );
    }
    // The shipper's files are no longer those of the log.
    this.#hasUndone = draft.operations.at(-1)?.type === "undo";
    const appended = await this.#log.append(this.pieces?.follow(draft) ?? draft, signal);
    this.pieces?.followed(draft);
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
    const whole = { ...draft, operations: [...draft.operations, ...failures] };
    return await this.#log.append(this.pieces?.follow(whole) ?? whole, signal);
  }
}

export function handoverDraft(kind: "handover" | "release", to: string, untilMs: number): Draft {
  return { kind, operations: [{ type: "handover", to, untilMs }], sequences: [], more: false };
}
