import { once } from "node:events";
import { connect, createServer, type Server, type Socket } from "node:net";
import type { BucketConfig } from "../../sidecar/src/bucket/open.ts";
import { listenLocally, localAddress } from "../../e2e/tools/local-server.ts";
import { DISTANT_MS } from "./distant-store.ts";

/** A link carries packets, so a small message doesn't wait behind whole chunks of large ones. */
const SMALL_BYTES = 8192;
const REQUEST_LINE = /^(GET|HEAD|PUT|POST|DELETE) (\/\S*) HTTP/;

export interface Traffic {
  /** By HTTP method. A listing counts as `LIST`. */
  readonly requests: Readonly<Record<string, number>>;
  readonly upBytes: number;
  readonly downBytes: number;
}

/** One machine's link to an S3 store over HTTP: it delays, throttles and counts. */
export class StoreLink {
  /** Added to each request. */
  delayMs = DISTANT_MS;
  /** For each direction, shared by all connections. */
  bytesPerSecond = Infinity;
  readonly #store: BucketConfig;
  readonly #server: Server = createServer({ noDelay: true }, (client) => this.#connect(client));
  readonly #sockets = new Set<Socket>();
  readonly #requests: Record<string, number> = {};
  readonly #up = { bytes: 0, freeAt: 0 };
  readonly #down = { bytes: 0, freeAt: 0 };

  private constructor(store: BucketConfig) {
    this.#store = store;
  }

  static async start(store: BucketConfig): Promise<StoreLink> {
    const link = new StoreLink(store);
    await listenLocally(link.#server);
    return link;
  }

  /** The store's bucket, reached through this link. */
  get bucket(): BucketConfig {
    return { ...this.#store, endpoint: `http://${localAddress(this.#server)}` };
  }

  /** Since the start. */
  traffic(): Traffic {
    return {
      requests: { ...this.#requests },
      upBytes: this.#up.bytes,
      downBytes: this.#down.bytes,
    };
  }

  async stop(): Promise<void> {
    for (const socket of this.#sockets) socket.destroy();
    this.#server.close();
    await once(this.#server, "close");
  }

  #connect(client: Socket): void {
    const port = Number(new URL(this.#store.endpoint ?? "").port);
    const store = connect({ port, host: "127.0.0.1", noDelay: true });
    for (const socket of [client, store]) {
      this.#sockets.add(socket);
      socket.on("error", () => undefined).on("close", () => this.#sockets.delete(socket));
    }
    client.on("close", () => store.destroy());
    this.#carry(client, store, this.#up, (chunk) => (this.#count(chunk) ? this.delayMs : 0));
    this.#carry(store, client, this.#down, () => 0);
  }

  /** Returns whether the chunk begins a request. */
  #count(chunk: Buffer): boolean {
    const [, method, path = ""] = REQUEST_LINE.exec(chunk.toString("latin1", 0, 2048)) ?? [];
    if (method === undefined) return false;
    const kind = path.includes("list-type=") ? "LIST" : method;
    this.#requests[kind] = (this.#requests[kind] ?? 0) + 1;
    return true;
  }

  #carry(
    from: Socket,
    to: Socket,
    direction: { bytes: number; freeAt: number },
    delayMsOf: (chunk: Buffer) => number,
  ): void {
    let sent = Promise.resolve();
    const send = (chunk: Buffer): Promise<void> =>
      new Promise((resolve) => to.write(chunk, () => resolve()));
    from.on("data", (chunk: Buffer) => {
      const now = performance.now();
      direction.bytes += chunk.length;
      // A timer that fires late must not cost bandwidth.
      const begin = Math.max(direction.freeAt, now - 5);
      direction.freeAt = begin + (chunk.length / this.bytesPerSecond) * 1000;
      const queuedMs = chunk.length > SMALL_BYTES ? direction.freeAt - now : 0;
      const waitMs = Math.max(queuedMs, delayMsOf(chunk));
      from.pause();
      const due = waitMs < 1 ? undefined : new Promise((resolve) => setTimeout(resolve, waitMs));
      sent = Promise.all([sent, due]).then(() => send(chunk));
      void sent.then(() => from.resume());
    });
    from.on("close", () => void sent.then(() => to.end()));
  }
}
