import type { IncomingMessage, Server, ServerResponse } from "node:http";
import type { Clock } from "../../base/clock.ts";
import { Scope } from "../../base/concurrency/scope.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { http } from "../../base/system/node-http.ts";
import type { Address } from "../config/address.ts";
import { listen, type ListenTexts } from "../config/listen.ts";
import { guardConnections, SERVER_OPTIONS } from "../../base/serving/guarded-connections.ts";
import { HttpsConnections } from "./https-connections.ts";
import { requestInvalid, toProblem } from "./problem.ts";
import { checkRequest, isTrusted, type Access } from "./request-guard.ts";
import { checkQuery, json, routes, type Answer, type RouteCall } from "./routes.ts";
import type { ServedMember } from "./served-member.ts";
import type { CertificateFiles } from "./certificate-files.ts";

export interface HttpConfig {
  /** Where to listen. Port 0 picks a free port. */
  readonly address: Address;
  readonly access: Access;
  /** The certificate for HTTPS. Undefined means plain HTTP. */
  readonly certificate?: Pick<CertificateFiles, "current"> | undefined;
}

const LOCAL_LIMITS = { total: 2048, servesMaster: true };
const REMOTE_LIMITS = { total: 512, perAddress: 64, servesMaster: false };
/**
 * How long a call waits for the state from the member's thread. The kubelet disconnects earlier,
 * after the timeout of its probe.
 */
const REFRESH_SECONDS = 600;
/** How long `close` keeps the connections open, so that waiting calls get their error responses. */
const CLOSE_MS = 20;
/**
 * The fields of a response that a caller without a credential gets. None of them is free text,
 * which could contain a file name, an error or the master's output.
 */
const PUBLIC_FIELDS: ReadonlySet<string> = new Set([
  "code",
  "epoch",
  "generation",
  "member",
  "ok",
  "open",
  "primary",
  "ready",
  "role",
  "since",
  "status",
  "version",
  "writable",
]);

export interface HttpDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly member: ServedMember;
}

/** Serves the member's HTTP API on one address (docs/reference/http.md). */
export class MemberHttp {
  readonly #config: HttpConfig;
  readonly #deps: HttpDeps;
  readonly #server: Server;
  readonly #https: HttpsConnections | undefined;
  readonly #closing = new AbortController();
  readonly #connections: ReturnType<typeof guardConnections>;

  constructor(config: HttpConfig, deps: HttpDeps) {
    this.#config = config;
    this.#deps = deps;
    const serve = (request: IncomingMessage, response: ServerResponse): void => {
      void this.#serve(request, response);
    };
    this.#https = config.certificate && new HttpsConnections(config.certificate, SERVER_OPTIONS);
    this.#server = this.#https?.server ?? http.createServer(SERVER_OPTIONS);
    const limits = config.access.from === "Anywhere" ? REMOTE_LIMITS : LOCAL_LIMITS;
    this.#connections = guardConnections(this.#server, limits, { clock: deps.clock, serve });
  }

  /**
   * Loads the certificate, if any, starts listening, and returns the address with the actual port.
   * Throws `AddressInUse` or `HttpAddressInvalid`.
   */
  async listen(): Promise<Address> {
    const { address, access } = this.#config;
    const { host, port } = address;
    await this.#https?.start(this.#deps.clock, this.#closing.signal);
    await listen(this.#server, address, listenTexts(access));
    this.#server.on("error", (error) =>
      this.#deps.logger.error({ err: error }, `HTTP: ${error.message}`),
    );
    const bound = this.#server.address();
    return { host, port: typeof bound === "object" && bound !== null ? bound.port : port };
  }

  /** Stops listening, answers waiting calls with an error, and closes every connection. */
  async close(): Promise<void> {
    this.#closing.abort(new MetaMasterError("MemberStopped", "the member is stopping"));
    const closed = new Promise<void>((resolve) => this.#server.close(() => resolve()));
    this.#server.closeIdleConnections();
    await this.#deps.clock.sleep(CLOSE_MS);
    this.#connections.closeAll();
    await closed;
  }

  /**
   * Handles one request and writes its response. An error becomes a JSON response, and is also
   * logged if it is unexpected.
   */
  async #serve(request: IncomingMessage, response: ServerResponse): Promise<void> {
    let answer: Answer;
    try {
      answer = await this.#route(request, response);
    } catch (error) {
      if (!(error instanceof MetaMasterError)) {
        this.#deps.logger.error(
          { err: error },
          `${request.method} ${request.url}: ${messageOf(error)}`,
        );
      }
      const { status, body } = toProblem(error);
      answer = json(status, body);
    }

