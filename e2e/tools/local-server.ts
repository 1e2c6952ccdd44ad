import { once } from "node:events";
import type { Server } from "node:net";

/** Listens on a free port of this machine. Returns `HOST:PORT`. */
export async function listenLocally(server: Server, host = "127.0.0.1"): Promise<string> {
  server.listen(0, host);
  await once(server, "listening");
  return localAddress(server, host);
}

/** Returns `HOST:PORT` of a server that listens. */
export function localAddress(server: Server, host = "127.0.0.1"): string {
  const address = server.address();
  if (address === null || typeof address === "string") throw new Error("The server has no port");
  return `${host}:${address.port}`;
}
