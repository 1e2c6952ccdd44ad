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
import { checkRequest } from "../../runtime/http/request-guard.ts";

/** Each stream reads the bucket by itself, into its own memory. */
const STREAMS_MAX = 4;
const CONNECTIONS_MAX = 64;
/** Clients give up a silent connection, `fetch` in Node.js after five minutes. */
const KEEP_ALIVE_MS = 15_000;

const EVENT: LineFrame = {
  before: (change) => (change.op === "resolved" ? `id: ${change.cursor}\ndata: ` : "data: "),
  after: "\n\n",
};

export interface ChangeEventsDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Follows the log like `readChanges`: after the cursor, or else from the command's start. */
  readonly read: (
    cursor: string | undefined,
    signal: AbortSignal,
  ) => AsyncIterable<readonly Change[]>;
  /** No stream can succeed any more. Called when a consumer has got this error. */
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
    this.#server.on("request", (request, response) => void this.#serve(request, response));
  }

  /** Resolves with the address it listens on; throws `AddressInUse` or `UsageInvalid`. */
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

  async close(): Promise<void> {
    const closed = new Promise((resolve) => this.#server.close(resolve));
    this.#server.closeAllConnections();
    await Promise.allSettled([closed, ...this.#streams]);
  }

  async #serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const scope = new Scope();
    const disconnect = (): void =>
      scope.abort(new MetaMasterError("DeadlineExceeded", "the consumer disconnected"));
    // A response that waits behind another one of its connection is never closed.
    const { socket } = request;
    socket.once("close", disconnect);
    let stream: Promise<void> | undefined;
    try {
      this.#check(request);
      // An empty header is no cursor. To ignore it would silently start somewhere else.
      stream = this.#stream(request.headers["last-event-id"]?.toString(), response, scope.signal);
      this.#streams.add(stream);
      await stream;
    } catch (error) {
      if (scope.signal.aborted) return;
      this.#fail(response, error);
      if (hasCode(error, "HistoryReplaced"))
        response.once("close", () => this.#deps.onReplaced(error));
    } finally {
      if (stream !== undefined) this.#streams.delete(stream);
      socket.off("close", disconnect);
      disconnect();
      response.end();
    }
  }

  #check(request: IncomingMessage): void {
    checkRequest(request, { needs: "SameMachine" }, { from: "SameMachine", token: "" });
    // A web page sends no Origin for an image. It couldn't read the stream, but it would occupy one.
    if (
      request.headers["sec-fetch-site"] !== undefined &&
      request.headers["sec-fetch-site"] !== "none"
    )
      throw new MetaMasterError(
        "HttpForbidden",
        "Refused: this call is not accepted from web pages.",
      );
    if (request.method !== "GET" || request.url !== "/")
      throw requestInvalid("The stream is at `GET /`. Its filters are options of the command.");
    if (this.#streams.size >= STREAMS_MAX)
      throw new MetaMasterError("TooManyConsumers", `${STREAMS_MAX} consumers are connected.`);
  }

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
      for (const text of jsonLines(changes, EVENT))
        if (!response.write(text)) await once(response, "drain", { signal });
    }
  }

  async #keepAlive(response: ServerResponse, signal: AbortSignal): Promise<void> {
    // The stream waits inside a line only for a drain.
    while (await pause(this.#deps.clock, KEEP_ALIVE_MS, signal))
      if (!response.writableNeedDrain) response.write(":\n\n");
  }

  #fail(response: ServerResponse, error: unknown): void {
    this.#deps.logger.warn({ err: error }, `A consumer gets an error: ${messageOf(error)}`);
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