    if (!isTrusted(request, this.#config.access)) answer = this.#publicPartOf(answer);

    if (response.destroyed || response.headersSent) return;
    // The rest of an unread body would be parsed as the next request.
    const mustClose = hasUnreadBody(request) || this.#https?.isOutdated(request.socket) === true;
    response.writeHead(answer.status, {
      "content-type": answer.contentType,
      "content-length": Buffer.byteLength(answer.text),
      "cache-control": "no-store",
      ...(mustClose ? { connection: "close" } : {}),
    });
    response.end(request.method === "HEAD" ? undefined : answer.text);
  }

  /**
   * Reduces a response to what a caller without a credential may see. With HTTPS that is only
   * whether the call has succeeded. A 4xx response stays, because it is only about the request.
   */
  #publicPartOf(answer: Answer): Answer {
    const { status, body } = answer;
    if (status >= 400 && status < 500) return answer;
    if (this.#https !== undefined) return json(status, { ok: status < 400 });
    if (body === undefined) return answer;
    const fields = Object.entries(body).filter(([name]) => PUBLIC_FIELDS.has(name));
    return json(status, Object.fromEntries(fields));
  }

  /**
   * Finds the request's route, checks the method, the access and the query, and returns the result
   * of the route's handler. A wrong method gives a 405 response, and the other checks throw.
   */
  async #route(request: IncomingMessage, response: ServerResponse): Promise<Answer> {
    const target = request.url ?? "/";
    const mark = target.indexOf("?");
    const path = mark < 0 ? target : target.slice(0, mark);
    const route = Object.hasOwn(routes, path) ? routes[path] : undefined;
    if (route === undefined) {
      throw new MetaMasterError(
        "HttpNotFound",
        `Unknown path ${JSON.stringify(path.slice(0, 100))}.`,
        {
          hint: `Known paths: ${Object.keys(routes).join(", ")}.`,
        },
      );
    }

    const method = request.method === "HEAD" ? "GET" : request.method;
    if (method !== route.method) {
      response.setHeader("allow", route.method);
      const error = requestInvalid(`${path} needs ${route.method}, not ${request.method}.`);
      return json(405, toProblem(error).body);
    }

    checkRequest(request, route, this.#config.access);
    const query = new URLSearchParams(mark < 0 ? "" : target.slice(mark + 1));
    checkQuery(route, query);

    const { member } = this.#deps;
    const within: RouteCall["within"] = (seconds, work) => this.#within(response, seconds, work);
    if (member.refresh !== undefined) await within(REFRESH_SECONDS, member.refresh);
    return await route.handle({ member, request, query, within });
  }

  /**
   * Runs `work` with a signal that aborts after `seconds`, when the caller disconnects, or when the
   * server closes.
   */
  async #within<T>(
    response: ServerResponse,
    seconds: number,
    work: (signal: AbortSignal) => Promise<T>,
  ): Promise<T> {
    const scope = new Scope(this.#closing.signal);
    const onClose = (): void =>
      scope.abort(new MetaMasterError("DeadlineExceeded", "the caller disconnected"));
    response.once("close", onClose);
    if (response.destroyed) onClose();
    scope.abortAfter(this.#deps.clock, seconds * 1000, () => timedOut(seconds));
    try {
      return await work(scope.signal);
    } finally {
      scope.close();
      response.off("close", onClose);
    }
  }
}

/** Returns whether the request has announced a body that has not been received completely. */
function hasUnreadBody({ complete, headers }: IncomingMessage): boolean {
  if (complete) return false;
  const length = headers["content-length"];
  return length === undefined ? headers["transfer-encoding"] !== undefined : Number(length) > 0;
}

/**
 * Returns the error code and the hints for a failure to listen, which mention the setting of this
 * listener's address.
 */
function listenTexts({ from }: Access): ListenTexts {
  const setting = from === "Anywhere" ? "http.remoteAddress" : "http.address";
  return {
    inUse: `Stop that process, or choose another port with \`${setting}\` (0 picks a free one). Each member on a machine needs its own \`member\`, \`dataDirectory\` and \`${setting}\`.`,
    code: "HttpAddressInvalid",
    invalid: `Set \`${setting}\` to an address of this machine and to a port that this user may use.`,
  };
}

/** Builds the `DeadlineExceeded` error for a call that took longer than `seconds`. */
function timedOut(seconds: number): MetaMasterError {
  return new MetaMasterError("DeadlineExceeded", `Not done within ${seconds} s.`, {
    hint: "It may still complete. `metamaster status` shows the last error; try again, or allow more time.",
  });
}
