import { createServer, type RequestListener, type Server } from "node:http";
import type { Registry } from "prom-client";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import { sharedCall } from "../../../sidecar/src/base/concurrency/shared-call.ts";
import {
  guardConnections,
  SERVER_OPTIONS,
} from "../../../sidecar/src/base/serving/guarded-connections.ts";

/**
 * The limits on connections. Each may hold an answer in memory, and with many clusters the metrics
 * take megabytes.
 */
const LIMITS = { total: 64, perAddress: 8, servesMaster: false };
const METRICS_EVERY_MS = 1000;

/** The sources of the answers to `/metrics` and `/readyz`. */
export interface ServeHttpDeps {
  readonly clock: Clock;
  readonly registry: Registry;
  readonly isReady: () => boolean;
}

/**
 * Starts an HTTP server for `/metrics`, `/healthz` and `/readyz`. The returned `close` stops it and
 * closes all its connections.
 */
export function serveHttp(
  port: number,
  { clock, registry, isReady }: ServeHttpDeps,
): { readonly server: Server; readonly close: () => void } {
  const metrics = sharedCall(clock, METRICS_EVERY_MS, () => registry.metrics());
  const serve: RequestListener = (request, response) => {
    const answer = (status: number, text: string, type = "text/plain"): void => {
      response.writeHead(status, { "content-type": type }).end(text);
    };

    const path = request.url ?? "/";
    if (path === "/healthz") return answer(200, "ok\n");
    if (path === "/readyz") return isReady() ? answer(200, "ok\n") : answer(503, "stopping\n");
    if (path !== "/metrics") {
      return answer(404, "Not found. The paths are /metrics, /healthz and /readyz.\n");
    }
    metrics().then(
      (text) => answer(200, text, registry.contentType),
      (error: unknown) => answer(500, `${String(error)}\n`),
    );
  };

  const server = createServer(SERVER_OPTIONS);
  const connections = guardConnections(server, LIMITS, { clock, serve });
  server.listen({ port, backlog: 4096 });
  const close = (): void => {
    server.close();
    connections.closeAll();
  };
  return { server, close };
}
