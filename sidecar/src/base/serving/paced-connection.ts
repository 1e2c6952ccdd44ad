import type { IncomingMessage, ServerResponse } from "node:http";
import type { Socket } from "node:net";
import { Duplex } from "node:stream";
import { dropConnection } from "./connection-limit.ts";
import type { FairQueue } from "./fair-queue.ts";

/**
 * The most bytes that the server gets in one turn. TLS and the HTTP parser need little time for so
 * few bytes, whatever they contain.
 */
const SLICE_BYTES = 2048;
/** The most bytes that may wait for the server. It is more than the largest valid request. */
const UNREAD_BYTES_MAX = 32 * 1024;
/** The least that a read counts toward that limit, or single bytes could keep the thread busy. */
const READ_BYTES_MIN = 256;
/**
 * A connection is closed after this many bytes of responses, because the kernel keeps them all if
 * the client doesn't read.
 */
const ANSWERED_BYTES_MAX = 256 * 1024;
/**
 * How many slices of a barrier request may skip the queue: one for the header, one for the body.
 */
const FREE_SLICES = 2;
const BARRIER_PATH = "/v1/barrier";
const BARRIER = `POST ${BARRIER_PATH}`;
/** The most empty lines in one request: one ends the header, and one ends a chunked body. */
const EMPTY_LINES_MAX = 2;
/** Matches a pipelined request. `admitRequest` would refuse it only after many slow turns. */
const PIPELINED = /\r\n\r\n[A-Z]+ \S+ HTTP\//;
/** How long a client may be silent before its first byte, and after our last one. */
const SILENT_MS_MAX = 75_000;
/** The idle timeout for a running GET request whose client has closed its sending side. */
const HALF_CLOSED_MS_MAX = 1000;

/** What the connections of one server share. */
export interface PacedConnectionDeps {
  readonly queue: FairQueue;
  /**
   * Whether the master calls the barrier on this server. If so, a barrier skips the queue if it is
   * the first request of a connection, or follows a successful barrier.
   */
  readonly servesMaster: boolean;
  /** Hands the connection to the server, right before its first bytes. */
  readonly open: (connection: PacedConnection) => void;
}

/**
 * A stream between a socket and the HTTP server, which keeps a client from occupying the main
 * thread. It buffers the client's bytes, and passes them to the server in small slices, one for
 * each turn that the `FairQueue` gives it. Only the master's barriers skip the queue. A client that
 * pipelines requests or sends too much is disconnected.
 */
export class PacedConnection extends Duplex {
  readonly socket: Socket;
  readonly #deps: PacedConnectionDeps;
  readonly #address: string;
  #unread: Buffer[] = [];
  /** How many more slices may skip the queue. */
  #freeSlices: number;
  /** The response to the latest request. */
  #response: ServerResponse | undefined;
  /** Whether `#freeSlices` was already set for the request after `#response`. */
  #isGranted = true;
  /** Whether this connection was handed to the server. */
  #isOpen = false;
  #isQueued = false;

