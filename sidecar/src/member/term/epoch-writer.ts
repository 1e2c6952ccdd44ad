import { assert } from "../../base/assert.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Position, WriterId } from "../../log/format/entry.ts";
import type { Appended, Draft, LogWriter } from "../../log/log-types.ts";
import type { PieceQueue, PieceQueueDeps } from "../successor/piece-queue.ts";
import type { FailedMember } from "../rules/failed-terms.ts";

/**
 * The log writer that all parts of a term share, such as the shipper, heartbeats and the handover.
 * It reports which entries became durable. It also lets no entry follow a release, because the
 * other members would take that entry as a sign of a live primary.
 */
export class EpochWriter implements LogWriter {
  /**
   * The queue of pieces, which are chunks of WAL that go to the tails first and to the log later.
   */
  readonly pieces: PieceQueue | undefined;
  readonly #log: LogWriter;
  readonly #onDurable: (draft: Draft, appended: Appended) => void;
  readonly #onError: (error: unknown) => void;
  #position: Position;
  #released = false;
  #hasUndone = false;

  /**
   * Wraps `log`, and calls `onDurable` after each appended entry except the release. `term.signal`
   * must last as long as the term. `term.onError` gets the error of each failed append, because
   * many callers ignore it.
   */
  constructor(
    log: LogWriter,
    onDurable: (draft: Draft, appended: Appended) => void,
    term?: {
      readonly onError: (error: unknown) => void;
      readonly makePieces: (append: PieceQueueDeps["append"]) => PieceQueue;
      readonly signal: AbortSignal;
    },
  ) {
    this.#log = log;
    this.#position = log.position;
    this.#onDurable = onDurable;
    this.#onError = term?.onError ?? (() => undefined);
    this.pieces = term?.makePieces((draft) =>
      this.#store(draft, term.signal, (appended) => onDurable(draft, appended)),
    );
  }

  get epoch(): number {
    return this.#log.epoch;
  }

  /** Returns the member name and process nonce under which the entries are written. */
  get writer(): WriterId {
    return this.#log.writer;
  }

  /**
   * Returns the position of the last entry whose append has succeeded. The log writer's own
   * position advances earlier, before it knows that the cluster still exists (rule 20 in
   * docs/protocol.md).
   */
  get position(): Position {
    return this.#position;
  }

  /** Returns when the last durable entry was sent (monotonic). */
  get lastSentMs(): number {
    return this.#log.lastSentMs;
  }

  /** Returns the error that has fenced this writer, or undefined if it may still append. */
  get fenced(): Error | undefined {
    return this.#log.fenced;
  }

  /** Returns why the current entry is not durable yet, or undefined if no attempt has failed. */
  get lastError(): Error | undefined {
    return this.#log.lastError;
  }

  /**
   * Returns the size that the body of an entry should have at most on the current link, if known.
   */
  get bodyBytesTarget(): number | undefined {
    return this.#log.bodyBytesTarget;
  }

  /** Returns whether `release` has been called, even if the release is not durable yet. */
  get released(): boolean {
    return this.#released;
  }

  /**
   * Appends an entry after any queued pieces, and calls `onDurable` once it is in the log. Rejects
   * with `TermEnded` after a release or an undo.
   */
  async append(draft: Draft, signal: AbortSignal): Promise<Appended> {
    if (this.#released || this.#hasUndone) {
      const how = this.#released ? "released" : "ended by an undo";
      throw new MetaMasterError(
        "TermEnded",
        `Epoch ${this.epoch} was ${how}, so no entry may follow.`,
      );
    }

    // Only the release may follow an undo, because the shipper's files no longer match the log.
    this.#hasUndone = draft.operations.at(-1)?.type === "undo";
    return await this.#storeInOrder(draft, signal, (appended) => this.#onDurable(draft, appended));
  }

  /** Like `#store`, but after all pieces so far. */
  #storeInOrder(
    draft: Draft,
    signal: AbortSignal,
    onStored?: (appended: Appended) => void,
  ): Promise<Appended> {
    const store = (whole: Draft): Promise<Appended> => this.#store(whole, signal, onStored);
    return this.pieces?.appendInOrder(draft, store, signal) ?? store(draft);
  }

  /** Appends an entry to the log, and calls `onStored`. Reports any error before it rejects. */
  async #store(
    draft: Draft,
    signal: AbortSignal,
    onStored?: (appended: Appended) => void,
  ): Promise<Appended> {
    try {
      const appended = await this.#log.append(draft, signal);
      assert(appended.header.epoch === this.epoch, "a term has written an entry of another epoch");
      this.#position = appended.position;
      onStored?.(appended);
      return appended;
    } catch (error) {
      this.#onError(error);
      throw error;
    }
  }

  /** Checks in the bucket whether another member has taken the next slot, and rejects if so. */
  checkFence(signal: AbortSignal): Promise<void> {
    return this.#log.checkFence(signal);
  }

  /**
   * Appends a `handover` entry, which says that this primary will hand over to `to` within `forMs`.
   */
  announce(to: string, forMs: number, signal: AbortSignal): Promise<Appended> {
    return this.append(handoverDraft("handover", to, forMs), signal);
  }

  /**
   * Appends the release, the last entry of this epoch, which reserves the next claim for `to`
   * during `reservedMs`. `failed` lists the members on which the master has failed. From this call
   * on, `append` rejects.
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
    return await this.#storeInOrder(whole, signal);
  }
}

/**
 * Builds the entry that announces a handover to `to`, or that releases the epoch to it. `untilMs`
 * is the duration for which the entry applies, not a point in time.
 */
export function handoverDraft(kind: "handover" | "release", to: string, untilMs: number): Draft {
  return { kind, operations: [{ type: "handover", to, untilMs }], sequences: [], more: false };
}
