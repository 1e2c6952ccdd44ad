import { createHash } from "node:crypto";
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { hasCode, messageOf, messageWithHint, MetaMasterError } from "../../base/errors.ts";
import { checkRequest, makeToken } from "../../runtime/http/request-guard.ts";
import type { UiSession } from "./ui-session.ts";

const HOST = "127.0.0.1";
const BARS_MAX = 500;

/** The running HTTP server of the web UI. */
export interface UiServer {
  /**
   * The address to open. The access token is in its fragment, which a browser sends to no server. A
   * cookie would be sent to every port of this machine.
   */
  readonly url: string;
  /** Stops listening, and closes all connections. */
  close(): void;
}

interface Site {
  readonly session: Pick<UiSession, "state" | "deletion">;
  /** The HTML. It contains no data of the cluster, so it is served without a token. */
  readonly page: string;
}

/**
 * Starts the HTTP server of the web UI on the loopback address, and returns its URL with a new
 * access token. Port 0 chooses a free port. Throws `AddressInUse` if it can't listen.
 */
export async function serveUi(site: Site, port: number): Promise<UiServer> {
  const token = makeToken();
  const headers = securityHeaders(site.page);
  const server = createServer((request, response) => {
    for (const [name, value] of Object.entries(headers)) response.setHeader(name, value);
    handleRequest(site, token, request, response).catch((error: unknown) =>
      sendError(response, error),
    );
  });

  await once(server.listen(port, HOST), "listening").catch((error: unknown) => {
    const message = `Can't listen on ${HOST}:${port}: ${messageOf(error)}.`;
    const hint = "Choose another port with --port, or leave it out.";
    throw new MetaMasterError("AddressInUse", message, { cause: error, hint });
  });

  const address = server.address();
  const actualPort = typeof address === "object" ? address?.port : port;
  return {
    url: `http://${HOST}:${actualPort}/#${token}`,
    close: () => server.close().closeAllConnections(),
  };
}

/**
 * Returns the security headers for all responses. Their Content Security Policy allows only the
 * page's own inline scripts and styles, and connections only to this server.
 */
function securityHeaders(page: string): Record<string, string> {
  const hashes = (tag: string): string =>
    [...page.matchAll(new RegExp(`<${tag}[^>]*>(.*?)</${tag}>`, "gs"))]
      .map(([, text = ""]) => `'sha256-${createHash("sha256").update(text).digest("base64")}'`)
      .join(" ");
  const policy = [
    "default-src 'none'",
    `script-src ${hashes("script")}`,
    `style-src ${hashes("style")}`,
    "connect-src 'self'",
    "img-src data:",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'",
    "trusted-types 'none'",
  ];
  return {
    "content-security-policy": policy.join("; "),
    "cache-control": "no-store",
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
    "referrer-policy": "no-referrer",
    "x-content-type-options": "nosniff",
  };
}

/**
 * Responds to one HTTP request for the page, `/api/state` or `/api/deletion`. Throws
 * `HttpForbidden` if the request is not allowed. Everything except the page needs the token.
 */
async function handleRequest(
  { session, page }: Site,
  token: string,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const [path, query] = (request.url ?? "").split("?");
  checkRequest(request, path === "/" ? {} : { needs: "Token" }, { from: "SameMachine", token });
  if (request.method !== "GET") return send(response, 405, { error: "This server only reads." });
  if (path === "/") {
    response.writeHead(200, { "content-type": "text/html; charset=utf-8" }).end(page);
    return;
  }

  const parameters = new URLSearchParams(query);
  const [fromMs, toMs, slot, bars = 0] = ["from", "to", "slot", "bars"].map((name) => {
    const text = parameters.get(name) ?? "";
    return /^\d{1,15}$/.test(text) ? Number(text) : undefined;
  });
  if (path === "/api/state") {
    const barsMax = Math.min(BARS_MAX, bars || BARS_MAX);
    return send(response, 200, session.state({ fromMs, toMs, barsMax }));
  }
  const period = fromMs === undefined || toMs === undefined ? undefined : { fromMs, toMs };
  const choice = slot === undefined ? period : { slot };
  if (path !== "/api/deletion" || choice === undefined) {
    return send(response, 404, { error: "There is no such call." });
  }

  const closed = new AbortController();
  response.once("close", () => closed.abort());
  send(response, 200, await session.deletion(choice, closed.signal));
}

/** Responds with an error as JSON: status 403 for `HttpForbidden`, and 500 for anything else. */
function sendError(response: ServerResponse, error: unknown): void {
  if (hasCode(error, "HttpForbidden")) {
    send(response, 403, {
      error: "Open the address that the command has printed, with its token.",
    });
  } else {
    send(response, 500, { error: messageWithHint(error) });
  }
}

/** Sends a complete JSON response. */
function send(response: ServerResponse, status: number, body: object): void {
  response.writeHead(status, { "content-type": "application/json" }).end(JSON.stringify(body));
}
