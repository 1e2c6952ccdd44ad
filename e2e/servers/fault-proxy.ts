import { once } from "node:events";
import { connect, createServer, type Server, type Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { listenLocally, localAddress } from "../tools/local-server.ts";

/** A fault applies from the first bytes of a request. */
export type Fault =
  | { readonly kind: "none" }
  /** The server executes the request, but the connection is reset before its response arrives. */
  | { readonly kind: "dropAnswer" }
  /** The server executes the request, but no response arrives and the connection stays open. */
  | { readonly kind: "stall" }
  /** The connection carries so many bytes of requests and responses, and then stays open. */
  | { readonly kind: "freeze"; readonly afterBytes: number }
  /** PUT requests get lost without a response, if their URL has `path`. Other requests succeed. */
  | { readonly kind: "stallPuts"; readonly path?: string }
  /** Each PUT request reaches the server this much later. */
  | { readonly kind: "latePuts"; readonly delayMs: () => number }
  /** Each PUT, GET and HEAD request reaches the server this much later. */
  | { readonly kind: "late"; readonly delayMs: () => number }
  /** The connection is reset before the request reaches the server. */
  | { readonly kind: "reset" }
  /** The response arrives at this rate. */
  | { readonly kind: "slow"; readonly bytesPerSecond: number }
  /** The connection ends after this part of the response. */
  | { readonly kind: "cut"; readonly afterBytes: number }
  /**
   * Puts of objects and parts need a checksum, which MinIO and versitygw forgive
   * (https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObject.html, Content-MD5).
   */
  | { readonly kind: "objectLock" }
  /** The proxy responds instead of the server. */
  | { readonly kind: "answer"; readonly status: number; readonly body: string };

const LATE = { latePuts: /^PUT /, late: /^(PUT|GET|HEAD) / };

function isPut(chunk: Buffer, path = ""): boolean {
  return /^PUT (\S*)/.exec(chunk.toString("latin1", 0, 1024))?.[1]?.includes(path) === true;
}

function hasChecksum(chunk: Buffer): boolean {
  return /^(content-md5|x-amz-checksum-(crc|sha)\w+):/im.test(chunk.toString("latin1", 0, 8192));
}

/** A TCP proxy in front of an object store that injects network faults. */
export class FaultProxy {
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();
  readonly #target: number;
  readonly #host: string;
  #fault: Fault = { kind: "none" };
  #times = Infinity;
  /** Connections up to this number are silent. */
  #silentUpTo = 0;
  /** The number of requests with a fault so far. */
  hits = 0;
  /** The number of connections so far. */
  connections = 0;

  private constructor(target: number, host: string) {
    this.#host = host;
    this.#target = target;
    this.#server = createServer((client) => this.#connect(client));
  }

  /** `host`: the address of this machine at which the store listens, and the proxy will. */
  static async start(targetPort: number, host = "127.0.0.1"): Promise<FaultProxy> {
    const proxy = new FaultProxy(targetPort, host);
    await listenLocally(proxy.#server, host);
    return proxy;
  }

  get endpoint(): string {
    return `http://${localAddress(this.#server, this.#host)}`;
  }

  /** The number of open connections. */
  get open(): number {
    return this.#sockets.size / 2;
  }

  /** Applies a fault to the next `times` requests, each on a new connection. */
  async set(fault: Fault, times = Infinity): Promise<void> {
    this.#fault = fault;
    this.#times = times;
    // Requests on existing connections would not be counted. The pause lets clients notice that
    // their connections are closed.
    for (const socket of this.#sockets) socket.destroy();
    await sleep(40);
  }

  /** All connections so far stay open but carry no more bytes, as if a firewall failed over. */
  silence(): void {
    this.#silentUpTo = this.connections;
  }

  async stop(): Promise<void> {
    for (const socket of this.#sockets) socket.destroy();
    this.#server.close();
    await once(this.#server, "close");
  }

  #take(): Fault {
    if (this.#fault.kind === "none" || this.#times <= 0) return { kind: "none" };
    this.#times--;
    this.hits++;
    return this.#fault;
  }

  #connect(client: Socket): void {
    const connection = ++this.connections;
    const upstream = connect(this.#target, this.#host);
    for (const socket of [client, upstream]) {
      this.#sockets.add(socket);
      socket.on("error", () => undefined);
    }
    client.on("close", () => upstream.destroy());
    upstream.on("close", () => client.end());
    for (const socket of [client, upstream]) socket.on("close", () => this.#sockets.delete(socket));
    let fault: Fault | { readonly kind: "swallow" } | undefined;
    let carried = 0;
    const isFrozen = (chunk: Buffer): boolean => {
      if (fault?.kind !== "freeze" || (carried += chunk.length) <= fault.afterBytes) return false;
      for (const socket of [client, upstream]) socket.pause();
      return true;
    };
    client.on("data", (chunk: Buffer) => {
      if (connection <= this.#silentUpTo) return;
      fault ??= this.#take();
      if (isFrozen(chunk)) return;
      // A connection carries several requests, so every chunk may be the start of a PUT.
      if (fault.kind === "stallPuts" && isPut(chunk, fault.path)) fault = { kind: "swallow" };
      if (fault.kind === "swallow") return;
      if ("delayMs" in fault && LATE[fault.kind].test(chunk.toString("latin1", 0, 5))) {
        client.pause();
        setTimeout(() => {
          upstream.write(chunk);
          client.resume();
        }, fault.delayMs());
        return;
      }
      if (fault.kind === "reset") {
        client.resetAndDestroy();
      } else if (fault.kind === "answer") {
        answer(client, fault.status, fault.body);
      } else if (fault.kind === "objectLock" && isPut(chunk) && !hasChecksum(chunk)) {
        answer(client, 400, "<Error><Code>InvalidRequest</Code></Error>");
      } else {
        upstream.write(chunk);
      }
    });
    let passed = 0;
    upstream.on("data", (chunk: Buffer) => {
      if (connection <= this.#silentUpTo || isFrozen(chunk)) return;
      const kind = fault?.kind ?? "none";
      if (kind === "dropAnswer") {
        client.resetAndDestroy();
      } else if (kind === "stall") {
        return;
      } else if (fault?.kind === "slow") {
        trickle(upstream, client, chunk, fault.bytesPerSecond);
      } else if (fault?.kind === "cut") {
        client.write(chunk.subarray(0, Math.max(0, fault.afterBytes - passed)));
        passed += chunk.length;
        if (passed >= fault.afterBytes) client.end();
      } else {
        client.write(chunk);
      }
    });
  }
}

function answer(client: Socket, status: number, body: string): void {
  const head = `HTTP/1.1 ${status} Fault\r\ncontent-type: application/xml\r\ncontent-length: ${Buffer.byteLength(body)}\r\nconnection: close\r\n\r\n`;
  client.end(head + body);
}

function trickle(upstream: Socket, client: Socket, chunk: Buffer, bytesPerSecond: number): void {
  upstream.pause();
  const step = Math.max(1, Math.floor(bytesPerSecond / 20));
  let sent = 0;
  const timer = setInterval(() => {
    if (client.destroyed || sent >= chunk.length) {
      clearInterval(timer);
      upstream.resume();
      return;
    }
    client.write(chunk.subarray(sent, sent + step));
    sent += step;
  }, 50);
}
