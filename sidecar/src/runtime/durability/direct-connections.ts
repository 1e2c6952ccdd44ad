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
/** The largest share of the time that checks may take. They are slow with very many sockets. */
const BUSY_MAX = 1 / 10;
/**
 * How long the kernel may list a closed connection: a minute each in `FIN_WAIT2` and `TIME_WAIT`.
 */
const CLOSED_MS_MAX = 130_000;
/** A connection that stays open this long counts as a client, because probes give up sooner. */
const PROBE_MS_MAX = 10_000;
/**
 * A client is reported for this long after its last connection, and until its writes are durable.
 */
const REPORTED_MS = 60_000;
const REPORTED_MAX = 100;
/** The diagnostics channel on which Node.js publishes each new outgoing socket. */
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
 * Finds clients that bypass the proxy of `durability: OnReply` and connect to the master's own
 * port, where no reply is held.
 *
 * It polls the kernel's table of sockets, which also lists recently closed connections. A
 * connection counts as direct unless it comes from the proxy, the sidecar or the master itself, or
 * could be a health probe.
 */
export class DirectConnections {
  readonly #deps: DirectConnectionsDeps;
  /** When each connection of the proxy or of this process was closed, or Infinity while open. */
  readonly #own = new Map<string, number>();
  /** How many of those are open. Connections from different addresses can have the same port. */
  readonly #openCounts = new Map<string, number>();
  /** When each client was last seen. */
  readonly #reportedClients = new Map<string, number>();
  /** The connections that the last check found, and that the next check will judge. */
  #last: ReadonlyMap<string, Connection> = new Map();
  /** The connections that existed before the master's last start, at any address. */
  #earlier: Promise<ReadonlyMap<string, Connection>> | undefined;

  constructor(deps: DirectConnectionsDeps) {
    this.#deps = deps;
  }

