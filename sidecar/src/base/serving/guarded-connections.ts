import type { IncomingMessage, RequestListener, Server, ServerOptions } from "node:http";
import type { Socket } from "node:net";
import type { Clock } from "../clock.ts";
import { ConnectionLimit, type ConnectionLimitConfig } from "./connection-limit.ts";
import { FairQueue } from "./fair-queue.ts";
import { PacedConnection } from "./paced-connection.ts";

/** The limits for every HTTP server. */
export const SERVER_OPTIONS: ServerOptions = {
  maxHeaderSize: 8 * 1024,
  headersTimeout: 10_000,
  requestTimeout: 30_000,
  // Longer than most clients keep an idle connection, so that the client closes it, not the server.
  keepAliveTimeout: 75_000,
  noDelay: true,
  // Node.js would answer such a request itself, without the limits of `guardConnections`.
  requireHostHeader: false,
};

export interface GuardConfig extends Pick<ConnectionLimitConfig, "total" | "perAddress"> {
  /** See `PacedConnectionDeps`. */
  readonly servesMaster: boolean;
}

/**
 * Limits what the clients of an HTTP or HTTPS server can cost: connections, memory, and time of the
 * thread (docs/decisions/0028). `serve` gets the requests, one at a time from each connection.
 */
export function guardConnections(
  server: Server,
  { servesMaster, ...limits }: GuardConfig,
  { clock, serve }: { readonly clock: Clock; readonly serve: RequestListener },
): Pick<ConnectionLimit, "closeAll"> {
  // Node's servers take any stream as a connection.
  const accepts = server.listeners("connection");
  server.removeAllListeners("connection");
  const connections = new WeakMap<Socket, PacedConnection>();
  const priority = (socket: Socket): number => connections.get(socket)?.priority ?? 0;
  const limit = new ConnectionLimit(server, { ...limits, isLocal: servesMaster, priority });
  const queue = new FairQueue(clock);
  const open = (connection: PacedConnection): void => {
    for (const accept of accepts) accept.call(server, connection);
  };
  server.on("connection", (socket: Socket) => {
    connections.set(socket, new PacedConnection(socket, { queue, servesMaster, open }));
  });
  const guarded =
    (answer: RequestListener): RequestListener =>
    (request, response) => {
      const connection = connectionOf(request);
      if (connection?.begin(response) !== true) return;
      limit.used(connection.socket);
      answer(request, response);
    };
  server.on("request", guarded(serve));
  server.on(
    "checkExpectation",
    guarded((_request, response) => response.writeHead(417).end()),
  );
  return limit;
}

/** The address of this machine that the client has connected to. */
export function localAddressOf(request: IncomingMessage): string | undefined {
  return connectionOf(request)?.socket.localAddress;
}

/** Undefined: it is closed. Node.js has no public way from a TLS socket to the stream below it. */
function connectionOf({ socket }: IncomingMessage): PacedConnection | undefined {
  const path = socket instanceof PacedConnection ? [] : ["_handle", "_parentWrap", "stream"];
  const found = path.reduce<unknown>((above, name) => Reflect.get(Object(above), name), socket);
  return found instanceof PacedConnection ? found : undefined;
}
