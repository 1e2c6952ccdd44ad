import { constants } from "node:crypto";
import type { ServerOptions } from "node:http";
import { createServer, type Server } from "node:https";
import type { Socket } from "node:net";
import type { SecureContextOptions } from "node:tls";
import { isDeepStrictEqual } from "node:util";
import type { Clock } from "../../base/clock.ts";
import { pause } from "../../base/concurrency/scope.ts";
import type { CertificateFiles, TlsIdentity } from "./certificate-files.ts";

const HANDSHAKE_MS_MAX = 10_000;
const RELOAD_EVERY_MS = 10_000;

/**
 * An HTTPS server that asks for client certificates, and whose own certificate can change. Without
 * a usable one it serves with a self-signed certificate: the kubelet's probes must succeed, or no
 * member could become primary.
 */
export class HttpsConnections {
  readonly server: Server;
  readonly #files: Pick<CertificateFiles, "current">;
  #identity: TlsIdentity | undefined;
  /** Connections that were accepted with the current certificate and CA. */
  #current = new WeakSet<Socket>();

  constructor(files: Pick<CertificateFiles, "current">, options: ServerOptions) {
    this.#files = files;
    this.server = createServer({
      ...options,
      ...this.#context(),
      handshakeTimeout: HANDSHAKE_MS_MAX,
      requestCert: true,
      // The kubelet has no certificate. `checkRequest` refuses other calls without one.
      rejectUnauthorized: false,
    });
    this.server.on("secureConnection", (socket) => this.#current.add(socket));
  }

  /**
   * Loads the certificate, and then keeps reloading it in the background until `signal` aborts. It
   * doesn't make the server listen.
   */
  async start(clock: Clock, signal: AbortSignal): Promise<void> {
    await this.#reload();
    void this.#watch(clock, signal);
  }

  /**
   * Returns whether a connection was accepted before the certificate or the CA last changed. It
   * should then close after its next response, because its client may have lost access.
   */
  isOutdated(socket: Socket): boolean {
    return !this.#current.has(socket);
  }

  /** Reloads the certificate every `RELOAD_EVERY_MS`, until `signal` aborts. */
  async #watch(clock: Clock, signal: AbortSignal): Promise<void> {
    while (await pause(clock, RELOAD_EVERY_MS, signal)) await this.#reload();
  }

  /**
   * Switches the server to the current certificate and CA if they have changed, which makes all
   * open connections outdated.
   */
  async #reload(): Promise<void> {
    const identity =
      (await this.#files.current()) ?? this.#identity ?? (await makePlaceholderIdentity());
    if (isDeepStrictEqual(identity, this.#identity)) return;
    this.#identity = identity;
    this.server.setSecureContext(this.#context());
    this.#current = new WeakSet();
  }

  /**
   * Returns the TLS options for the current certificate. Session tickets are off, so that a client
   * must present its certificate on each connection.
   */
  #context(): SecureContextOptions {
    return { ...this.#identity, secureOptions: constants.SSL_OP_NO_TICKET };
  }
}

/**
 * Generates a self-signed certificate that is also its own CA, for use until the configured one is
 * loaded. No client certificate is valid with it, because only this process has the CA's key.
 * Without `ca`, Node.js would trust the public CAs.
 */
async function makePlaceholderIdentity(): Promise<TlsIdentity> {
  // The library behind it takes 8 MB in each thread that loads it, and is rarely needed here.
  const { selfSigned } = await import("../../base/self-signed.ts");
  const own = await selfSigned();
  return { ...own, ca: own.cert };
}
