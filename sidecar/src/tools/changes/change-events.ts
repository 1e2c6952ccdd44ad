import { once } from "node:events";
import type { IncomingMessage, ServerResponse } from "node:http";
import type { Clock } from "../../base/clock.ts";
import { pause, Scope } from "../../base/concurrency/scope.ts";
import { hasCode, messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { SERVER_OPTIONS } from "../../base/serving/guarded-connections.ts";
import { http } from "../../base/system/node-http.ts";
import type { Address } from "../../runtime/config/address.ts";
import { listen } from "../../runtime/config/listen.ts";
import type { Change } from "./change.ts";
import { jsonLines, type LineFrame } from "./change-lines.ts";
import { requestInvalid, toProblem } from "../../runtime/http/problem.ts";
import { checkRequest, hasToken } from "../../runtime/http/request-guard.ts";

/** The most consumers at once. Each stream reads the bucket by itself, into its own memory. */
const STREAMS_MAX = 4;
const CONNECTIONS_MAX = 64;
/**
 * The time between keep-alive comments. Clients close a silent connection, as `fetch` in Node.js
 * does after five minutes.
 */
const KEEP_ALIVE_MS = 15_000;

const EVENT: LineFrame = {
  before: (change) => (change.op === "resolved" ? `id: ${change.cursor}\ndata: ` : "data: "),
  after: "\n\n",
};

export interface ChangeEventsDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** What a consumer must send in the header `Authorization: Bearer`. */
  readonly token: string;
  /** Follows the log like `readChanges`: after the cursor, or else from the command's start. */
  readonly read: (
    cursor: string | undefined,
    signal: AbortSignal,
  ) => AsyncIterable<readonly Change[]>;
  /** Called after a consumer was sent `HistoryReplaced`. From then on no stream can succeed. */
  readonly onReplaced: (error: MetaMasterError) => void;
}

/** Serves the change stream as Server-Sent Events (docs/guides/changes.md). */
export class ChangeEvents {
  readonly #deps: ChangeEventsDeps;
  readonly #server = http.createServer(SERVER_OPTIONS);
  readonly #streams = new Set<Promise<void>>();

  constructor(deps: ChangeEventsDeps) {
    this.#deps = deps;
    this.#server.maxConnections = CONNECTIONS_MAX;
    this.#server.on("request", (request, response) => {
      void this.#serve(request, response);
    });
  }

  /**
   * Starts the HTTP server, and returns its address with the actual port. Throws `AddressInUse` or
   * `UsageInvalid`.
   */
  async listen(address: Address): Promise<Address> {
    await listen(this.#server, address, {
      inUse: "Stop that process, or choose another port with --listen.",
      code: "UsageInvalid",
      invalid: "Pass --listen a loopback address and a port that this user may use.",
    });
    this.#server.on("error", (error) => this.#deps.logger.error({ err: error }, error.message));
    const bound = this.#server.address();
    return typeof bound === "object" && bound !== null ? { ...address, port: bound.port } : address;
  }

  /** Stops the server, disconnects all consumers, and waits for their streams to end. */
  async close(): Promise<void> {
    const closed = new Promise((resolve) => this.#server.close(resolve));
    this.#server.closeAllConnections();
    await Promise.allSettled([closed, ...this.#streams]);
  }

  /**
   * Handles one HTTP request: checks it, and streams changes until the stream ends or the consumer
   * disconnects. Errors are sent to the consumer, and `HistoryReplaced` also goes to `onReplaced`.
   */
  async #serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const scope = new Scope();
    const disconnect = (): void =>
      scope.abort(new MetaMasterError("DeadlineExceeded", "the consumer disconnected"));
    // Watch the socket, because a response that is queued behind another one on its connection
    // never emits `close`.
    const { socket } = request;
    socket.once("close", disconnect);

    let stream: Promise<void> | undefined;
    try {
      this.#check(request);
      // An empty header is rejected as an invalid cursor. Ignoring it would silently start the
      // stream somewhere else.
      stream = this.#stream(request.headers["last-event-id"]?.toString(), response, scope.signal);
      this.#streams.add(stream);
      await stream;
    } catch (error) {
      if (scope.signal.aborted) return;
      this.#fail(response, error);
      if (hasCode(error, "HistoryReplaced")) {
        response.once("close", () => this.#deps.onReplaced(error));
      }
    } finally {
      if (stream !== undefined) this.#streams.delete(stream);
      socket.off("close", disconnect);
      disconnect();
      response.end();
    }
  }

  /**
   * Throws unless the request is a local `GET /` that has the token and doesn't come from a web
   * page, and fewer than `STREAMS_MAX` consumers are connected.
   */
  #check(request: IncomingMessage): void {
    const { token } = this.#deps;
    checkRequest(request, { needs: "SameMachine" }, { from: "SameMachine", token });
    if (!hasToken(request, token)) {
      throw new MetaMasterError("HttpForbidden", "Refused: the change stream needs a token.", {
        hint: "Send the header `Authorization: Bearer TOKEN`, with the token from --token-file, or else the one that the command has printed.",
      });
    }
    if (request.method !== "GET" || request.url !== "/") {
      throw requestInvalid("The stream is at `GET /`. Its filters are options of the command.");
    }
    if (this.#streams.size >= STREAMS_MAX) {
      throw new MetaMasterError(
        "TooManyConsumers",
        `${STREAMS_MAX} consumers are connected already, which is the limit.`,
      );
    }
  }

  /**
   * Writes the changes after `cursor` to the response as Server-Sent Events, as fast as the
   * consumer reads them. With the first batch it sends the status 200 and starts the keep-alive
   * comments.
   */
  async #stream(
    cursor: string | undefined,
    response: ServerResponse,
    signal: AbortSignal,
  ): Promise<void> {
    for await (const changes of this.#deps.read(cursor, signal)) {
      // The first batch shows that the cursor is valid.
      if (!response.headersSent) {
        response.writeHead(200, {
          "content-type": "text/event-stream",
          "cache-control": "no-store",
        });
        response.flushHeaders();
        void this.#keepAlive(response, signal);
      }
      for (const text of jsonLines(changes, EVENT)) {
        if (!response.write(text)) await once(response, "drain", { signal });
      }
    }
  }

  /** Writes an empty comment to the event stream every 15 s, until `signal` aborts. */
  async #keepAlive(response: ServerResponse, signal: AbortSignal): Promise<void> {
    // Write nothing while the response needs a drain. Only then can the stream be in the middle of
    // a line.
    while (await pause(this.#deps.clock, KEEP_ALIVE_MS, signal)) {
      if (!response.writableNeedDrain) response.write(":\n\n");
    }
  }

  /**
   * Logs an error and sends it to the consumer: as a `failure` event if the stream has begun, and
   * otherwise as a JSON response. The status is 410 if the log doesn't have the requested start.
   */
  #fail(response: ServerResponse, error: unknown): void {
    this.#deps.logger.warn({ err: error }, `A consumer's request failed: ${messageOf(error)}`);
    const { status, body } = toProblem(error);
    const text = JSON.stringify(body);
    if (response.headersSent) {
      response.write(`event: failure\ndata: ${text}\n\n`);
      return;
    }

    const isGone = hasCode(
      error,
      "CursorInvalid",
      "TargetTooOld",
      "TargetNotReached",
      "HistoryReplaced",
    );
    response.writeHead(isGone ? 410 : status, {
      "content-type": "application/json",
      connection: "close",
    });
    response.write(`${text}\n`);
  }
}
