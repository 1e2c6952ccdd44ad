/** Where a member accepts connections of other members. */
export interface PeerEndpoint {
  /** `host:port`. */
  readonly address: string;
  /** The SHA-256 of the member's certificate in hex. The certificate is new at each start. */
  readonly fingerprint: string;
}

/** The most bytes in one message. */
export const PEER_MESSAGE_BYTES_MAX = 2 * 1024 * 1024;
/** The most bytes in one message while the other end is not trusted yet. */
export const STRANGER_MESSAGE_BYTES_MAX = 2048;

/** Makes encrypted connections between members. The simulator has its own implementation. */
export interface PeerNetwork {
  /** Where other members can reach this one. */
  readonly endpoint: PeerEndpoint;
  /**
   * Passes incoming connections to `onConnection` until `signal` aborts. At other times they are
   * refused. They are not authenticated yet, so any program may be at the other end.
   */
  accept(onConnection: (connection: PeerConnection) => void, signal: AbortSignal): void;
  /**
   * Connects to another member, and checks that it has the certificate of `to`. Rejects with
   * `PeerUnreachable` (transient), or with the signal's reason. It has no time limit of its own.
   */
  connect(to: PeerEndpoint, signal: AbortSignal): Promise<PeerConnection>;
}

/** A connection between members. Messages arrive whole, in order and once, but with any delay. */
export interface PeerConnection {
  /** 32 hex digits that both ends know. No other connection has them, not even a replayed one. */
  readonly id: string;
  /**
   * Sets the receiver of incoming messages. Call it once, before the next `await`. Nothing is
   * received after `close`.
   */
  receive(receiver: PeerReceiver): void;
  /** Sends a message, and never throws. The caller must not change the bytes afterwards. */
  send(message: Uint8Array): void;
  /**
   * Marks an accepted connection as coming from a member. Until then the other end may send only
   * one small message, and the connection is closed after a while or if too many are untrusted.
   */
  trust(): void;
  /** Closes the connection. Messages that were sent before still arrive, if the network works. */
  close(): void;
}

/** Handles the events of a `PeerConnection`. */
export interface PeerReceiver {
  /** Handles one incoming message. The receiver may keep the bytes. */
  message(bytes: Uint8Array): void;
  /** Is called when the other end or the network has closed the connection. */
  closed(reason: string): void;
}
