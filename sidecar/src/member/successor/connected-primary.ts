import { failedAssertionIn } from "../../base/assert.ts";
import type { Clock, Timer } from "../../base/clock.ts";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { PeerConnection } from "../../base/peer-network.ts";
import type { Successor } from "../../log/format/entry.ts";
import type { Downloads } from "../../replica/follow/follower.ts";
import { decodeMessage, encodeMessage, type PeerMessage } from "./peer-messages.ts";
import type { Piece, Tail } from "../tail/tail.ts";

/**
 * How long to wait for the first ping, as a multiple of `failover.detection`. It takes longer than
 * later pings, because the primary first checks the connection in the bucket.
 */
const FIRST_PING_MAX = 4;

/** A ping of the primary, and the ID of the connection on which it came. */
export interface ReceivedPing {
  readonly connection: string;
  readonly detectionMs: number;
  /** The primary's master acknowledges only durable writes. */
  readonly isProtected: boolean;
}

export interface ConnectedPrimaryDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly tail: Tail;
  /** Returns whether this standby could take over now. */
  readonly isReady: () => boolean;
  readonly downloads: () => Pick<Downloads, "slot" | "receivedBytes">;
  /** Called when `silentSinceMs` is set. */
  readonly onSilent: () => void;
  /** Called for each ping. */
  readonly onPing: (ping: ReceivedPing) => void;
  /** Called if the connection ends although this member has not closed it. */
  readonly onHangUp: () => void;
  /** Called if an assertion fails while a piece is stored. The standby must then start again. */
  readonly onAssertionFailed: (error: Error) => void;
}

/**
 * A standby's end of its connection to the primary. It answers pings, and stores the primary's new
 * writes ("pieces") in the tail.
 *
 * Each answer to a ping is a "grant": a promise that this member will not release the primary's
 * epoch for the detection time. All times are monotonic milliseconds.
 */
export class ConnectedPrimary {
  readonly #connection: PeerConnection;
  readonly #deps: ConnectedPrimaryDeps;
  readonly #closed = Promise.withResolvers<void>();
  #timer: Timer;
  #hasLeft = false;
  /** When the last ping ARRIVED. */
  pingedMs: number | undefined;
  /** Why the connection was closed. Once it is set, nothing more is answered. */
  closedReason: string | undefined;
  /** When the detection time had passed without a ping. */
  silentSinceMs: number | undefined;

  /** Starts receiving messages and waiting for the first ping. */
  constructor(connection: PeerConnection, detectionMs: number, deps: ConnectedPrimaryDeps) {
    this.#connection = connection;
    this.#deps = deps;
    this.#timer = this.#startSilenceTimer(FIRST_PING_MAX * detectionMs);
    connection.receive({
      message: (bytes) => this.#handleMessage(decodeMessage(bytes)),
      closed: (reason) => {
        if (this.closedReason === undefined) deps.onHangUp();
        this.#close(reason);
      },
    });
  }

  /** Resolves when either end has closed the connection. */
  get closed(): Promise<void> {
    return this.#closed.promise;
  }

  /**
   * Returns whether this standby may end the primary's epoch (rule 24 in docs/protocol.md).
   * `successor` comes from the log's last entry, and must name this connection. The connection must
   * be closed, its last ping must be a detection time old, and this standby must not have called
   * `leave`.
   */
  mayRelease(successor: Successor | undefined): boolean {
    if (successor?.connection !== this.#connection.id || this.#hasLeft) return false;
    if (this.closedReason === undefined || this.pingedMs === undefined) return false;
    return this.#deps.clock.monotonicMs() >= this.pingedMs + successor.detectionMs;
  }

  /**
   * Gives up the right to take over as the successor, and tells the primary. The primary then drops
   * this member, and closes the connection.
   */
  leave(): void {
    if (this.#hasLeft) return;
    this.#hasLeft = true;
    this.#send({ type: "Leave" });
  }

  /**
   * Gives up the successor's role, closes the connection and cancels the timer. No write to the
   * tail is confirmed afterwards.
   */
  end(): void {
    this.leave();
    this.#close("this member has closed it");
    this.#timer.cancel();
  }

  /** Answers a ping or starts storing a piece. Any other message closes the connection. */
  #handleMessage(message: PeerMessage | undefined): void {
    if (message?.type === "Ping") this.#answerPing(message);
    else if (message?.type === "Piece") void this.#store(message.piece, message.logged);
    else this.#close("the primary has sent an invalid message");
  }

  /**
   * Records a ping and restarts the silence timer. Answers with a grant if this standby could take
   * over, and otherwise gives up the successor's role.
   */
  #answerPing({ detectionMs, isProtected = false }: Extract<PeerMessage, { type: "Ping" }>): void {
    this.pingedMs = this.#deps.clock.monotonicMs();
    this.#timer.cancel();
    this.#timer = this.#startSilenceTimer(detectionMs);
    this.#deps.onPing({ connection: this.#connection.id, detectionMs, isProtected });
    if (this.#deps.isReady()) this.#send({ type: "Grant", ...this.#deps.downloads() });
    else this.leave();
  }

  /**
   * Syncs a piece to the tail and confirms it to the primary, unless this standby has left. If the
   * write fails, it logs the error and gives up the successor's role. Never rejects.
   */
  async #store(piece: Piece, logged: number): Promise<void> {
    if (this.#hasLeft) return;
    try {
      await this.#deps.tail.append(this.#connection.id, piece, logged);
      this.#send({ type: "Synced", number: piece.number });
    } catch (error) {
      const assertion = failedAssertionIn(error);
      if (assertion !== undefined) this.#deps.onAssertionFailed(assertion);
      if (this.closedReason !== undefined || this.#hasLeft) return;
      const message = `Can't write to the tail, so this member is no longer the successor: ${messageOf(error)}`;
      this.#deps.logger.error({ err: error }, message);
      this.leave();
    }
  }

  /** Starts a timer that closes the connection after `ms`, and reports the primary as silent. */
  #startSilenceTimer(ms: number): Timer {
    const { clock, onSilent } = this.#deps;
    // The extra 2 ms cover a timer that fires a little early, because `mayRelease` must hold by
    // then.
    return clock.after(ms + 2, () => {
      this.#close(`the primary has sent no ping for ${ms} ms`);
      this.silentSinceMs = clock.monotonicMs();
      onSilent();
    });
  }

  /** Sends a message to the primary, unless the connection is closed. */
  #send(message: PeerMessage): void {
    if (this.closedReason === undefined) this.#connection.send(encodeMessage(message));
  }

  /**
   * Closes the connection, keeps the first reason, and resolves `closed`. The silence timer keeps
   * running.
   */
  #close(reason: string): void {
    this.closedReason ??= reason;
    this.#connection.close();
    this.#closed.resolve();
  }
}
