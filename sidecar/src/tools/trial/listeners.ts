import { existsSync } from "node:fs";
import { readProcFile } from "../../base/system/proc-file.ts";
import {
  ephemeralPorts,
  hostOf,
  parseTcpSockets,
  tcpSockets,
  unixSockets,
  type TcpSocket,
} from "../../runtime/proc/sockets.ts";

/** A TCP address at which the master listens. */
export interface Port {
  readonly host: string;
  readonly port: number;
  /** A process other than the master has connected. */
  readonly hasClients: boolean;
}

/** Follows where the master listens, and whether clients connect. */
export class Listeners {
  /** The address at which the master listens, by port. Of several, an IPv4 address is preferred. */
  readonly #hosts = new Map<number, string>();
  readonly #used = new Set<number>();
  /** Connections from before the start, and those of the master to itself. */
  readonly #ignored = new Set(tcpSockets().map(keyOf));
  /** Paths of Unix sockets with a client. */
  readonly unixClients = new Set<string>();
  /** The UDP ports on which the master was seen listening. */
  readonly udpPorts = new Set<number>();

  /** Returns the TCP ports on which the master was seen listening, in ascending order. */
  get ports(): Port[] {
    const ports = [...this.#hosts].toSorted(([a], [b]) => a - b);
    return ports.map(([port, host]) => ({ host, port, hasClients: this.#used.has(port) }));
  }

  /** Returns whether any client was seen so far, over TCP or a Unix socket. */
  get hasClients(): boolean {
    return this.#used.size > 0 || this.unixClients.size > 0;
  }

  /**
   * Reads the kernel's socket tables, and records where the master listens and where clients have
   * connected. `inodes` identifies the sockets that the master has open.
   */
  sample(inodes: ReadonlySet<string>): void {
    const all = tcpSockets();
    const own = all.filter(({ inode }) => inodes.has(inode));
    for (const { address, port, state } of own) {
      if (state === "Listen" && !this.#hosts.get(port)?.includes(".")) {
        this.#hosts.set(port, hostOf(address));
      }
    }

    for (const socket of own) if (!this.#hosts.has(socket.port)) this.#ignored.add(keyOf(socket));
    for (const socket of all) {
      if (socket.state === "Listen" || this.#ignored.has(keyOf(socket))) continue;
      if (this.#hosts.has(socket.port)) this.#used.add(socket.port);
      const isLocal = socket.address === socket.remoteAddress;
      // Only the end that has closed first stays in the table.
      if (isLocal && socket.inode === "0" && this.#hosts.has(socket.remotePort)) {
        this.#used.add(socket.remotePort);
      }
    }

    for (const port of udpPortsOf(inodes)) this.udpPorts.add(port);
    for (const { path, isListening, inode } of unixSockets()) {
      if (!isListening && path.startsWith("/") && inodes.has(inode)) this.unixClients.add(path);
    }
  }
}

/**
 * Returns the UDP ports at which these sockets wait for any sender. A port that the kernel may have
 * picked doesn't count, because a client of DNS or statsd has such a socket too.
 */
function udpPortsOf(inodes: ReadonlySet<string>): number[] {
  const { min, max } = ephemeralPorts();
  // These tables have the same columns as those of TCP.
  return ["/proc/net/udp", "/proc/net/udp6"]
    .filter((path) => existsSync(path))
    .flatMap((path) => parseTcpSockets(readProcFile(path)))
    .filter(({ inode, remotePort }) => inodes.has(inode) && remotePort === 0)
    .map(({ port }) => port)
    .filter((port) => port < min || port > max);
}

/** Returns a key made of a connection's two ports, which is the same for both of its ends. */
function keyOf({ port, remotePort }: TcpSocket): string {
  return `${Math.min(port, remotePort)} ${Math.max(port, remotePort)}`;
}

/** Returns the TCP ports on which any process of this machine listens. */
export function takenPorts(): number[] {
  return tcpSockets({ onlyListeners: true }).map(({ port }) => port);
}
