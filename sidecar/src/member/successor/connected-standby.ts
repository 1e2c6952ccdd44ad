import type { Clock } from "../../base/clock.ts";
import type { PeerConnection } from "../../base/peer-network.ts";
import { encodeMessage, type Hello, type PeerMessage } from "./peer-messages.ts";
import type { Piece } from "./tail.ts";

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
  /** See `Downloads`. `changedMs`: when an answer first had these numbers. */
  downloads = { slot: -1, receivedBytes: 0, changedMs: -Infinity };
  /** Why nothing more arrives. */
  closedReason: string | undefined;

  constructor(hello: Hello, connection: PeerConnection, clock: Clock) {
    this.hello = hello;
    this.connectedMs = clock.monotonicMs();
    this.#connection = connection;
    this.#clock = clock;
  }

  get id(): string {
    return this.#connection.id;
  }

  get hasLeft(): boolean {
    return this.grantedMs === Infinity;
  }

  /** When the oldest ping without an answer was sent. */
  get silentSinceMs(): number {
    return this.#pings[0] ?? Infinity;
  }

  /** When the oldest ping or piece without an answer was sent. */
  get unansweredSinceMs(): number {
    return Math.min(this.silentSinceMs, this.#pieces[0]?.sentMs ?? Infinity);
  }

  ping(detectionMs: number): void {
    if (this.closedReason !== undefined || this.hasLeft) return;
    this.#pings.push(this.#clock.monotonicMs());
    this.#connection.send(encodeMessage({ type: "Ping", detectionMs }));
  }

  /** Resolves when the standby's tail has the piece. Otherwise it never settles. */
  sendPiece(piece: Piece, logged: number): Promise<void> {
    return new Promise((resolve) => {
      this.#pieces.push({ number: piece.number, sentMs: this.#clock.monotonicMs(), resolve });
      this.#connection.send(encodeMessage({ type: "Piece", piece, logged }));
    });
  }

  received(message: PeerMessage | undefined): void {
    if (message?.type === "Leave") this.grantedMs = Infinity;
    else if (message?.type === "Grant") this.#granted(message);
    else if (message?.type === "Synced")
      while ((this.#pieces[0]?.number ?? Infinity) <= message.number)
        this.#pieces.shift()?.resolve();
    else this.close("it has sent an invalid message");
  }

  #granted({ slot, receivedBytes }: Extract<PeerMessage, { type: "Grant" }>): void {
    this.grantedMs = Math.max(this.grantedMs, this.#pings.shift() ?? -Infinity);
    if (slot !== this.downloads.slot || receivedBytes !== this.downloads.receivedBytes)
      this.downloads = { slot, receivedBytes, changedMs: this.#clock.monotonicMs() };
  }

  close(reason: string): void {
    this.closedReason ??= reason;
    this.#connection.close();
  }
}
