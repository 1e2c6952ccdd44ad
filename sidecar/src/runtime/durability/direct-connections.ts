import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { Socket } from "node:net";
import type { Clock } from "../../base/clock.ts";
import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { addressesOf } from "../../base/system/last-addresses.ts";
import { formatAddress, type Address } from "../config/address.ts";
import { socketsOf } from "../proc/descriptors.ts";
import { hostOf, isLoopback, tcpSocketsAt, type TcpSocket } from "../proc/sockets.ts";

const CHECK_MS = 2000;
/** With very many sockets, the checks take at most this part of the time. */
const BUSY_MAX = 1 / 10;
/** A closed connection stays in `FIN_WAIT2` and in `TIME_WAIT`, for a minute each. */
const CLOSED_MS_MAX = 130_000;
/** Longer than a probe usually waits for its answer. */
const PROBE_MS_MAX = 10_000;
/** A client stays named for so long after its last connection, and until its writes are durable. */
const NAMED_MS = 60_000;
const NAMED_MAX = 100;
const CLIENT_SOCKETS = "net.client.socket";

export interface DirectConnectionsDeps {
  readonly clock: Clock;
  /** Where the master listens behind the proxy. */
  readonly masters: readonly Address[];
  /** Whether other programs probe the master. Their short connections look like a client's. */
  readonly probes: { readonly isLocal: boolean; readonly isRemote: boolean };
  readonly masterPids: () => readonly number[];
  readonly isServing: () => boolean;
  /** The age of the oldest write that is not durable. */
  readonly durableLagMs: () => number;
}

interface Connection {
  /** The client's address and port. */
  readonly host: string;
  readonly port: number;
  readonly master: Address;
  readonly isLocal: boolean;
  readonly isOpen: boolean;
  /** When it was first seen in this state, in monotonic ms. */
  readonly sinceMs: number;
}

/**
 * `durability: OnReply`: finds clients that connect to the master's own port, whose replies are not
 * held (docs/decisions/0059). It reads the kernel's table of sockets.
 */
export class DirectConnections {
  readonly #deps: DirectConnectionsDeps;
  /** When each connection of the proxy or of this process was closed. Infinity: it is open. */
  readonly #own = new Map<string, number>();
  /** When each client was last seen. */
  readonly #named = new Map<string, number>();
  #last: ReadonlyMap<string, Connection> = new Map();
  /** The connections from before this run of the master, at any address. */
  #earlier: Promise<ReadonlyMap<string, Connection>> | undefined;

  constructor(deps: DirectConnectionsDeps) {
    this.#deps = deps;
  }

