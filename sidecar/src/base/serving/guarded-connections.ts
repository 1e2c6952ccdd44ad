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

/** The connection limits of one HTTP server. */
export interface GuardConfig extends Pick<ConnectionLimitConfig, "total" | "perAddress"> {
  /** Whether the master calls the barrier on this server. See `PacedConnectionDeps`. */
  readonly servesMaster: boolean;
}

/**
 * Limits what the clients of an HTTP or HTTPS server can cost: connections, memory, and time of the
 * thread. `serve` gets the requests, one at a time from each connection. It takes over the server's
 * existing `connection` listeners, and returns an object that can close all connections.
 */
export function guardConnections(
  server: Server,
  { servesMaster, ...limits }: GuardConfig,
  { clock, serve }: { readonly clock: Clock; readonly serve: RequestListener },
): Pick<ConnectionLimit, "closeAll"> {
  // Node's servers accept any stream as a connection. Take over their listeners, so that they get a
  // `PacedConnection` instead of the socket.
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
      if (connection?.admitRequest(response) !== true) return;
      limit.markUsed(connection.socket);
      answer(request, response);
    };
  server.on("request", guarded(serve));
  server.on(
    "checkExpectation",
    guarded((_request, response) => response.writeHead(417).end()),
  );
  return limit;
}

/**
 * Returns the local address that the client has connected to. Undefined if the connection is
 * closed, or is not a TCP connection.
 */
export function localAddressOf(request: IncomingMessage): string | undefined {
  return connectionOf(request)?.socket.localAddress;
}

/**
 * Returns the `PacedConnection` that a request came from, or undefined if its TLS socket is closed.
 * It reads private fields, because Node.js has no public way from a TLS socket to the stream below
 * it.
 */
function connectionOf({ socket }: IncomingMessage): PacedConnection | undefined {
  const path = socket instanceof PacedConnection ? [] : ["_handle", "_parentWrap", "stream"];
  const found = path.reduce<unknown>((above, name) => Reflect.get(Object(above), name), socket);
  return found instanceof PacedConnection ? found : undefined;
}
