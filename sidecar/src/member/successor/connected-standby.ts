import type { Clock } from "../../base/clock.ts";
import type { PeerConnection } from "../../base/peer-network.ts";
import { encodeMessage, type Hello, type PeerMessage } from "./peer-messages.ts";
import type { Piece } from "../tail/tail.ts";

/** A standby that lags behind another one for longer than this would be slow to take over. */
const BEHIND_MS_MAX = 10_000;

/** A piece that was sent, and that the standby has not confirmed yet. */
interface Unconfirmed {
  readonly number: number;
  readonly sentMs: number;
  readonly resolve: () => void;
}

/** The primary's end of the connection to a standby. All times are monotonic ms. */
export class ConnectedStandby {
  readonly hello: Hello;
  readonly connectedMs: number;
  readonly #connection: PeerConnection;
  readonly #clock: Clock;
  /** When the pings without an answer were sent. */
  readonly #pings: number[] = [];
  readonly #pieces: Unconfirmed[] = [];
  /** When the newest ping with an answer was SENT. Infinity once the standby has left. */
  grantedMs = -Infinity;
  /**
   * The standby's download progress (see `Downloads`). `changedMs` is when an answer first had
   * these numbers.
   */
  downloads = { slot: -1, receivedBytes: 0, changedMs: -Infinity };
  /** A slot that the fastest standby had at `sinceMs`, and that this one has to reach. */
  #goal = { slot: -1, sinceMs: -Infinity };
  /** This standby has long lacked entries or tables that another standby has. */
  isBehind = false;
  /** Why the connection was closed, or undefined while it is open. */
  closedReason: string | undefined;

  constructor(hello: Hello, connection: PeerConnection, clock: Clock) {
    this.hello = hello;
    this.connectedMs = clock.monotonicMs();
    this.#connection = connection;
    this.#clock = clock;
  }

  /** Returns the ID of the connection, by which the log names a successor. */
  get id(): string {
    return this.#connection.id;
  }

  /** Returns whether the standby has given up its right to take over through this connection. */
  get hasLeft(): boolean {
    return this.grantedMs === Infinity;
  }

  /** Returns when the oldest unanswered ping was sent, or Infinity if all were answered. */
  get silentSinceMs(): number {
    return this.#pings[0] ?? Infinity;
  }

  /**
   * Returns when the oldest unanswered ping or piece was sent, or Infinity if all were answered.
   */
  get unansweredSinceMs(): number {
    return Math.min(this.silentSinceMs, this.#pieces[0]?.sentMs ?? Infinity);
  }

  /** Updates `isBehind`. `newestSlot` is the highest `downloads.slot` of all standbys. */
  compareProgress(newestSlot: number): void {
    const nowMs = this.#clock.monotonicMs();
    if (this.downloads.slot >= this.#goal.slot) this.#goal = { slot: newestSlot, sinceMs: nowMs };
    this.isBehind = nowMs - this.#goal.sinceMs > BEHIND_MS_MAX;
  }

  /** Sends a ping and remembers when, unless the connection is closed or the standby has left. */
  ping(detectionMs: number, isProtected = false): void {
    if (this.closedReason !== undefined || this.hasLeft) return;
    this.#pings.push(this.#clock.monotonicMs());
    this.#connection.send(encodeMessage({ type: "Ping", detectionMs, isProtected }));
  }

  /**
   * Sends a piece, and resolves when the standby has synced it to its tail. Without that
   * confirmation it never settles. `logged` is the number of the last piece that the log has.
   */
  sendPiece(piece: Piece, logged: number): Promise<void> {
    return new Promise((resolve) => {
      this.#pieces.push({ number: piece.number, sentMs: this.#clock.monotonicMs(), resolve });
      this.#connection.send(encodeMessage({ type: "Piece", piece, logged }));
    });
  }

  /**
   * Handles a message of the standby: records that it has left or has answered a ping, or resolves
   * the pieces that it has synced. Any other message closes the connection.
   */
  handleMessage(message: PeerMessage | undefined): void {
    if (message?.type === "Leave") {
      this.grantedMs = Infinity;
    } else if (message?.type === "Grant") {
      this.#recordGrant(message);
    } else if (message?.type === "Synced") {
      while ((this.#pieces[0]?.number ?? Infinity) <= message.number) {
        this.#pieces.shift()?.resolve();
      }
    } else {
      this.close("it has sent an invalid message");
    }
  }

  /**
   * Records the answer to the oldest unanswered ping, and the download progress that it reports.
   */
  #recordGrant({ slot, receivedBytes }: Extract<PeerMessage, { type: "Grant" }>): void {
    this.grantedMs = Math.max(this.grantedMs, this.#pings.shift() ?? -Infinity);
    if (slot !== this.downloads.slot || receivedBytes !== this.downloads.receivedBytes) {
      this.downloads = { slot, receivedBytes, changedMs: this.#clock.monotonicMs() };
    }
  }

  /** Closes the connection, and keeps the first reason in `closedReason`. */
  close(reason: string): void {
    this.closedReason ??= reason;
    this.#connection.close();
  }
}
