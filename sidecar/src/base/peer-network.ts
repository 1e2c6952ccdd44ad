/** Where a member accepts connections of other members. */
export interface PeerEndpoint {
  /** `host:port`. */
  readonly address: string;
  /** The sha256 of its certificate in hex, which is new for each run. */
  readonly fingerprint: string;
}

/** The most bytes in one message. */
export const PEER_MESSAGE_BYTES_MAX = 2 * 1024 * 1024;
/** The same, until the other end is trusted. */
export const STRANGER_MESSAGE_BYTES_MAX = 2048;

/** Encrypted connections between members, or the simulator's. */
export interface PeerNetwork {
  /** This member's. */
  readonly endpoint: PeerEndpoint;
  /**
   * Passes on new connections until `signal` aborts. At other times callers are refused. Any
   * program may be at the other end.
   */
  accept(onConnection: (connection: PeerConnection) => void, signal: AbortSignal): void;
  /**
   * Resolves only if the other end has the certificate of `to`. Rejects with `PeerUnreachable`
   * (transient), or with the signal's reason. It has no time limit of its own.
   */
  connect(to: PeerEndpoint, signal: AbortSignal): Promise<PeerConnection>;
}

/** Messages arrive whole, in order and once, but may be late for any time. */
export interface PeerConnection {
  /** 32 hex digits that both ends know. No other connection has them, not even a replayed one. */
  readonly id: string;
  /** Call it once, before the next `await`. Nothing is received after `close`. */
  receive(receiver: PeerReceiver): void;
  /** Never throws. The caller doesn't change the bytes afterwards. */
  send(message: Uint8Array): void;
  /**
   * For an accepted connection: a member is at the other end. Before, it may send one small
   * message, and is closed after a while or to make room for other strangers.
   */
  trust(): void;
  /** Messages that were sent before still arrive, if the network works. */
  close(): void;
}

export interface PeerReceiver {
  /** The receiver may keep the bytes. */
  message(bytes: Uint8Array): void;
  /** The other end or the network has ended the connection. */
  closed(reason: string): void;
}
