import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { hasCode, messageOf, messageWithHint, MetaMasterError } from "../../base/errors.ts";
import { checkRequest } from "../../runtime/http/request-guard.ts";
import type { UiSession } from "./ui-session.ts";

const HOST = "127.0.0.1";
const BARS_MAX = 500;

export interface UiServer {
  /**
   * The token is in the fragment, which a browser sends to no server. A cookie would go to all
   * ports.
   */
  readonly url: string;
  close(): void;
}

interface Site {
  readonly session: Pick<UiSession, "state" | "deletion">;
  /** It has no data, so it needs no token. */
  readonly page: string;
}

/**
 * Serves the page of `metamaster ui` on loopback, and returns its URL with a new token. Throws
 * `AddressInUse`. Port 0 is a free port.
 */
export async function serveUi(site: Site, port: number): Promise<UiServer> {
  const token = randomBytes(24).toString("base64url");
  const headers = securityHeaders(site.page);
  const server = createServer((request, response) => {
    for (const [name, value] of Object.entries(headers)) response.setHeader(name, value);
    answer(site, token, request, response).catch((error: unknown) => refuse(response, error));
  });
  await once(server.listen(port, HOST), "listening").catch((error: unknown) => {
    const message = `Can't listen on ${HOST}:${port}: ${messageOf(error)}.`;
    const hint = "Choose another port with --port, or leave it out.";
    throw new MetaMasterError("AddressInUse", message, { cause: error, hint });
  });
  const address = server.address();
  return {
    url: `http://${HOST}:${typeof address === "object" ? address?.port : port}/#${token}`,
    close: () => server.close().closeAllConnections(),
  };
}

/** Only the page's own scripts and styles apply, and they reach only this server. */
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

async function answer(
  { session, page }: Site,
  token: string,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  const [path, query] = (request.url ?? "").split("?");
  checkRequest(request, path === "/" ? {} : { needs: "Token" }, { from: "SameMachine", token });
  if (request.method !== "GET") return send(response, 405, { error: "This server only reads." });
  if (path === "/")
    return void response.writeHead(200, { "content-type": "text/html; charset=utf-8" }).end(page);
  const parameters = new URLSearchParams(query);
  const [fromMs, toMs, bars = 0] = ["from", "to", "bars"].map((name) => {
    const text = parameters.get(name) ?? "";
    return /^\d{1,15}$/.test(text) ? Number(text) : undefined;
  });
  if (path === "/api/state") {
    const barsMax = Math.min(BARS_MAX, bars || BARS_MAX);
    return send(response, 200, session.state({ fromMs, toMs, barsMax }));
  }
  if (path !== "/api/deletion" || fromMs === undefined || toMs === undefined)
    return send(response, 404, { error: "There is no such call." });
  const closed = new AbortController();
  response.once("close", () => closed.abort());
  send(response, 200, await session.deletion({ fromMs, toMs }, closed.signal));
}

function refuse(response: ServerResponse, error: unknown): void {
  if (hasCode(error, "HttpForbidden"))
    send(response, 403, {
      error: "Open the address that the command has printed, with its token.",
    });
  else send(response, 500, { error: messageWithHint(error) });
}

function send(response: ServerResponse, status: number, body: object): void {
  response.writeHead(status, { "content-type": "application/json" }).end(JSON.stringify(body));
}
