import { hostOf, isLoopback, tcpSockets, tcpSocketsAt, type TcpSocket } from "../proc/sockets.ts";

/**
 * The shortest accept queue that counts as waiting although none of its connections is listed. A
 * shorter queue may just have been emptied between our two reads.
 */
const RESET_MIN = 16;

/** The listening ports of this pod, and the connections that wait on them. */
export interface Sockets {
  /** The TCP ports on which other pods can reach a process of this pod. */
  readonly ports: readonly number[];
  /**
   * The local port of each connection that no process has accepted yet. A connection keeps its key
   * while it waits.
   */
  readonly unaccepted: ReadonlyMap<string, number>;
  /**
   * The ports with waiting connections that also have an accepted one, or had one in the last
   * minute.
   */
  readonly used?: readonly number[];
}

/**
 * Reads from /proc which ports of this pod other pods can reach, and which connections wait to be
 * accepted there. It opens no connection, because a master may log that or count it as an error.
 *
 * `proxied` lists the ports that are reachable even on loopback, because the sidecar forwards to
 * them. Returns undefined if the kernel doesn't list its sockets, as in some sandboxes.
 */
export async function readSockets(proxied: readonly number[]): Promise<Sockets | undefined> {
  const listeners = tcpSockets({ onlyListeners: true });
  // The sidecar itself listens, so an empty list means that the kernel hides the sockets.
  if (listeners.length === 0) return undefined;

  const reachable = listeners.filter(
    ({ address, port }) => !isLoopback(hostOf(address)) || proxied.includes(port),
  );
  const queues = reachable.filter(({ queued }) => queued > 0);
  const all = queues.length === 0 ? [] : await tcpSocketsAt(queues.map(({ port }) => port));
  const waiting = all.filter(isUnaccepted);
  // A connection that its client has reset is not listed, but keeps its place in the queue.
  const reset = queues.filter(
    ({ port, queued }) => queued >= RESET_MIN && !waiting.some((each) => each.port === port),
  );

  return {
    ports: [...new Set(reachable.map(({ port }) => port))].toSorted((a, b) => a - b),
    unaccepted: new Map([
      ...waiting.map((each) => [keyOf(each), each.port] as const),
      ...reset.map(({ port, queued }) => [`${port} ${queued}`, port] as const),
    ]),
    used: queues
      .map(({ port }) => port)
      .filter((port) => all.some((each) => wasAccepted(each, port))),
  };
}

/** Returns whether a connection is still in the accept queue of its listener. */
function isUnaccepted({ state, inode }: TcpSocket): boolean {
  return (state === "Established" || state === "CloseWait") && inode === "0";
}

/**
 * Returns whether the socket shows that a process has accepted a connection on the port `listener`.
 * A socket in `TimeWait` counts, because both sides must have closed it. That state remains on the
 * side that closed first, which may be a local client.
 */
function wasAccepted(socket: TcpSocket, listener: number): boolean {
  const { state, inode, port, remoteAddress, remotePort } = socket;
  if (state !== "TimeWait") return port === listener && state !== "Listen" && inode !== "0";
  return port === listener || (remotePort === listener && isLoopback(hostOf(remoteAddress)));
}

/** Returns a key that identifies a connection by the addresses and ports of its two ends. */
function keyOf({ address, port, remoteAddress, remotePort }: TcpSocket): string {
  return `${address}:${port} ${remoteAddress}:${remotePort}`;
}
