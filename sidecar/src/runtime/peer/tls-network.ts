import { constants, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { connect, createServer, isIP, type Server, type Socket } from "node:net";
import { connect as connectTls, createServer as createTlsServer, type TLSSocket } from "node:tls";
import type { Clock } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { PeerConnection, PeerEndpoint, PeerNetwork } from "../../base/peer-network.ts";
import { selfSigned, type SelfSigned } from "../../base/self-signed.ts";
import { ConnectionLimit } from "../../base/serving/connection-limit.ts";
import { EVERYWHERE, formatAddress, parseAddress, type Address } from "../config/address.ts";
import { listen } from "../config/listen.ts";
import { KNOCK_BYTES, KnockCheck, knockFor } from "./knock.ts";
import { TlsConnection } from "./tls-connection.ts";

const TLS = { minVersion: "TLSv1.3", secureOptions: constants.SSL_OP_NO_TICKET } as const;
/** The most connections that have not knocked yet. They can't displace those that have. */
export const SILENT_MAX = 256;
/** The most connections that have knocked and are not trusted yet. */
export const UNTRUSTED_MAX = 32;
/**
 * How long a connection may stay untrusted. In this time the standby writes its proof to the
 * bucket, and the primary reads it.
 */
const UNTRUSTED_MS_MAX = 30_000;
/**
 * The length of the kernel's queue of new connections. It is short because, in a long queue behind
 * a flood, every attempt of a standby would time out.
 */
const BACKLOG = 128;
/**
 * The most attempts to connect after resets. A flood of connections displaces a standby that stalls
 * before its knock, which is no reason to back off.
 */
const TRIES_MAX = 8;

const TEXTS = {
  inUse: "Give `peer.address` another port. Each member on a machine needs its own.",
  code: "ConfigInvalid",
  invalid: "Set `peer.address` to an address of this machine, with a port above 1023.",
} as const;

export interface TlsNetworkDeps {
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * Connects members over TLS, in the member's thread, because passing messages between threads would
 * slow down every durable write. Each process has a new self-signed certificate, which callers
 * recognize by its fingerprint in the bucket.
 *
 * Any program can connect, so an incoming connection passes three stages. It is "silent" until it
 * has sent a valid knock (knock.ts). Then it gets a TLS handshake, and is "untrusted" until the
 * member calls `trust`. The first two stages are limited in number and in time.
 */
export class TlsNetwork implements PeerNetwork {
  readonly #deps: TlsNetworkDeps;
  readonly #fingerprint: string;
  readonly #knocks: KnockCheck;
  readonly #listener = createServer({ noDelay: true }, (socket) => this.#awaitKnock(socket));
  readonly #silent = new ConnectionLimit(this.#listener, { total: SILENT_MAX });
  /** The TLS server. It doesn't listen, but is handed the connections that have knocked. */
  readonly #handshakes: Server;
  readonly #untrusted: ConnectionLimit;
  /**
   * For each connection that has knocked, the function that lifts its limits. The key is `keyOf`,
   * because a TLS socket doesn't expose the TCP socket below it.
   */
  readonly #trusters = new Map<string, () => void>();
  readonly #sockets = new Set<Socket>();
  #acceptor:
    | { readonly take: (connection: PeerConnection) => void; readonly signal: AbortSignal }
    | undefined;
  #address = "";

  private constructor(identity: SelfSigned, deps: TlsNetworkDeps) {
    this.#deps = deps;
    this.#fingerprint = fingerprintOf(new X509Certificate(identity.cert));
    this.#knocks = new KnockCheck(this.#fingerprint);
    this.#handshakes = createTlsServer({ ...identity, ...TLS }, (socket) =>
      this.#acceptSecured(socket),
    );
    this.#untrusted = new ConnectionLimit(this.#handshakes, { total: UNTRUSTED_MAX });
  }

  /**
   * Creates a network with a new certificate, and listens for other members, which reach this one
   * at `address`. Throws `AddressInUse` or `ConfigInvalid`.
   */
  static async listen(address: Address, deps: TlsNetworkDeps): Promise<TlsNetwork> {
    const network = new TlsNetwork(await selfSigned(), deps);
    await network.#listen(address);
    return network;
  }

  /**
   * Returns the address and the certificate's fingerprint that other members need to connect to
   * this one.
   */
  get endpoint(): PeerEndpoint {
    return { address: this.#address, fingerprint: this.#fingerprint };
  }

  /**
   * Passes each new incoming connection, still untrusted, to `take` until `signal` aborts. Replaces
   * an earlier `take`. At other times, callers are refused.
   */
  accept(take: (connection: PeerConnection) => void, signal: AbortSignal): void {
    this.#acceptor = { take, signal };
  }

  /**
   * Connects to another member, and verifies its certificate by the fingerprint. After a reset it
   * tries again at once, up to `TRIES_MAX` times in all. Rejects with `PeerUnreachable` or the
   * signal's reason.
   */
  async connect(to: PeerEndpoint, signal: AbortSignal): Promise<PeerConnection> {
    for (let tries = 1; ; tries++) {
      try {
        return await this.#connect(to, signal);
      } catch (error) {
        if (tries === TRIES_MAX || !hasCause(error, "ECONNRESET", "EPIPE")) throw error;
      }
    }
  }

  /**
   * Makes one attempt to connect: opens a TCP connection, sends the knock (knock.ts), does the TLS
   * handshake and checks the fingerprint. Rejects with `PeerUnreachable` or the signal's reason.
   */
  async #connect(to: PeerEndpoint, signal: AbortSignal): Promise<PeerConnection> {
    signal.throwIfAborted();
    let socket: Socket | undefined;
    let step = "Can't connect to";
    try {
      const address = parseAddress(to.address, 1);
      if (address === undefined) throw new Error("it is not a host and a port");
      socket = this.#track(connect({ ...address, noDelay: true }));
      await once(socket, "connect", { signal });

      step = "The primary doesn't answer at";
      socket.write(knockFor(to.fingerprint));
      // No CA has signed the certificate. The fingerprint is checked before anything is sent.
      const secure = this.#track(connectTls({ socket, ...TLS, rejectUnauthorized: false }));
      socket = secure;
      await once(secure, "secureConnect", { signal });

      const certificate = secure.getPeerX509Certificate();
      if (certificate === undefined || fingerprintOf(certificate) !== to.fingerprint) {
        throw new Error("another program has answered, with another certificate");
      }
      return new TlsConnection(secure, { clock: this.#deps.clock });
    } catch (cause) {
      socket?.destroy();
      signal.throwIfAborted();
      // A name with several addresses fails with one error for each.
      const why = messageOf(cause instanceof AggregateError ? cause.errors[0] : cause);
      throw new MetaMasterError("PeerUnreachable", `${step} ${to.address}: ${why}`, { cause });
    }
  }

  /** Stops listening, and destroys all connections without waiting for unsent messages. */
  async close(): Promise<void> {
    const closed = new Promise((resolve) => this.#listener.close(resolve));
    for (const socket of this.#sockets) socket.destroy(new Error("this member has stopped"));
    await closed;
  }

  /**
   * Starts listening, and stores the address with the actual port for `endpoint`. It listens on all
   * addresses if `host` is a DNS name other than localhost, or, with a warning, if it is not an
   * address of this machine.
   */
  async #listen({ host, port }: Address): Promise<void> {
    const { logger } = this.#deps;
    const listener = this.#listener;
    // On its own machine, a host name often resolves to a loopback address, which others can't
    // reach.
    const isName = isIP(host) === 0 && host !== "localhost";
    try {
      await listen(listener, { host: isName ? EVERYWHERE : host, port }, TEXTS, BACKLOG);
    } catch (error) {
      if (!hasCause(error, "EADDRNOTAVAIL", "EAFNOSUPPORT")) throw error;
      await listen(listener, { host: EVERYWHERE, port }, TEXTS, BACKLOG);
      const message = `peer.address ${host} is not an address of this machine, so the member listens on all of them. Unless ${host} is forwarded to this machine, correct the setting`;
      logger.warn({}, message);
    }

    // Accepting can fail, for example if the process is out of file descriptors. The listener
    // continues.
    listener.on("error", (error) => logger.debug({ err: error }, "Can't accept a connection"));
    const bound = listener.address();
    this.#address = formatAddress({
      host,
      port: typeof bound === "object" && bound ? bound.port : port,
    });
  }

  /**
   * Handles a new incoming connection: waits for its first bytes (knock.ts), and starts the TLS
   * handshake if they are valid. Destroys the socket if they aren't, if the member accepts no
   * connections now, or if it isn't trusted within `UNTRUSTED_MS_MAX`.
   */
  #awaitKnock(socket: Socket): void {
    this.#track(socket);
    if (this.#acceptor === undefined || this.#acceptor.signal.aborted) {
      socket.destroy();
      return;
    }

    const timer = this.#deps.clock.after(UNTRUSTED_MS_MAX, () => socket.destroy());
    socket.once("close", () => timer.cancel());

    const read = (): void => {
      const knock: unknown = socket.read(KNOCK_BYTES);
      if (!Buffer.isBuffer(knock)) return;
      socket.off("readable", read);
      if (!this.#knocks.tryAccept(knock)) {
        socket.destroy();
        return;
      }

      const key = keyOf(socket);
      this.#trusters.set(key, () => {
        timer.cancel();
        this.#untrusted.exempt(socket);
      });
      socket.once("close", () => this.#trusters.delete(key));
      this.#silent.exempt(socket);
      this.#handshakes.emit("connection", socket);
    };
    socket.on("readable", read);
  }

  /**
   * Passes an incoming connection whose TLS handshake is complete to the callback of `accept`.
   * Destroys it instead if it has closed meanwhile, or if the member no longer accepts
   * connections.
   */
  #acceptSecured(socket: TLSSocket): void {
    const onTrusted = this.#trusters.get(keyOf(socket));
    if (onTrusted === undefined || this.#acceptor === undefined || this.#acceptor.signal.aborted) {
      socket.destroy();
      return;
    }
    this.#acceptor.take(new TlsConnection(socket, { clock: this.#deps.clock, onTrusted }));
  }

  /**
   * Tracks a socket so that `close` destroys it, keeps its errors from crashing the process, and
   * returns it.
   */
  #track<T extends Socket>(socket: T): T {
    this.#sockets.add(socket);
    socket.on("error", () => undefined).once("close", () => this.#sockets.delete(socket));
    return socket;
  }
}

/** Returns a certificate's SHA-256 fingerprint in lower-case hex. */
function fingerprintOf({ fingerprint256 }: X509Certificate): string {
  return fingerprint256.replaceAll(":", "").toLowerCase();
}

/**
 * Returns a key that identifies an incoming connection by its addresses. A TCP socket and the TLS
 * socket on top of it have the same key.
 */
function keyOf({ remoteAddress, remotePort, localAddress }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress}`;
}

/** Returns whether `error.cause` has one of these system error codes. */
function hasCause(error: unknown, ...codes: readonly unknown[]): boolean {
  const code: unknown = error instanceof Error && Reflect.get(Object(error.cause), "code");
  return codes.includes(code);
}
