import { once } from "node:events";
import type { IncomingMessage, Server, ServerResponse } from "node:http";
import { http } from "../../base/system/node-http.ts";

/** The path that answers 503 while the master says that it is loading its state. */
export const LOADED_PATH = "/loaded";
const VERSION = 1;
const WAIT_SECONDS = 30;
const WAIT_SECONDS_MAX = 3600;

/**
 * Stands in for the sidecar of a master that is not replicated, as in a drill. It tells the master
 * that it is primary, and lets each barrier succeed at once.
 */
export class StubSidecar {
  /** How often the master has called the barrier. */
  barriers = 0;
  /** The master's last request for its role had `loading=true`. */
  isLoading = false;
  readonly #server: Server;
  readonly #role: object;

  constructor(member: string) {
    this.#server = http.createServer((request, response) => this.#answer(request, response));
    this.#role = {
      member,
      role: "Primary",
      version: VERSION,
      writable: true,
      epoch: 1,
      primary: member,
      reason: "the master runs without replication",
      since: new Date(performance.timeOrigin).toISOString(),
    };
  }

  /** Returns the value for the master's METAMASTER_URL. Call `listen` first. */
  get url(): string {
    const address = this.#server.address();
    const port = typeof address === "object" ? address?.port : address;
    return `http://127.0.0.1:${port}`;
  }

  /** Listens on loopback until `close`. Port 0 chooses a free one. */
  async listen(port: number): Promise<void> {
    await once(this.#server.listen(port, "127.0.0.1"), "listening");
  }

  /** Stops listening, and closes all connections. */
  close(): void {
    this.#server.close().closeAllConnections();
  }

  /** Answers a barrier, a request for the role, or `LOADED_PATH`. Anything else gets a 404. */
  #answer(request: IncomingMessage, response: ServerResponse): void {
    request.resume();
    const [path, query] = (request.url ?? "").split("?");
    switch (`${request.method} ${path}`) {
      case "POST /v1/barrier":
        this.barriers++;
        return send(response, 200, {});
      case "GET /v1/role":
        return this.#answerRole(new URLSearchParams(query), response);
      case `GET ${LOADED_PATH}`:
        return send(response, this.isLoading ? 503 : 200, {});
      default:
        return send(response, 404, {});
    }
  }

  /** Sends the role. It never changes, so a long poll for a newer version takes its full time. */
  #answerRole(query: URLSearchParams, response: ServerResponse): void {
    this.isLoading = query.get("loading") === "true";
    if (query.get("version") !== String(VERSION)) return send(response, 200, this.#role);

    const seconds = Math.min(Number(query.get("waitSeconds") ?? WAIT_SECONDS), WAIT_SECONDS_MAX);
    response.setTimeout(Math.max(1, seconds * 1000 || 0), () => send(response, 200, this.#role));
  }
}

function send(response: ServerResponse, status: number, body: object): void {
  response.writeHead(status, { "content-type": "application/json" }).end(JSON.stringify(body));
}
