import { hostOf, isLoopback, tcpSockets, tcpSocketsAt, type TcpSocket } from "../proc/sockets.ts";

/** A shorter queue may have been emptied between two reads. */
const RESET_MIN = 16;

export interface Sockets {
  /** The TCP ports on which other pods can reach a process of this pod. */
  readonly ports: readonly number[];
  /**
   * The local port of each connection that no process has accepted yet, by a key that stays while
   * it waits.
   */
  readonly unaccepted: ReadonlyMap<string, number>;
  /** Those of these ports that have an accepted connection, or had one in the last minute. */
  readonly used?: readonly number[];
}

/**
 * Asks the kernel and opens no connection, which a master may log or count as an error. `proxied`:
 * ports that the sidecar forwards to over loopback. Undefined: the kernel doesn't list its sockets,
 * as in some sandboxes.
 */
export async function readSockets(proxied: readonly number[]): Promise<Sockets | undefined> {
  const listeners = tcpSockets({ onlyListeners: true });
  // The sidecar itself listens.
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

function isUnaccepted({ state, inode }: TcpSocket): boolean {
  return (state === "Established" || state === "CloseWait") && inode === "0";
}

/** `TimeWait` needs a close by both sides, and stays on the side that closed first. */
function wasAccepted(socket: TcpSocket, listener: number): boolean {
  const { state, inode, port, remoteAddress, remotePort } = socket;
  if (state !== "TimeWait") return port === listener && state !== "Listen" && inode !== "0";
  return port === listener || (remotePort === listener && isLoopback(hostOf(remoteAddress)));
}

function keyOf({ address, port, remoteAddress, remotePort }: TcpSocket): string {
  return `${address}:${port} ${remoteAddress}:${remotePort}`;
}
