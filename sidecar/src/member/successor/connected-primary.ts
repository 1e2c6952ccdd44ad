import { failedAssertionIn } from "../../base/assert.ts";
import type { Clock, Timer } from "../../base/clock.ts";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { PeerConnection } from "../../base/peer-network.ts";
import type { Successor } from "../../log/format/entry.ts";
import type { Downloads } from "../../replica/follow/follower.ts";
import type { Piece, Tail } from "../tail/tail.ts";
import {
  decodeMessage,
  encodeMessage,
  type PeerMessage,
  type Ping,
  type PrimaryState,
} from "./peer-messages.ts";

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
  /** Undefined if the primary runs version 0.4.0. */
  readonly primary: PrimaryState | undefined;
}

export interface ConnectedPrimaryDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly tail: Tail;
  /** Returns how many bytes of pieces that the log lacks this member is willing to hold. */
  readonly capacityBytes: () => number;
  /** Returns whether this standby wants to be the successor. */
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
 * writes ("pieces") in the tail. If the connection closes, another one can take its place.
 *
 * Each answer to a ping is a "grant": a promise that this member will not release the primary's
 * epoch for the detection time. All times are monotonic milliseconds.
 */
export class ConnectedPrimary {
  /** The ID of the first connection, by which the log names a successor. */
  readonly id: string;
  readonly #deps: ConnectedPrimaryDeps;
  #connection: PeerConnection | undefined;
  #closed: PromiseWithResolvers<void> | undefined;
  #timer: Timer | undefined;
  #isSealed = false;
  #hasTailFailed = false;
  /** The primary runs version 0.4.0, which knows only `Leave`, and lets no connection be resumed. */
  #isPrimaryOld = false;
  /** One of the two members has said `Leave`. */
  isOver = false;
  /** When the last ping ARRIVED. */
  pingedMs: number | undefined;
  /** Why there is no open connection, or undefined if there is one. */
  closedReason: string | undefined = "it is not connected yet";
  /** When the detection time had passed without a ping. The next ping clears it. */
  silentSinceMs: number | undefined;

  constructor(id: string, deps: ConnectedPrimaryDeps) {
    this.id = id;
    this.#deps = deps;
  }

  /** Resolves when either end has closed the current connection. */
  get closed(): Promise<void> {
    return this.#closed?.promise ?? Promise.resolve();
  }

  /** Returns whether another connection may take the place of the current one. */
  get mayResume(): boolean {
    return !this.isOver && !this.#isSealed && !this.#isPrimaryOld;
  }

  /**
   * Starts receiving messages on the first connection, or on one that resumes it. Closes the
   * connection instead unless `mayResume` is true.
   */
  use(connection: PeerConnection, detectionMs: number): void {
    if (!this.mayResume) return connection.close();
    this.#connection = connection;
    this.#closed = Promise.withResolvers();
    this.closedReason = undefined;
    // Before the first timeout, the timer of the last ping is still running.
    this.#timer ??= this.#startSilenceTimer(
      this.pingedMs === undefined ? FIRST_PING_MAX * detectionMs : detectionMs,
    );
    connection.receive({
      message: (bytes) => this.#handleMessage(decodeMessage(bytes)),
      closed: (reason) => {
        if (this.#connection !== connection) return;
        this.#deps.onHangUp();
        this.close(reason);
      },
    });
  }

  /**
   * Returns whether this standby may end the primary's epoch (rule 24 in docs/protocol.md).
   * `successor` comes from the log's last entry, and must name this connection. Its last ping must
   * be a detection time old, and this standby must not have left. Call `seal` before using the
   * right, because the next ping takes it away.
   */
  mayRelease(successor: Successor | undefined): boolean {
    if (successor?.connection !== this.id || this.isOver) return false;
    return this.#deps.clock.monotonicMs() >= (this.pingedMs ?? Infinity) + successor.detectionMs;
  }

