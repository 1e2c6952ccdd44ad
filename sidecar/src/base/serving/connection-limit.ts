import type { Server, Socket } from "node:net";
import { readProcFile } from "../system/proc-file.ts";

/**
 * The open-file limit below which connection limits are scaled down. The connection limits of all
 * of a member's servers add up to less than half of it.
 */
const OPEN_FILES_NEEDED = 8192;

/** How many connections a server keeps, and which ones it closes first. */
export interface ConnectionLimitConfig {
  /**
   * The most connections in all. It is reduced if the process has a low open-file limit, so that
   * half of the descriptors remain for the member's own work.
   */
  readonly total: number;
  /** The most connections from one client address. The default is `total`. */
  readonly perAddress?: number | undefined;
  /** Counts all clients as one address, because a local process can use any loopback address. */
  readonly isLocal?: boolean;
  /**
   * Ranks the connections of one address: a lower priority is closed first. The default, 0, is the
   * lowest.
   */
  readonly priority?: (socket: Socket) => number;
}

/**
 * Limits the connections of a server. A new connection is always accepted, whatever other clients
 * keep open. Instead, the address with the most connections loses one: that with the lowest
 * priority in its less recently used half.
 */
export class ConnectionLimit {
  readonly #total: number;
  readonly #perAddress: number;
  readonly #isLocal: boolean;
  readonly #priority: (socket: Socket) => number;
  /** The client address of each counted connection. A Unix socket has the address "". */
  readonly #addresses = new Map<Socket, string>();
  /** The connections of each address, the least recently used first. */
  readonly #byAddress = new Map<string, Set<Socket>>();

  /** Starts to count and limit the new connections of `server`. */
  constructor(server: Server, { total, perAddress, isLocal, priority }: ConnectionLimitConfig) {
    this.#total = Math.ceil(total * Math.min(1, openFilesMax() / OPEN_FILES_NEEDED));
    this.#perAddress = perAddress ?? total;
    this.#isLocal = isLocal === true;
    this.#priority = priority ?? (() => 0);
    server.on("connection", (socket) => this.#add(socket));
  }

  /** Marks a connection as the most recently used of its address, so that it is closed last. */
  markUsed(socket: Socket): void {
    const own = this.#byAddress.get(this.#addresses.get(socket) ?? "");
    if (own?.delete(socket) === true) own.add(socket);
  }

  /** Stops counting a connection, so that neither the limit nor `closeAll` closes it. */
  exempt(socket: Socket): void {
    this.#remove(socket);
  }

  /** Destroys all connections that are not exempt. */
  closeAll(): void {
    for (const socket of this.#addresses.keys()) socket.destroy();
  }

  /** Counts a new connection, and closes an older one if a limit is now exceeded. */
  #add(socket: Socket): void {
    const address = this.#isLocal ? "" : (socket.remoteAddress ?? "");
    const own = this.#byAddress.get(address) ?? new Set();
    this.#byAddress.set(address, own.add(socket));
    this.#addresses.set(socket, address);
    socket.on("error", () => undefined);
    socket.once("close", () => this.#remove(socket));

    if (own.size > this.#perAddress) this.#closeOne(own);
    else if (this.#addresses.size > this.#total) this.#closeOne(largest(this.#byAddress.values()));
  }

  /** Stops counting a connection, without closing it. */
  #remove(socket: Socket): void {
    const address = this.#addresses.get(socket);
    if (address === undefined) return;
    this.#addresses.delete(socket);
    const own = this.#byAddress.get(address);
    own?.delete(socket);
    if (own?.size === 0) this.#byAddress.delete(address);
  }

  /**
   * Closes the connection with the lowest priority in the less recently used half of `sockets`. The
   * other half is spared, because a new connection has had no time to show that it is needed.
   */
  #closeOne(sockets: ReadonlySet<Socket>): void {
    let closed: Socket | undefined;
    let lowest = Infinity;
    let left = sockets.size / 2;
    for (const socket of sockets) {
      if (left-- <= 0 || lowest === 0) break;
      const priority = this.#priority(socket);
      if (priority < lowest) {
        closed = socket;
        lowest = priority;
      }
    }

    if (closed === undefined) return;
    this.#remove(closed);
    dropConnection(closed);
  }
}

/**
 * Closes a connection at once. Uses a TCP reset if something was sent, because that also frees the
 * bytes that the kernel still keeps for the client.
 */
export function dropConnection(socket: Socket): void {
  const mayReset = socket.writable && socket.remoteAddress !== undefined;
  if (mayReset && socket.bytesWritten > 0) socket.resetAndDestroy();
  else socket.destroy();
}

/** Returns the set with the most connections. */
function largest(groups: Iterable<ReadonlySet<Socket>>): ReadonlySet<Socket> {
  let found: ReadonlySet<Socket> = new Set();
  for (const group of groups) if (group.size > found.size) found = group;
  return found;
}

/** Returns how many files this process may have open, or Infinity if that is unknown. */
function openFilesMax(): number {
  try {
    return Number(
      /^Max open files +(\d+)/m.exec(readProcFile("/proc/self/limits"))?.[1] ?? Infinity,
    );
  } catch {
    // Only Linux has the file.
    return Infinity;
  }
}
