import type { Clock, Timer } from "../../base/clock.ts";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { PeerConnection } from "../../base/peer-network.ts";
import type { Successor } from "../../log/format/entry.ts";
import type { Downloads } from "../../replica/follow/follower.ts";
import { decodeMessage, encodeMessage, type PeerMessage } from "./peer-messages.ts";
import type { Piece, Tail } from "./tail.ts";

/** The primary asks the bucket before its first ping. In detection times. */
const FIRST_PING_MAX = 4;

export interface ConnectedPrimaryDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly tail: Tail;
  /** This standby could take over now. */
  readonly isReady: () => boolean;
  readonly downloads: () => Pick<Downloads, "slot" | "receivedBytes">;
  /** Called when `silentSinceMs` is set. */
  readonly onSilent: () => void;
  /** Called for each ping. */
  readonly onPing: (detectionMs: number) => void;
}

/**
 * A standby's end of its connection to the primary. Each answer to a ping promises that this member
 * will not release the primary for the detection time. All times are monotonic ms.
 */
export class ConnectedPrimary {
  readonly #connection: PeerConnection;
  readonly #deps: ConnectedPrimaryDeps;
  readonly #closed = Promise.withResolvers<void>();
  #timer: Timer;
  #hasLeft = false;
  /** When the last ping ARRIVED. */
  pingedMs: number | undefined;
  /** Why nothing more is answered. */
  closedReason: string | undefined;
  /** When the detection time had passed without a ping. */
  silentSinceMs: number | undefined;

  constructor(connection: PeerConnection, detectionMs: number, deps: ConnectedPrimaryDeps) {
    this.#connection = connection;
    this.#deps = deps;
    this.#timer = this.#silentAfter(FIRST_PING_MAX * detectionMs);
    connection.receive({
      message: (bytes) => this.#received(decodeMessage(bytes)),
      closed: (reason) => this.#close(reason),
    });
  }

  /** Resolves when either end has closed the connection. */
  get closed(): Promise<void> {
    return this.#closed.promise;
  }

  /** Whether the primary's last grant has expired, if the log's last entry names `successor`. */
  mayRelease(successor: Successor | undefined): boolean {
    if (successor?.connection !== this.#connection.id || this.#hasLeft) return false;
    if (this.closedReason === undefined || this.pingedMs === undefined) return false;
    return this.#deps.clock.monotonicMs() >= this.pingedMs + successor.detectionMs;
  }

  /** Gives up the right to release. The primary drops this member, and closes the connection. */
  leave(): void {
    if (this.#hasLeft) return;
    this.#hasLeft = true;
    this.#send({ type: "Leave" });
  }

  /** Afterwards no piece is confirmed, and no timer is left. */
  end(): void {
    this.leave();
    this.#close("this member has closed it");
    this.#timer.cancel();
  }

  #received(message: PeerMessage | undefined): void {
    if (message?.type === "Ping") this.#pinged(message.detectionMs);
    else if (message?.type === "Piece") void this.#store(message.piece, message.logged);
    else this.#close("the primary has sent an invalid message");
  }

  #pinged(detectionMs: number): void {
    this.pingedMs = this.#deps.clock.monotonicMs();
    this.#timer.cancel();
    this.#timer = this.#silentAfter(detectionMs);
    this.#deps.onPing(detectionMs);
    if (this.#deps.isReady()) this.#send({ type: "Grant", ...this.#deps.downloads() });
    else this.leave();
  }

  async #store(piece: Piece, logged: number): Promise<void> {
    if (this.#hasLeft) return;
    try {
      await this.#deps.tail.append(this.#connection.id, piece, logged);
      this.#send({ type: "Synced", number: piece.number });
    } catch (error) {
      if (this.closedReason !== undefined || this.#hasLeft) return;
      const message = `Can't write to the tail, so this member is no longer the successor: ${messageOf(error)}`;
      this.#deps.logger.error({ err: error }, message);
      this.leave();
    }
  }

  /** A timer may be a little early, and `mayRelease` must hold when it fires. */
  #silentAfter(ms: number): Timer {
    const { clock, onSilent } = this.#deps;
    return clock.after(ms + 2, () => {
      this.#close(`the primary has sent no ping for ${ms} ms`);
      this.silentSinceMs = clock.monotonicMs();
      onSilent();
    });
  }

  #send(message: PeerMessage): void {
    if (this.closedReason === undefined) this.#connection.send(encodeMessage(message));
  }

  #close(reason: string): void {
    this.closedReason ??= reason;
    this.#connection.close();
    this.#closed.resolve();
  }
}
