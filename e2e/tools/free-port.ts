import { randomInt } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:net";

/** Callers take several ports before they listen on any. */
const returned = new Set<number>();

/**
 * Returns a port below the range of outgoing connections, which starts at 32768 on Linux. Otherwise
 * a connection may take the port between `kill` and `restart`, or a client may connect to itself.
 */
export async function freePort(host = "127.0.0.1"): Promise<number> {
  for (let attempt = 0; attempt < 100; attempt++) {
    const port = randomInt(15_000, 32_000);
    if (returned.has(port)) continue;
    const server = createServer();
    const free = await new Promise<boolean>((resolve) => {
      server.once("error", () => resolve(false));
      server.listen(port, host, () => resolve(true));
    });
    if (!free) continue;
    returned.add(port);
    server.close();
    await once(server, "close");
    return port;
  }
  throw new Error("Found no free port between 15000 and 32000");
}
