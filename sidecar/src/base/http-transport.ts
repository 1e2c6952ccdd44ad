import type { Agent, AgentOptions, IncomingMessage } from "node:http";
import { Agent as HttpsAgent, request as httpsRequest } from "node:https";
import { keepBusyConnections } from "./system/busy-connections.ts";
import { http } from "./system/node-http.ts";
import { SLICE_BYTES, slicedBody } from "./sliced-body.ts";

/** A request for `HttpTransport.send`. */
export interface HttpRequest {
  readonly method: "GET" | "HEAD" | "POST" | "PUT" | "PATCH" | "DELETE";
  readonly url: URL;
  readonly headers: Readonly<Record<string, string>>;
  /** The parts of the body. They are sent in order, without copying them into one buffer. */
  readonly body?: readonly Uint8Array[] | undefined;
  readonly signal: AbortSignal;
  /** Called while a large body is sent. */
  readonly onProgress?: (() => void) | undefined;
}

/** How an `HttpTransport` connects to servers. */
export interface HttpTransportConfig {
  /** PEM of the CA that replaces the system's. */
  readonly ca: string | undefined;
  readonly maxSockets: number;
  /** The settings for an HTTP proxy. Without them, every connection is direct. */
  readonly proxy?: Pick<AgentOptions, "proxyEnv" | "timeout">;
}

/** The options of Node's HTTP agent that control the reuse of connections. */
export interface ConnectionOptions {
  readonly keepAlive: true;
  readonly maxSockets: number;
  readonly maxFreeSockets: number;
  readonly scheduling: "lifo";
}

/**
 * Returns the options with which an HTTP agent reuses its connections. The agent keeps few idle
 * connections, because a firewall that fails over silently drops all of them, and a retry must soon
 * get a new one. `keepBusyConnections` lets an agent keep more during a burst of requests.
 */
export function connectionOptions(maxSockets: number): ConnectionOptions {
  return { keepAlive: true, maxSockets, maxFreeSockets: 2, scheduling: "lifo" };
}

/**
 * An HTTPS agent that closes each connection that it failed to set up. Node's own agent leaves the
 * connection to a proxy open after the proxy has refused a tunnel.
 */
export class SecureAgent extends HttpsAgent {
  /** Connects like Node's agent, but destroys the socket if that fails. */
  override createConnection(
    ...[options, callback]: Parameters<HttpsAgent["createConnection"]>
  ): ReturnType<HttpsAgent["createConnection"]> {
    return super.createConnection(options, (error, socket) => {
      callback?.(error, socket);
      if (error) socket.destroy();
    });
  }
}

/**
 * Sends HTTP requests over keep-alive connections. It neither retries nor follows redirects, and a
 * request can be aborted at any time.
 *
 * It uses Node's agents, because `undici` can't limit its idle connections. If a firewall drops
 * them after a burst, all three attempts of a hedged request hang there, and the lease can expire.
 * `undici` also takes about 25 MB, and its version 8 needs Node.js 22.19.
 */
export class HttpTransport {
  readonly #http: Agent;
  readonly #https: HttpsAgent;

  constructor({ ca, maxSockets, proxy }: HttpTransportConfig) {
    const options = { ...connectionOptions(maxSockets), ...proxy };
    this.#http = new http.Agent(options);
    this.#https = new SecureAgent(ca === undefined ? options : { ...options, ca });
    keepBusyConnections(this.#http);
    keepBusyConnections(this.#https);
  }

  /**
   * Sends a request, and resolves once the status and headers of the response have arrived. The
   * caller must read or destroy the body. Rejects with Node's errors or with the signal's reason.
   */
  send({
    method,
    url,
    headers,
    body = [],
    signal,
    onProgress,
  }: HttpRequest): Promise<IncomingMessage> {
    signal.throwIfAborted();
    const length = body.reduce((sum, part) => sum + part.length, 0);
    const secure = url.protocol === "https:";
    // Without the length Node sends the body of a DELETE unframed, and the server ignores it.
    const hasBody = length > 0 || method === "POST" || method === "PUT" || method === "PATCH";
    const { promise, resolve, reject } = Promise.withResolvers<IncomingMessage>();
    const request = (secure ? httpsRequest : http.request)(url, {
      method,
      headers: hasBody ? { ...headers, "content-length": String(length) } : headers,
      agent: secure ? this.#https : this.#http,
    });

    const onAbort = (): void => {
      request.destroy();
      reject(signal.reason);
    };
    signal.addEventListener("abort", onAbort, { once: true });
    request.once("close", () => signal.removeEventListener("abort", onAbort));
    request.once("response", resolve);
    // This listener is never removed. Errors can also occur while the body is read, and the event
    // must not be unhandled then.
    request.on("error", reject);

    if (onProgress !== undefined && length > SLICE_BYTES) {
      slicedBody(body, onProgress).pipe(request);
    } else {
      for (const part of body) request.write(part);
      request.end();
    }
    return promise;
  }

  /** Sets the CA for new requests. Node does not reuse a connection that was made with another CA. */
  trust(ca: string): void {
    this.#https.options.ca = ca;
  }

  /** Closes all connections, including those of running requests. */
  close(): void {
    this.#http.destroy();
    this.#https.destroy();
  }
}