  constructor(socket: Socket, deps: PacedConnectionDeps) {
    super();
    this.socket = socket;
    this.#deps = deps;
    this.#address = socket.remoteAddress ?? "";
    this.#freeSlices = deps.servesMaster ? FREE_SLICES : 0;
    socket.setTimeout(SILENT_MS_MAX);
    socket.on("data", (bytes: Buffer) => this.#receive(bytes));
    socket.on("end", () => this.#advance());
    socket.on("timeout", () => dropConnection(socket));
    socket.on("close", () => this.destroy());
    this.on("error", () => undefined);
  }

  /**
   * Returns how important it is to keep this connection open when the server has too many:
   *
   * - 2 while a barrier or another POST request is running.
   * - 1 after a successful barrier. The master may send its next one at any moment, which would fail
   *   if the connection closed then.
   * - 0 otherwise.
   */
  get priority(): number {
    const response = this.#response;
    if (response?.req.method !== "POST") return 0;
    if (!response.writableEnded) return 2;
    return isSuccessfulBarrier(response) ? 1 : 0;
  }

  /**
   * Records the start of a request, and returns whether it may be served. If the client has not
   * waited for its previous response, it closes the connection and returns false. Once the
   * connection has carried many bytes of responses, it sets `Connection: close` on this one.
   */
  admitRequest(response: ServerResponse): boolean {
    const { socket } = this;
    if (this.#response?.writableEnded === false || socket.writableLength > 0) this.#drop();
    if (this.destroyed) return false;

    // The master keeps its connection for any number of barriers.
    const isExempt = isBarrier(response.req) && isSuccessfulBarrier(this.#response);
    this.#response = response;
    this.#isGranted = false;
    if (!isExempt && socket.bytesWritten > ANSWERED_BYTES_MAX) {
      response.setHeader("connection", "close");
    }
    return true;
  }

  /** Sets the idle timeout of the socket. The HTTP server calls it for idle connections. */
  setTimeout(ms: number): this {
    this.socket.setTimeout(ms);
    return this;
  }

  /**
   * Buffers bytes from the client, and schedules them for the server. Closes the connection if too
   * many bytes wait, or if the client pipelines requests.
   */
  #receive(bytes: Buffer): void {
    this.#unread.push(bytes);
    const counted = this.#unread.reduce(
      (sum, { length }) => sum + Math.max(READ_BYTES_MIN, length),
      this.readableLength,
    );
    if (counted > UNREAD_BYTES_MAX || PIPELINED.test(bytes.toString("latin1"))) return this.#drop();

    // These bytes begin a new request, so decide whether it may skip the queue.
    if (!this.#isGranted && this.#response?.writableEnded === true) {
      const isMaster = this.#deps.servesMaster && isSuccessfulBarrier(this.#response);
      this.#freeSlices = isMaster ? FREE_SLICES : 0;
      this.#isGranted = true;
    }
    this.#advance();
  }

  /**
   * Passes the next slice of buffered bytes to the server if it may skip the queue, and otherwise
   * queues for a turn. After the client's last byte, passes on the end of the stream.
   */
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

  /** Whether the next slice of buffered bytes may skip the queue, as part of a barrier request. */
  #isNextSliceFree(): boolean {
    if (this.#freeSlices === 0) return false;
    const text = this.#unread[0]?.toString("latin1", 0, SLICE_BYTES) ?? "";
    if (this.#freeSlices === FREE_SLICES && !text.startsWith(BARRIER)) return false;
    // Allow only one request. A slice could hold a hundred, and the parser would read them all.
    return (text.match(/\n\r?\n/g)?.length ?? 0) <= EMPTY_LINES_MAX;
  }

  /**
   * Passes one slice of buffered bytes to the server, and schedules the next. Before the first
   * slice, it hands the connection to the server. Returns false if nothing was buffered.
   */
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

  /**
   * Tells the server that the client has stopped sending, or destroys a connection that sent
   * nothing. A running GET request is answered first: the server takes the end of the stream for a
   * disconnect, but some clients close their sending side before they read.
   */
  #passEnd(): void {
    const response = this.#response;
    if (!this.#isOpen) {
      this.destroy();
    } else if (response?.req.method !== "GET" || response.writableEnded) {
      this.push(null);
    } else {
      this.socket.setTimeout(HALF_CLOSED_MS_MAX);
      response.once("finish", () => this.push(null));
    }
  }

  /** Closes the socket at once, and destroys this stream. */
  #drop(): void {
    dropConnection(this.socket);
    this.destroy();
  }

  /** Does nothing, because the queue decides when bytes are passed on. */
  override _read(): void {
    // See `#advance`.
  }

  /** Sends the server's output to the client in one write. */
  override _writev(parts: readonly { chunk: Buffer }[], done: () => void): void {
    this.socket.write(Buffer.concat(parts.map(({ chunk }) => chunk)), () => done());
  }

  /** Closes our sending side of the socket, and limits how long the client may then be silent. */
  override _final(done: () => void): void {
    this.socket.setTimeout(SILENT_MS_MAX);
    this.socket.end(() => done());
  }

  /** Discards the buffered bytes, and destroys the socket. */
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
