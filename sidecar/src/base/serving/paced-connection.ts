import type { IncomingMessage, ServerResponse } from "node:http";
import type { Socket } from "node:net";
import { Duplex } from "node:stream";
import { dropConnection } from "./connection-limit.ts";
import type { FairQueue } from "./fair-queue.ts";

/** Bytes for one turn. Whatever they are, TLS and the HTTP parser need little time for them. */
const SLICE_BYTES = 2048;
/** More than the largest valid request. */
const UNREAD_BYTES_MAX = 32 * 1024;
/** A read counts as at least so many bytes, or single bytes could keep the thread busy. */
const READ_BYTES_MIN = 256;
/** A connection ends after so many bytes: if the client reads none, the kernel keeps them all. */
const ANSWERED_BYTES_MAX = 256 * 1024;
/** For the header and the body of one request. */
const FREE_SLICES = 2;
const BARRIER_PATH = "/v1/barrier";
const BARRIER = `POST ${BARRIER_PATH}`;
/** One ends the header of a request, and one a body in chunks. */
const EMPTY_LINES_MAX = 2;
/** A request right behind another one. `begin` would refuse it, but only after many slow turns. */
const PIPELINED = /\r\n\r\n[A-Z]+ \S+ HTTP\//;
/** Before the first byte, and after our last one. */
const SILENT_MS_MAX = 75_000;
const HALF_CLOSED_MS_MAX = 1000;

export interface PacedConnectionDeps {
  readonly queue: FairQueue;
  /**
   * The master calls the barrier here. So a barrier doesn't wait for a turn if it is the first
   * request of a connection, or follows a successful one.
   */
  readonly servesMaster: boolean;
  /** Hands the connection to the server, right before its first bytes. */
  readonly open: (connection: PacedConnection) => void;
}

/** Stands between a socket and the HTTP server, which gets the client's bytes only in its turns. */
export class PacedConnection extends Duplex {
  readonly socket: Socket;
  readonly #deps: PacedConnectionDeps;
  readonly #address: string;
  #unread: Buffer[] = [];
  #freeSlices: number;
  #response: ServerResponse | undefined;
  /** `#freeSlices` were set for the request after `#response`. */
  #isGranted = true;
  #isOpen = false;
  #isQueued = false;

  constructor(socket: Socket, deps: PacedConnectionDeps) {
    super();
    this.socket = socket;
    this.#deps = deps;
    this.#address = socket.remoteAddress ?? "";
    this.#freeSlices = deps.servesMaster ? FREE_SLICES : 0;
    socket.setTimeout(SILENT_MS_MAX);
    socket.on("data", (bytes: Buffer) => this.#received(bytes));
    socket.on("end", () => this.#advance());
    socket.on("timeout", () => dropConnection(socket));
    socket.on("close", () => this.destroy());
    this.on("error", () => undefined);
  }

  /**
   * 2: a barrier or another POST is running. 1: the last request was a successful barrier. The
   * master may send its next one at any moment, which would fail if the connection closed then.
   */
  get priority(): number {
    const response = this.#response;
    if (response?.req.method !== "POST") return 0;
    if (!response.writableEnded) return 2;
    return isSuccessfulBarrier(response) ? 1 : 0;
  }

  /** False: the client has not waited for its last answer, and the connection is closed now. */
  begin(response: ServerResponse): boolean {
    const { socket } = this;
    if (this.#response?.writableEnded === false || socket.writableLength > 0) this.#drop();
    if (this.destroyed) return false;
    // The master keeps its connection for any number of barriers.
    const isExempt = isBarrier(response.req) && isSuccessfulBarrier(this.#response);
    this.#response = response;
    this.#isGranted = false;
    if (!isExempt && socket.bytesWritten > ANSWERED_BYTES_MAX)
      response.setHeader("connection", "close");
    return true;
  }

  /** The HTTP server calls it for idle connections. */
  setTimeout(ms: number): this {
    this.socket.setTimeout(ms);
    return this;
  }

  #received(bytes: Buffer): void {
    this.#unread.push(bytes);
    const counted = this.#unread.reduce(
      (sum, { length }) => sum + Math.max(READ_BYTES_MIN, length),
      this.readableLength,
    );
    if (counted > UNREAD_BYTES_MAX || PIPELINED.test(bytes.toString("latin1"))) return this.#drop();
    if (!this.#isGranted && this.#response?.writableEnded === true) {
      const isMaster = this.#deps.servesMaster && isSuccessfulBarrier(this.#response);
      this.#freeSlices = isMaster ? FREE_SLICES : 0;
      this.#isGranted = true;
    }
    this.#advance();
  }

  #advance(): void {
    if (this.#isQueued || this.destroyed) return;
    if (this.#unread.length === 0) {
      if (this.socket.readableEnded) this.#passEnd();
    } else if (this.#isNextSliceFree()) {
      this.#freeSlices--;
      this.#passSlice();
    } else {
      this.#freeSlices = 0;
      this.#isQueued = true;
      this.#deps.queue.add(this.#address, () => this.#passSlice());
    }
  }

  /** A slice can hold a hundred requests, and the parser reads them all. */
  #isNextSliceFree(): boolean {
    if (this.#freeSlices === 0) return false;
    const text = this.#unread[0]?.toString("latin1", 0, SLICE_BYTES) ?? "";
    if (this.#freeSlices === FREE_SLICES && !text.startsWith(BARRIER)) return false;
    return (text.match(/\n\r?\n/g)?.length ?? 0) <= EMPTY_LINES_MAX;
  }

  #passSlice(): boolean {
    this.#isQueued = false;
    const bytes = this.#unread.shift();
    if (bytes === undefined) return false;
    if (bytes.length > SLICE_BYTES) this.#unread.unshift(bytes.subarray(SLICE_BYTES));
    const isNew = !this.#isOpen;
    if (isNew) {
      this.#isOpen = true;
      this.socket.setTimeout(0);
      this.#deps.open(this);
    }
    this.push(bytes.subarray(0, SLICE_BYTES));
    // A new stream would deliver its bytes later, and their time would not count for this turn.
    if (isNew || this.readableFlowing === true) this.read();
    this.#advance();
    return true;
  }

  /** The server takes the end for a disconnect, but some clients send it before they read. */
  #passEnd(): void {
    const response = this.#response;
    if (!this.#isOpen) this.destroy();
    else if (response?.req.method !== "GET" || response.writableEnded) this.push(null);
    else {
      this.socket.setTimeout(HALF_CLOSED_MS_MAX);
      response.once("finish", () => this.push(null));
    }
  }

  #drop(): void {
    dropConnection(this.socket);
    this.destroy();
  }

  override _read(): void {
    // The queue decides when bytes are passed on.
  }

  override _writev(parts: readonly { chunk: Buffer }[], done: () => void): void {
    this.socket.write(Buffer.concat(parts.map(({ chunk }) => chunk)), () => done());
  }

  override _final(done: () => void): void {
    this.socket.setTimeout(SILENT_MS_MAX);
    this.socket.end(() => done());
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#unread = [];
    this.socket.destroy();
    done(error);
  }
}

function isBarrier({ method, url }: IncomingMessage): boolean {
  return method === "POST" && url?.startsWith(BARRIER_PATH) === true;
}

function isSuccessfulBarrier(response: ServerResponse | undefined): boolean {
  return response?.writableEnded === true && response.statusCode === 200 && isBarrier(response.req);
}
