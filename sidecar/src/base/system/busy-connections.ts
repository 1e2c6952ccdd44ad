// oxlint-disable no-restricted-globals -- a Clock's timers would keep a finished command running
import type { Agent } from "node:http";
import type { Socket } from "node:net";

/**
 * All surplus connections are closed after this time without an answer. They must be gone before
 * `hedged` sends a request for the third time, which takes a ninth of the lease: at least 111 ms.
 */
const SILENCE_MS = 100;
/** How long a surplus connection may be idle while other connections get answers. */
const SURPLUS_IDLE_MS = 1000;

/**
 * Lets `agent` keep more idle connections than its `maxFreeSockets` for a moment. Parallel requests
 * often end together, and Node would close their connections just before the next requests begin.
 *
 * The agent must use `lifo` scheduling, so that it takes the surplus connections last. If a
 * firewall has silently dropped all connections, retries then use up the long-lived ones, while the
 * surplus ones are closed by their timers.
 */
export function keepBusyConnections(agent: Agent): void {
  const lastingCount = agent.maxFreeSockets;
  /** The idle timer of each surplus connection. */
  const timers = new Map<Socket, NodeJS.Timeout>();
  let silenceTimer: NodeJS.Timeout | undefined;
  agent.maxFreeSockets = agent.maxSockets;

  function cancelTimer(socket: Socket): void {
    clearTimeout(timers.get(socket));
    timers.delete(socket);
  }

  function closeIfIdle(socket: Socket): void {
    cancelTimer(socket);
    const isIdle = Object.values(agent.freeSockets).some((idle) => idle?.includes(socket));
    if (isIdle) socket.destroy();
  }

  function closeSurplus(): void {
    for (const socket of timers.keys()) closeIfIdle(socket);
  }

  // Node's own listener runs first, and appends the connection to `freeSockets`.
  agent.on("free", (freed: Socket) => {
    cancelTimer(freed);
    for (const idle of Object.values(agent.freeSockets)) {
      for (const socket of idle?.slice(0, -lastingCount) ?? []) {
        if (timers.has(socket)) continue;
        timers.set(socket, setTimeout(closeIfIdle, SURPLUS_IDLE_MS, socket).unref());
      }
    }

    clearTimeout(silenceTimer);
    if (timers.size > 0) silenceTimer = setTimeout(closeSurplus, SILENCE_MS).unref();
  });
}
