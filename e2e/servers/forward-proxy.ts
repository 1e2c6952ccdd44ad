import { readFileSync } from "node:fs";
import { createServer, request as httpRequest, type IncomingMessage } from "node:http";
import { connect } from "node:net";
import type { Duplex } from "node:stream";
import { TLSSocket } from "node:tls";
import { CertificateAuthority } from "../cluster/local/certificates.ts";
import { listenLocally } from "../tools/local-server.ts";

export const PROXY_PASSWORD = "word-of-the-proxy";
const AUTHORIZATION = `Basic ${Buffer.from(`user:${PROXY_PASSWORD}`).toString("base64")}`;

/**
 * An HTTP proxy with a password. Only it knows the hosts `*.proxied.test`, so a request that
 * bypasses it fails. A tunnel to port 443 gets TLS in front of the host's HTTP server.
 */
export class ForwardProxy {
  /** The ports on loopback, by host. */
  readonly hosts = new Map<string, number>();
  /** The hosts that clients have asked for. */
  readonly requested = new Set<string>();
  url = "";
  caFile = "";
  readonly #server = createServer();
  readonly #sockets = new Set<Duplex>();

  async start(folder: string): Promise<void> {
    const authority = new CertificateAuthority(folder);
    await authority.create();
    await authority.issue("hosts", "/CN=hosts", ["DNS:*.proxied.test"]);
    const [key, cert] = ["key", "crt"].map((type) => readFileSync(authority.path(`hosts.${type}`)));
    this.caFile = authority.path("ca.crt");
    this.#server.on("connection", (socket) => this.#sockets.add(socket));
    this.#server.on("request", (request, response) => {
      const { hostname, pathname, search } = new URL(request.url ?? "");
      const port = this.#portOf(hostname, request);
      if (port === undefined) {
        response.writeHead(407).end();
        return;
      }
      const { method, headers } = request;
      const target = { host: "127.0.0.1", port, path: pathname + search, method, headers };
      const sent = httpRequest(target, (answer) =>
        answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers)),
      );
      request.pipe(sent.on("error", () => response.destroy()));
    });
    this.#server.on("connect", (request, socket) => {
      socket.on("error", () => undefined);
      const [host = "", wanted] = (request.url ?? "").split(":");
      const port = this.#portOf(host, request);
      if (port === undefined) {
        socket.end("HTTP/1.1 407 Who are you\r\n\r\n");
        return;
      }
      socket.write("HTTP/1.1 200 OK\r\n\r\n");
      const client =
        wanted === "443" ? new TLSSocket(socket, { isServer: true, key, cert }) : socket;
      const target = connect(port, "127.0.0.1");
      this.#sockets.add(target);
      for (const each of [client, target]) each.on("error", () => socket.destroy());
      client.pipe(target).pipe(client);
    });
    this.url = `http://user:${PROXY_PASSWORD}@${await listenLocally(this.#server)}`;
  }

  stop(): void {
    for (const socket of this.#sockets) socket.destroy();
    this.#server.close();
  }

  #portOf(host: string, { headers }: IncomingMessage): number | undefined {
    this.requested.add(host);
    return headers["proxy-authorization"] === AUTHORIZATION ? this.hosts.get(host) : undefined;
  }
}