  /** Returns the clients that recently bypassed the proxy, like `10.0.0.7 to 127.0.0.1:8080`. */
  get clients(): readonly string[] {
    return [...this.#reportedClients.keys()];
  }

  /**
   * Records that the proxy or this process has opened or closed a connection from `port` to the
   * master, so that it is not reported as a client.
   */
  recordOwnConnection(port: number, masterPort: number, isOpen: boolean): void {
    const key = `${port} ${masterPort}`;
    const count = (this.#openCounts.get(key) ?? 0) + (isOpen ? 1 : -1);
    if (count > 0) this.#openCounts.set(key, count);
    else this.#openCounts.delete(key);
    this.#own.set(key, count > 0 ? Infinity : this.#deps.clock.monotonicMs());
  }

  /**
   * Starts reading the connections that exist before the master starts, so that later checks can
   * ignore their closed sockets. Drops the connections that were not judged yet.
   */
  recordMasterStart(): void {
    this.#last = new Map();
    // An error can be ignored here, because the next check fails in the same way and reports it.
    this.#earlier = this.#readConnections("AnyAddress").catch(() => new Map());
  }

  /**
   * Keeps `clients` up to date until `signal` aborts, by looking for connections that bypass the
   * proxy at most every two seconds. Records this process's own connections meanwhile.
   */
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

  /**
   * Starts recording every connection that this process opens to the master, so that health checks
   * need not report theirs. Returns a function that stops the recording.
   */
  watchOwnConnections(): () => void {
    subscribe(CLIENT_SOCKETS, this.#onSocket);
    return () => {
      unsubscribe(CLIENT_SOCKETS, this.#onSocket);
    };
  }

  /** Watches a new socket of this process, and records it as our own if it goes to the master. */
  readonly #onSocket = (message: unknown): void => {
    const socket: unknown = Reflect.get(Object(message), "socket");
    if (!(socket instanceof Socket)) return;
    socket.on("connectionAttempt", (_host: string, masterPort: number) => {
      if (!this.#deps.masters.some(({ port }) => port === masterPort)) return;
      // The socket has its local port right after this event. The `connect` event would be too
      // late, because a check may end before it.
      process.nextTick(() => {
        const { localPort } = socket;
        if (localPort === undefined) return;
        this.recordOwnConnection(localPort, masterPort, true);
        socket.once("close", () => this.recordOwnConnection(localPort, masterPort, false));
      });
    });
  };

  /**
   * Reads the current connections, and updates `clients` from those that the previous check found.
   * The delay of one check gives the proxy time to report its own connections.
   */
  async check(): Promise<void> {
    const nowMs = this.#deps.clock.monotonicMs();
    const earlier = await this.#earlier;
    const judged = this.#last;
    this.#last = this.#deps.isServing() ? await this.#readConnections() : new Map();

    for (const [key, connection] of judged) {
      const isEarlier = !connection.isOpen && earlier?.has(key) === true;
      if (isEarlier || !this.#isDirect(connection, this.#last.get(key), nowMs)) continue;
      const name = `${connection.host} to ${formatAddress(connection.master)}`;
      const seenMs = connection.isOpen ? nowMs : connection.sinceMs;
      if (this.#reportedClients.size < REPORTED_MAX || this.#reportedClients.has(name)) {
        this.#reportedClients.set(
          name,
          Math.max(seenMs, this.#reportedClients.get(name) ?? seenMs),
        );
      }
    }

    this.#forgetOldConnections(nowMs);
  }

  /** Forgets clients that have left and whose writes are durable, and our long-closed connections. */
  #forgetOldConnections(nowMs: number): void {
    const durableMs = nowMs - this.#deps.durableLagMs();
    for (const [name, seenMs] of this.#reportedClients) {
      if (nowMs - seenMs > REPORTED_MS && durableMs > seenMs + CHECK_MS) {
        this.#reportedClients.delete(name);
      }
    }
    for (const [key, closedMs] of this.#own) {
      if (nowMs - closedMs > 2 * CLOSED_MS_MAX) this.#own.delete(key);
    }
  }

  /**
   * Returns whether a connection comes from a client, and not from the proxy, the sidecar or a
   * probe. Where probes may come from, only a connection that has stayed open for ten seconds
   * counts as a client. `later` is the same connection one check later, if it still exists.
   */
  #isDirect(connection: Connection, later: Connection | undefined, nowMs: number): boolean {
    const { port, master, isLocal, isOpen, sinceMs } = connection;
    const closedMs = this.#own.get(`${port} ${master.port}`) ?? -Infinity;
    const isOwn = isLocal && closedMs >= sinceMs - (isOpen ? CHECK_MS : CLOSED_MS_MAX);
    if (isOwn) return false;

    const { probes } = this.#deps;
    const mayBeProbe = isLocal ? probes.isLocal : probes.isRemote;
    if (!mayBeProbe) return true;
    return isOpen && later?.isOpen === true && nowMs - sinceMs >= PROBE_MS_MAX;
  }

  /**
   * Reads the connections to the master from the kernel, except those that the master has to
   * itself. The keys consist of the client's address and both ports.
   */
  async #readConnections(where?: "AnyAddress"): Promise<ReadonlyMap<string, Connection>> {
    const { clock, masters } = this.#deps;
    const sinceMs = clock.monotonicMs();
    const sockets = await tcpSocketsAt(masters.map(({ port }) => port));

    const found = new Map<string, Connection>();
    for (const master of masters) {
      const ends = await connectionEndsAt(master, sockets, where);
      const isOfMaster = this.#masterSocketTest(sockets, master);
      const others = ends.filter(({ isClient, socket }) => {
        const isOwn = this.#own.get(`${socket.port} ${master.port}`) === Infinity;
        return isClient && !isOwn && isOfMaster(socket);
      });
      const ofMaster = new Set(others.map(({ key }) => key));

      for (const { key, host, port, isLocal, socket } of ends) {
        if (ofMaster.has(key) || found.get(key)?.isOpen === true) continue;
        const isOpen = socket.state === "Established";
        const known = this.#last.get(key);
        const connection = { host, port, master, isLocal, isOpen, sinceMs };
        found.set(key, known?.isOpen === isOpen ? known : connection);
      }
    }
    return found;
  }

  /**
   * Returns a test for whether a socket belongs to the master. If the master's descriptors can't be
   * read because it runs as another user, every socket of the listener's user counts.
   */
  #masterSocketTest(
    sockets: readonly TcpSocket[],
    master: Address,
  ): (socket: TcpSocket) => boolean {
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
  readonly isLocal: boolean;
  readonly socket: TcpSocket;
}

/**
 * Returns whether both ends of a connection are on this machine: one of them is loopback, or both
 * have the same address. For a remote client, the proxy connects to loopback from another address.
 */
function isLocalConnection(client: string, master: string): boolean {
  return isLoopback(client) || isLoopback(master) || client === master;
}

/**
 * Returns the sockets that are an end of a connection to the master. That includes the ends of
 * local clients, because only the end that closes first stays in `TIME_WAIT`.
 *
 * `AnyAddress` matches by port alone. Use it before the master listens, when its addresses are
 * still unknown.
 */
async function connectionEndsAt(
  master: Address,
  sockets: readonly TcpSocket[],
  where?: "AnyAddress",
): Promise<End[]> {
  const hosts = new Map<string, string>();
  const decoded = (hex: string): string => {
    let host = hosts.get(hex);
    if (host === undefined) {
      host = hostOf(hex);
      hosts.set(hex, host);
    }
    return host;
  };

  // The proxy or another member may use the same port at another address.
  const configured = await addressesOf(master.host);
  const listensAtAll = sockets.some(
    ({ state, port, address }) =>
      state === "Listen" && port === master.port && /^0+$/.test(address),
  );

  return sockets.flatMap((socket) => {
    const isClient = socket.port !== master.port;
    if (socket.state === "Listen" || (isClient && socket.remotePort !== master.port)) return [];

    const host = decoded(isClient ? socket.address : socket.remoteAddress);
    const to = decoded(isClient ? socket.remoteAddress : socket.address);
    const port = isClient ? socket.port : socket.remotePort;
    const isLocal = isLocalConnection(host, to);
    if (isClient && !isLocal) return [];
    if (where !== "AnyAddress" && !listensAtAll && !configured.includes(to)) return [];
    return [{ key: `${host} ${port} ${master.port}`, host, port, isClient, isLocal, socket }];
  });
}
