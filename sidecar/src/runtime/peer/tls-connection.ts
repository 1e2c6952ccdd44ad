import type { TLSSocket } from "node:tls";
import type { Clock } from "../../base/clock.ts";
import {
  PEER_MESSAGE_BYTES_MAX,
  STRANGER_MESSAGE_BYTES_MAX,
  type PeerConnection,
  type PeerReceiver,
} from "../../base/peer-network.ts";

const LENGTH_BYTES = 4;
const ID_BYTES = 16;
const ID_LABEL = "EXPORTER-metamaster-connection";
/** Twice the pieces that a primary may have outside the log. */
const UNSENT_BYTES_MAX = 16 * 1024 * 1024;
/** For the last messages to arrive after `close`. */
const CLOSING_MS_MAX = 5000;

export interface TlsConnectionDeps {
  readonly clock: Clock;
  /** Only for an accepted connection, which has a stranger's limits until this is called. */
  readonly onTrusted?: () => void;
}

/** Each message follows its length (u32, little-endian). */
export class TlsConnection implements PeerConnection {
  readonly id: string;
  readonly #socket: TLSSocket;
  readonly #deps: TlsConnectionDeps;
  readonly #ended = Promise.withResolvers<string>();
  readonly #length = Buffer.alloc(LENGTH_BYTES);
  /** What the next bytes fill: `#length` or a message. */
  #part: Buffer = this.#length;
  #filled = 0;
  #hasMessage = false;
  #isTrusted: boolean;
  #isClosed = false;

  /** The handshake is complete. */
  constructor(socket: TLSSocket, deps: TlsConnectionDeps) {
    this.id = socket.exportKeyingMaterial(ID_BYTES, ID_LABEL, Buffer.alloc(0)).toString("hex");
    this.#socket = socket;
    this.#deps = deps;
    this.#isTrusted = deps.onTrusted === undefined;
    socket.on("error", (error: Error) => this.#fail(`the connection has failed: ${error.message}`));
    socket.on("end", () => this.#fail("the other end has closed the connection"));
    socket.on("close", () => this.#fail("the connection was closed"));
  }

  receive(receiver: PeerReceiver): void {
    this.#socket.on("data", (bytes: Buffer) => this.#received(bytes, receiver));
    void this.#reportEnd(receiver);
  }

  send(message: Uint8Array): void {
    const socket = this.#socket;
    if (!socket.writable) return;
    if (socket.writableLength + message.length > UNSENT_BYTES_MAX)
      return this.#fail("the other end doesn't read its messages");
    const bytes = Buffer.allocUnsafe(LENGTH_BYTES + message.length);
    bytes.set(message, bytes.writeUInt32LE(message.length));
    socket.write(bytes);
  }

  trust(): void {
    this.#isTrusted = true;
    this.#deps.onTrusted?.();
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    const socket = this.#socket;
    if (socket.destroyed) return;
    // It keeps reading, because unread bytes would cause a reset, which drops unsent ones.
    socket.end().resume();
    const timer = this.#deps.clock.after(CLOSING_MS_MAX, () => socket.destroy());
    socket.once("close", () => timer.cancel());
  }

  async #reportEnd(receiver: PeerReceiver): Promise<void> {
    const reason = await this.#ended.promise;
    if (!this.#isClosed) receiver.closed(reason);
  }

  #received(bytes: Buffer, receiver: PeerReceiver): void {
    for (let offset = 0; offset < bytes.length && !this.#socket.destroyed;) {
      if (!this.#isTrusted && (this.#hasMessage || this.#isClosed))
        return this.#fail("a stranger has sent more than one message");
      if (this.#isClosed) return;
      const copied = bytes.copy(this.#part, this.#filled, offset);
      offset += copied;
      this.#filled += copied;
      if (this.#filled === this.#part.length) this.#nextPart(receiver);
    }
  }

  #nextPart(receiver: PeerReceiver): void {
    this.#filled = 0;
    if (this.#part === this.#length) {
      const length = this.#length.readUInt32LE();
      if (length > (this.#isTrusted ? PEER_MESSAGE_BYTES_MAX : STRANGER_MESSAGE_BYTES_MAX))
        return this.#fail(`the other end has sent a message of ${length} bytes`);
      this.#part = Buffer.allocUnsafe(length);
      if (length > 0) return;
    }
    const message = this.#part;
    this.#part = this.#length;
    this.#hasMessage = true;
    receiver.message(message);
  }

  /** The first reason counts. */
  #fail(reason: string): void {
    this.#ended.resolve(reason);
    this.#socket.destroy();
  }
}
