import { constants, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { connect, createServer, isIP, type Server, type Socket } from "node:net";
import { connect as connectTls, createServer as createTlsServer, type TLSSocket } from "node:tls";
import type { Clock } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { PeerConnection, PeerEndpoint, PeerNetwork } from "../../base/peer-network.ts";
import { selfSigned } from "../../base/self-signed.ts";
import { ConnectionLimit } from "../../base/serving/connection-limit.ts";
import { EVERYWHERE, formatAddress, parseAddress, type Address } from "../config/address.ts";
import { listen } from "../config/listen.ts";
import { KNOCK_BYTES, KnockCheck, knockFor } from "./knock.ts";
import { TlsConnection } from "./tls-connection.ts";

const TLS = { minVersion: "TLSv1.3", secureOptions: constants.SSL_OP_NO_TICKET } as const;
/** Connections that have not knocked yet. Their number doesn't affect those that have. */
export const SILENT_MAX = 256;
/** Connections that have knocked and are not trusted yet. */
export const UNTRUSTED_MAX = 32;
/** A standby writes to the bucket in this time, and the primary reads from it. */
const UNTRUSTED_MS_MAX = 30_000;
/** In a long queue behind a flood, every attempt of a standby would time out. */
const BACKLOG = 128;
/** A flood pushes out a standby that stalls before its knock. That is no reason to back off. */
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

/** The real `PeerNetwork`. It runs in the member's thread (docs/decisions/0028). */
export class TlsNetwork implements PeerNetwork {
  readonly #deps: TlsNetworkDeps;
  readonly #fingerprint: string;
  readonly #knocks: KnockCheck;
  readonly #listener = createServer({ noDelay: true }, (socket) => this.#awaitKnock(socket));
  readonly #silent = new ConnectionLimit(this.#listener, { total: SILENT_MAX });
  /** It doesn't listen: it gets the connections that have knocked. */
  readonly #handshakes: Server;
  readonly #untrusted: ConnectionLimit;
  /** By the caller's and this end's address, because a TLS socket doesn't name the one below it. */
  readonly #trusters = new Map<string, () => void>();
  readonly #sockets = new Set<Socket>();
  #acceptor:
    | { readonly take: (connection: PeerConnection) => void; readonly signal: AbortSignal }
    | undefined;
  #address = "";

  private constructor(deps: TlsNetworkDeps) {
    const identity = selfSigned();
    this.#deps = deps;
    this.#fingerprint = fingerprintOf(new X509Certificate(identity.cert));
    this.#knocks = new KnockCheck(this.#fingerprint);
    this.#handshakes = createTlsServer({ ...identity, ...TLS }, (socket) => this.#secured(socket));
    this.#untrusted = new ConnectionLimit(this.#handshakes, { total: UNTRUSTED_MAX });
  }

  /** Other members reach this one at `address`. Throws `AddressInUse` or `ConfigInvalid`. */
  static async listen(address: Address, deps: TlsNetworkDeps): Promise<TlsNetwork> {
    const network = new TlsNetwork(deps);
    await network.#listen(address);
    return network;
  }

  get endpoint(): PeerEndpoint {
    return { address: this.#address, fingerprint: this.#fingerprint };
  }

  accept(take: (connection: PeerConnection) => void, signal: AbortSignal): void {
    this.#acceptor = { take, signal };
  }

  async connect(to: PeerEndpoint, signal: AbortSignal): Promise<PeerConnection> {
    for (let tries = 1; ; tries++) {
      try {
        return await this.#connect(to, signal);
      } catch (error) {
        if (tries === TRIES_MAX || !hasCause(error, "ECONNRESET", "EPIPE")) throw error;
      }
    }
  }

  async #connect(to: PeerEndpoint, signal: AbortSignal): Promise<PeerConnection> {
    signal.throwIfAborted();
    let socket: Socket | undefined;
    let step = "Can't connect to";
    try {
      const address = parseAddress(to.address, 1);
      if (address === undefined) throw new Error("it is not a host and a port");
      socket = this.#own(connect({ ...address, noDelay: true }));
      await once(socket, "connect", { signal });
      step = "The primary doesn't answer at";
      socket.write(knockFor(to.fingerprint));
      // No CA has signed the certificate. The fingerprint is checked before anything is sent.
      const secure = this.#own(connectTls({ socket, ...TLS, rejectUnauthorized: false }));
      socket = secure;
      await once(secure, "secureConnect", { signal });
      const certificate = secure.getPeerX509Certificate();
      if (certificate === undefined || fingerprintOf(certificate) !== to.fingerprint)
        throw new Error("another program has answered, with another certificate");
      return new TlsConnection(secure, { clock: this.#deps.clock });
    } catch (cause) {
      socket?.destroy();
      signal.throwIfAborted();
      // A name with several addresses fails with one error for each.
      const why = messageOf(cause instanceof AggregateError ? cause.errors[0] : cause);
      throw new MetaMasterError("PeerUnreachable", `${step} ${to.address}: ${why}`, { cause });
    }
  }

  /** Ends all connections at once. */
  async close(): Promise<void> {
    const closed = new Promise((resolve) => this.#listener.close(resolve));
    for (const socket of this.#sockets) socket.destroy(new Error("this member has stopped"));
    await closed;
  }

  async #listen({ host, port }: Address): Promise<void> {
    const { logger } = this.#deps;
    const listener = this.#listener;
    // On its own machine a name often stands for a loopback address.
    const isName = isIP(host) === 0 && host !== "localhost";
    try {
      await listen(listener, { host: isName ? EVERYWHERE : host, port }, TEXTS, BACKLOG);
    } catch (error) {
      if (!hasCause(error, "EADDRNOTAVAIL", "EAFNOSUPPORT")) throw error;
      await listen(listener, { host: EVERYWHERE, port }, TEXTS, BACKLOG);
      const message = `peer.address ${host} is not an address of this machine, so the member listens on all of them. Unless ${host} is forwarded to this machine, correct the setting`;
      logger.warn({}, message);
    }
    // For example, the process is out of open files. The listener continues.
    listener.on("error", (error) => logger.debug({ err: error }, "Can't accept a connection"));
    const bound = listener.address();
    this.#address = formatAddress({
      host,
      port: typeof bound === "object" && bound ? bound.port : port,
    });
  }

  #awaitKnock(socket: Socket): void {
    this.#own(socket);
    if (this.#acceptor?.signal.aborted !== false) return void socket.destroy();
    const timer = this.#deps.clock.after(UNTRUSTED_MS_MAX, () => socket.destroy());
    socket.once("close", () => timer.cancel());
    const read = (): void => {
      const knock: unknown = socket.read(KNOCK_BYTES);
      if (!Buffer.isBuffer(knock)) return;
      socket.off("readable", read);
      if (!this.#knocks.accepts(knock)) return void socket.destroy();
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

  #secured(socket: TLSSocket): void {
    const onTrusted = this.#trusters.get(keyOf(socket));
    if (onTrusted === undefined || this.#acceptor?.signal.aborted !== false)
      return void socket.destroy();
    this.#acceptor.take(new TlsConnection(socket, { clock: this.#deps.clock, onTrusted }));
  }

  #own<T extends Socket>(socket: T): T {
    this.#sockets.add(socket);
    socket.on("error", () => undefined).once("close", () => this.#sockets.delete(socket));
    return socket;
  }
}

function fingerprintOf({ fingerprint256 }: X509Certificate): string {
  return fingerprint256.replaceAll(":", "").toLowerCase();
}

function keyOf({ remoteAddress, remotePort, localAddress }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress}`;
}

function hasCause(error: unknown, ...codes: readonly unknown[]): boolean {
  const code: unknown = error instanceof Error && Reflect.get(Object(error.cause), "code");
  return codes.includes(code);
}
