import type { Server, Socket } from "node:net";
import { readProcFile } from "../system/proc-file.ts";

/** The limits of all sockets of a member add up to less than half of this. */
const OPEN_FILES_NEEDED = 8192;

export interface ConnectionLimitConfig {
  /** Reduced if the process may open few files, so that half of them remain for the member. */
  readonly total: number;
  /** Default: `total`. */
  readonly perAddress?: number | undefined;
  /** All clients count as one: a process on this machine can use any loopback address. */
  readonly isLocal?: boolean;
  /**
   * A connection is closed only if none of its address has a lower priority. The default, 0, is the
   * lowest.
   */
  readonly priority?: (socket: Socket) => number;
}

/**
 * Limits the connections of a server. A new connection is always accepted, whatever others keep
 * open: the address that has the most loses the one that it has not used for the longest time.
 */
export class ConnectionLimit {
  readonly #total: number;
  readonly #perAddress: number;
  readonly #isLocal: boolean;
  readonly #priority: (socket: Socket) => number;
  /** A Unix socket has the address "". */
  readonly #addresses = new Map<Socket, string>();
  /** Each set is in the order of last use. */
  readonly #byAddress = new Map<string, Set<Socket>>();

  constructor(server: Server, { total, perAddress, isLocal, priority }: ConnectionLimitConfig) {
    this.#total = Math.ceil(total * Math.min(1, openFilesMax() / OPEN_FILES_NEEDED));
    this.#perAddress = perAddress ?? total;
    this.#isLocal = isLocal === true;
    this.#priority = priority ?? (() => 0);
    server.on("connection", (socket) => this.#add(socket));
  }

  used(socket: Socket): void {
    const own = this.#byAddress.get(this.#addresses.get(socket) ?? "");
    if (own?.delete(socket) === true) own.add(socket);
  }

  /** The connection no longer counts, and is never closed from here. */
  exempt(socket: Socket): void {
    this.#remove(socket);
  }

  closeAll(): void {
    for (const socket of this.#addresses.keys()) socket.destroy();
  }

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

  #remove(socket: Socket): void {
    const address = this.#addresses.get(socket);
    if (address === undefined) return;
    this.#addresses.delete(socket);
    const own = this.#byAddress.get(address);
    own?.delete(socket);
    if (own?.size === 0) this.#byAddress.delete(address);
  }

  /** Only from the older half: a new connection has had no time to show that it is needed. */
  #closeOne(sockets: ReadonlySet<Socket>): void {
    let closed: Socket | undefined;
    let lowest = Infinity;
    let left = sockets.size / 2;
    for (const socket of sockets) {
      if (left-- <= 0 || lowest === 0) break;
      const priority = this.#priority(socket);
      if (priority < lowest) [closed, lowest] = [socket, priority];
    }
    if (closed === undefined) return;
    this.#remove(closed);
    dropConnection(closed);
  }
}

/** Closes a connection. A reset also frees the bytes that the kernel still keeps for the client. */
export function dropConnection(socket: Socket): void {
  const mayReset = socket.writable && socket.remoteAddress !== undefined;
  if (mayReset && socket.bytesWritten > 0) socket.resetAndDestroy();
  else socket.destroy();
}

function largest(groups: Iterable<ReadonlySet<Socket>>): ReadonlySet<Socket> {
  let found: ReadonlySet<Socket> = new Set();
  for (const group of groups) if (group.size > found.size) found = group;
  return found;
}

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
