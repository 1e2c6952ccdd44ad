import { Agent, request } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";

const REQUEST_MS_MAX = 1000;
const RETRY_MS = 10;

export interface WriteRequest {
  readonly method: "GET" | "POST" | "PUT";
  readonly path: string;
  readonly body: string;
}

export interface LoadResult {
  readonly perSecond: number;
  /** The longest time without an acknowledged write. */
  readonly pauseMs: number;
}

/**
 * Writes with `clients` clients, each with one request at a time, while `event` runs. After a
 * failure a client uses the next server.
 */
export async function loadWhile(
  servers: readonly string[],
  clients: number,
  next: () => WriteRequest,
  event: () => Promise<unknown>,
): Promise<LoadResult> {
  const agent = new Agent({ keepAlive: true, maxSockets: clients });
  const over = new AbortController();
  let server = 0;
  let writes = 0;
  let pauseMs = 0;
  const startMs = performance.now();
  let lastMs = startMs;
  const client = async (): Promise<void> => {
    while (!over.signal.aborted) {
      const used = server;
      if (await isAcknowledged(agent, servers[used] ?? "", next())) {
        const nowMs = performance.now();
        pauseMs = Math.max(pauseMs, nowMs - lastMs);
        lastMs = nowMs;
        writes++;
      } else {
        if (server === used) server = (server + 1) % servers.length;
        await sleep(RETRY_MS);
      }
    }
  };
  const all = Array.from({ length: clients }, client);
  await event();
  const perSecond = (writes * 1000) / (performance.now() - startMs);
  pauseMs = Math.max(pauseMs, performance.now() - lastMs);
  over.abort();
  await Promise.all(all);
  agent.destroy();
  return { perSecond, pauseMs };
}

export function isAcknowledged(
  agent: Agent,
  server: string,
  { method, path, body }: WriteRequest,
): Promise<boolean> {
  return new Promise((resolve) => {
    const options = { method, agent, timeout: REQUEST_MS_MAX };
    const call = request(`${server}${path}`, options, (answer) => {
      answer.resume();
      answer.once("end", () => resolve(answer.statusCode === 200));
      answer.once("error", () => resolve(false));
    });
    call.once("timeout", () => call.destroy());
    call.once("error", () => resolve(false));
    call.end(body);
  });
}
