import { hostOf, tcpSockets, type TcpSocket } from "../proc/sockets.ts";

const LOOPBACK = /^(127\.|::1$)/;
/** A shorter queue may have been emptied between two reads. */
const RESET_MIN = 16;
/** About 7,000 sockets. The member's thread waits for the kernel while it reads them. */
const TABLE_BYTES_MAX = 1 << 20;

export interface Sockets {
  /** The TCP ports on which other pods can reach a process of this pod. */
  readonly ports: readonly number[];
  /**
   * The local port of each connection that no process has accepted yet, by a key that stays while
   * it waits.
   */
  readonly unaccepted: ReadonlyMap<string, number>;
}

/**
 * Asks the kernel and opens no connection, which a master may log or count as an error. `proxied`:
 * ports that the sidecar forwards to over loopback. Undefined: the kernel doesn't list its sockets,
 * as in some sandboxes.
 */
export function readSockets(proxied: readonly number[]): Sockets | undefined {
  const limits = { bytesMax: TABLE_BYTES_MAX };
  const listeners = tcpSockets({ ...limits, onlyListeners: true });
  // The sidecar itself listens.
  if (listeners.length === 0) return undefined;
  const reachable = listeners.filter(
    ({ address, port }) => !LOOPBACK.test(hostOf(address)) || proxied.includes(port),
  );
  const queues = reachable.filter(({ queued }) => queued > 0);
  const waiting = queues.length === 0 ? [] : tcpSockets(limits).filter(isUnaccepted);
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
  };
}

function isUnaccepted({ state, inode }: TcpSocket): boolean {
  return (state === "Established" || state === "CloseWait") && inode === "0";
}

function keyOf({ address, port, remoteAddress, remotePort }: TcpSocket): string {
  return `${address}:${port} ${remoteAddress}:${remotePort}`;
}