  /** Like `10.0.0.7 to 127.0.0.1:8080`. */
  get clients(): readonly string[] {
    return [...this.#named.keys()];
  }

  /** The proxy or this process has opened or closed a connection from `port` to the master. */
  ownConnection(port: number, masterPort: number, isOpen: boolean): void {
    this.#own.set(`${port} ${masterPort}`, isOpen ? Infinity : this.#deps.clock.monotonicMs());
  }

  masterStarting(): void {
    this.#last = new Map();
    // The next check fails in the same way, and reports it.
    this.#earlier = this.#read("AnyAddress").catch(() => new Map());
  }

  /** Until `signal` aborts. */
  async run(deps: TaskDeps, signal: AbortSignal): Promise<void> {
    const { clock } = this.#deps;
    let startMs = 0;
    const task: Task = {
      source: "Verification",
      name: "look for clients at the master's own port",
      work: () => {
        startMs = clock.monotonicMs();
        return this.check();
      },
      pause: () =>
        pause(clock, Math.max(CHECK_MS, (clock.monotonicMs() - startMs) / BUSY_MAX), signal),
    };
    const stopWatching = this.watchOwnConnections();
    await runTask(task, deps, signal);
    stopWatching();
  }

  /** Node.js announces each connection of this process, so no check has to report its own. */
  watchOwnConnections(): () => void {
    subscribe(CLIENT_SOCKETS, this.#onSocket);
    return () => void unsubscribe(CLIENT_SOCKETS, this.#onSocket);
  }

  readonly #onSocket = (message: unknown): void => {
    const socket: unknown = Reflect.get(Object(message), "socket");
    if (!(socket instanceof Socket)) return;
    socket.on("connectionAttempt", (_host: string, masterPort: number) => {
      if (!this.#deps.masters.some(({ port }) => port === masterPort)) return;
      // The socket has its port right after this event. A check may end before `connect`.
      process.nextTick(() => {
        const { localPort } = socket;
        if (localPort === undefined) return;
        this.ownConnection(localPort, masterPort, true);
        socket.once("close", () => this.ownConnection(localPort, masterPort, false));
      });
    });
  };

  /** Judges the connections of the last check. By now the proxy has reported its own. */
  async check(): Promise<void> {
    const nowMs = this.#deps.clock.monotonicMs();
    const earlier = await this.#earlier;
    const judged = this.#last;
    this.#last = this.#deps.isServing() ? await this.#read() : new Map();
    for (const [key, connection] of judged) {
      const isEarlier = !connection.isOpen && earlier?.has(key) === true;
      if (isEarlier || !this.#isDirect(connection, this.#last.get(key), nowMs)) continue;
      const name = `${connection.host} to ${formatAddress(connection.master)}`;
      const seenMs = connection.isOpen ? nowMs : connection.sinceMs;
      if (this.#named.size < NAMED_MAX || this.#named.has(name))
        this.#named.set(name, Math.max(seenMs, this.#named.get(name) ?? seenMs));
    }
    const durableMs = nowMs - this.#deps.durableLagMs();
    for (const [name, seenMs] of this.#named)
      if (nowMs - seenMs > NAMED_MS && durableMs > seenMs + CHECK_MS) this.#named.delete(name);
    for (const [key, closedMs] of this.#own)
      if (nowMs - closedMs > 2 * CLOSED_MS_MAX) this.#own.delete(key);
  }

  #isDirect(connection: Connection, later: Connection | undefined, nowMs: number): boolean {
    const { port, master, isLocal, isOpen, sinceMs } = connection;
    const closedMs = this.#own.get(`${port} ${master.port}`) ?? -Infinity;
    if (isLocal && closedMs >= sinceMs - (isOpen ? CHECK_MS : CLOSED_MS_MAX)) return false;
    const { probes } = this.#deps;
    if (!(isLocal ? probes.isLocal : probes.isRemote)) return true;
    return isOpen && later?.isOpen === true && nowMs - sinceMs >= PROBE_MS_MAX;
  }

  /** By the client's address and both ports. Without those that the master has to itself. */
  async #read(where?: "AnyAddress"): Promise<ReadonlyMap<string, Connection>> {
    const { clock, masters } = this.#deps;
    const sinceMs = clock.monotonicMs();
    const sockets = await tcpSocketsAt(masters.map(({ port }) => port));
    const found = new Map<string, Connection>();
    for (const master of masters) {
      const ends = await endsAt(master, sockets, where);
      const isOfMaster = this.#isOfMaster(sockets, master);
      const others = ends.filter(({ isClient, host, socket }) => {
        const isOwn = this.#own.get(`${socket.port} ${master.port}`) === Infinity;
        return isClient && isLocalEnd(host, socket) && !isOwn && isOfMaster(socket);
      });
      const ofMaster = new Set(others.map(({ key }) => key));
      for (const { key, host, port, socket } of ends) {
        if (ofMaster.has(key) || found.get(key)?.isOpen === true) continue;
        const isOpen = socket.state === "Established";
        const known = this.#last.get(key);
        const isLocal = isLocalEnd(host, socket);
        const connection = { host, port, master, isLocal, isOpen, sinceMs };
        found.set(key, known?.isOpen === isOpen ? known : connection);
      }
    }
    return found;
  }

  /** The descriptors of a master with another user can't be read. Then its user decides. */
  #isOfMaster(sockets: readonly TcpSocket[], master: Address): (socket: TcpSocket) => boolean {
    let inodes: ReadonlySet<string> | undefined;
    const listener = sockets.find(({ state, port }) => state === "Listen" && port === master.port);
    return ({ inode, uid }) => {
      if (inode === "0") return false;
      inodes ??= new Set(this.#deps.masterPids().flatMap((pid) => socketsOf(pid)));
      return inodes.size > 0 ? inodes.has(inode) : uid === listener?.uid;
    };
  }
}

/** One end of a connection to the master. `host` and `port` are the client's. */
interface End {
  readonly key: string;
  readonly host: string;
  readonly port: number;
  readonly isClient: boolean;
  readonly socket: TcpSocket;
}

function isLocalEnd(host: string, { address, remoteAddress }: TcpSocket): boolean {
  return isLoopback(host) || address === remoteAddress;
}

/**
 * Only the end that closes first stays in `TIME_WAIT`, so those of local clients count, too. Before
 * the master listens, nothing shows which addresses will be its own.
 */
async function endsAt(
  master: Address,
  sockets: readonly TcpSocket[],
  where?: "AnyAddress",
): Promise<End[]> {
  const hosts = new Map<string, string>();
  const decoded = (hex: string): string =>
    hosts.get(hex) ?? hosts.set(hex, hostOf(hex)).get(hex) ?? "";
  // The proxy or another member may use the same port at another address.
  const configured = await addressesOf(master.host);
  const listensAtAll = sockets.some(
    ({ state, port, address }) =>
      state === "Listen" && port === master.port && /^0+$/.test(address),
  );
  return sockets.flatMap((socket) => {
    const isClient = socket.port !== master.port;
    if (socket.state === "Listen" || (isClient && socket.remotePort !== master.port)) return [];
    const [host, to, port] = isClient
      ? [decoded(socket.address), decoded(socket.remoteAddress), socket.port]
      : [decoded(socket.remoteAddress), decoded(socket.address), socket.remotePort];
    if (isClient && !isLocalEnd(to, socket)) return [];
    if (where !== "AnyAddress" && !listensAtAll && !configured.includes(to)) return [];
    return [{ key: `${host} ${port} ${master.port}`, host, port, isClient, socket }];
  });
}
