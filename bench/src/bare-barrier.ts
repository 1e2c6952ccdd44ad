import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer, type AddressInfo, type Socket } from "node:net";
import { join } from "node:path";
import { LoadGenerator } from "./load-generator.ts";

const RESPONSE = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

/**
 * Runs `work` with a master whose barriers cost as little as they can in Node.js. Its server waits
 * until all connected callers have sent something, calls `put` once, and answers them. It parses no
 * HTTP and reads no WAL.
 */
export async function withBareBarrier<T>(
  directory: string,
  put: () => Promise<void>,
  work: (load: LoadGenerator) => Promise<T>,
): Promise<T> {
  const load = await LoadGenerator.create(directory);
  const failed = Promise.withResolvers<never>();
  const waiting: Socket[] = [];
  let connections = 0;
  const flush = (): void => {
    if (waiting.length === 0 || waiting.length < connections) return;
    const callers = waiting.splice(0);
    put().then(() => callers.forEach((caller) => caller.write(RESPONSE)), failed.reject);
  };
  const server = createServer({ noDelay: true }, (socket) => {
    connections++;
    socket.on("error", failed.reject);
    socket.on("data", () => {
      waiting.push(socket);
      flush();
    });
    socket.on("close", () => {
      connections--;
      flush();
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = server.address() as AddressInfo;
  const command = load.command(join(directory, "meta"));
  const master = spawn("env", [`METAMASTER_URL=http://127.0.0.1:${port}`, ...command], {
    stdio: ["ignore", "ignore", "inherit"],
  });
  master.on("error", failed.reject);
  try {
    return await Promise.race([work(load), failed.promise]);
  } finally {
    if (master.pid !== undefined) master.kill();
    server.close();
  }
}