  /**
   * Ends all grants and confirmations for good, without a word to the primary. The right to release
   * stays.
   */
  seal(): void {
    this.#isSealed = true;
    this.close("this member has sealed its tail");
  }

  /**
   * Gives up the right to take over as the successor, and tells the primary if it is connected. The
   * primary then drops this member, and closes the connection.
   */
  leave(): void {
    if (this.isOver) return;
    this.isOver = true;
    this.#send({ type: "Leave" });
  }

  /**
   * Closes the connection for good, and cancels the timer. No write to the tail is confirmed
   * afterwards.
   */
  end(): void {
    this.isOver = true;
    this.close("this member has closed it");
    this.#timer?.cancel();
  }

  /** Closes the current connection, and resolves `closed`. The silence timer keeps running. */
  close(reason: string): void {
    this.closedReason ??= reason;
    this.#connection?.close();
    this.#connection = undefined;
    this.#closed?.resolve();
  }

  /** Answers a ping or starts storing a piece. Any other message closes the connection. */
  #handleMessage(message: PeerMessage | undefined): void {
    if (message?.type === "Ping") {
      this.#answerPing(message);
    } else if (message?.type === "Piece") {
      void this.#store(message.piece, message.logged);
    } else if (message?.type === "Leave") {
      this.isOver = true;
      this.close("the primary doesn't need it as a successor");
    } else {
      this.close("the primary has sent an invalid message");
    }
  }

  /**
   * Records a ping, restarts the silence timer, and answers with a grant. A standby that isn't
   * ready still grants, because the primary may need the bucket to replace it.
   */
  #answerPing({ detectionMs, isProtected = false, primary }: Ping): void {
    const { clock, downloads, capacityBytes, onPing } = this.#deps;
    this.pingedMs = clock.monotonicMs();
    this.silentSinceMs = undefined;
    this.#isPrimaryOld = primary === undefined;
    this.#timer?.cancel();
    this.#timer = this.#startSilenceTimer(detectionMs);
    onPing({ connection: this.id, detectionMs, isProtected, primary });

    const isReady = this.#deps.isReady() && !this.#hasTailFailed;
    if (!isReady && this.#isPrimaryOld) this.leave();
    if (this.isOver) return;
    const standby = { isReady, capacityBytes: capacityBytes() };
    this.#send({ type: "Grant", ...downloads(), standby });
  }

  /**
   * Syncs a piece to the tail and confirms it to the primary, unless this standby has left. If the
   * write fails, it logs the error, and later grants ask for another successor. Never rejects.
   */
  async #store(piece: Piece, logged: number): Promise<void> {
    if (this.isOver || this.#hasTailFailed) return;
    try {
      await this.#deps.tail.append(this.id, piece, logged);
      this.#send({ type: "Synced", number: piece.number });
    } catch (error) {
      const assertion = failedAssertionIn(error);
      if (assertion !== undefined) this.#deps.onAssertionFailed(assertion);
      if (this.isOver || this.#hasTailFailed) return;
      this.#hasTailFailed = true;
      const message = `Can't write to the tail, so this member can't stay the successor: ${messageOf(error)}`;
      this.#deps.logger.error({ err: error }, message);
    }
  }

  /** Starts a timer that closes the connection after `ms`, and reports the primary as silent. */
  #startSilenceTimer(ms: number): Timer {
    const { clock, onSilent } = this.#deps;
    // The extra 2 ms cover a timer that fires a little early, because `mayRelease` must hold by
    // then.
    return clock.after(ms + 2, () => {
      this.#timer = undefined;
      this.close(`the primary has sent no ping for ${ms} ms`);
      this.silentSinceMs ??= clock.monotonicMs();
      onSilent();
    });
  }

  /** Sends a message to the primary, unless the connection is closed. */
  #send(message: PeerMessage): void {
    this.#connection?.send(encodeMessage(message));
  }
}
