import { constants } from "node:fs";
import { open, readdir, rename, rm, type FileHandle } from "node:fs/promises";
import { connect, createServer, type Server, type Socket } from "node:net";
import { MetaMasterError } from "../errors.ts";
import { ConnectionLimit } from "../serving/connection-limit.ts";
import { errnoOf, fileError } from "./node-file-errors.ts";

/** Errors of file systems that don't support sockets. */
const noSockets: ReadonlySet<string> = new Set([
  "EOPNOTSUPP",
  "ENOTSUP",
  "EPERM",
  "EINVAL",
  "ENOSYS",
]);
/** Errors of a connection to a process that has exited. */
const dead: ReadonlySet<string> = new Set(["ECONNREFUSED", "ECONNRESET", "ENOENT", "ENOTSOCK"]);
/** The suffix of a socket that doesn't listen yet, so that it isn't taken for a dead process's. */
const starting = ".new";

/**
 * Makes sure that only one process uses a directory, even if several containers share the volume. A
 * pid does not help there, because every container has its own.
 *
 * Each process listens on a socket with a unique name in the directory. The kernel accepts
 * connections as long as the process lives, even if it is suspended, and from every PID and network
 * namespace of the machine. A process first listens and then connects to the others, so of two that
 * start together at least one finds the other.
 *
 * A file lock would be shorter, but Node.js has only the fcntl(2) locks that its SQLite takes. The
 * kernel drops such a lock when the process closes any descriptor of the file. And the sockets are
 * a contract between versions: a force-deleted pod of an older one may still use the directory.
 */
export class InstanceLock {
  readonly #folder: FileHandle;
  readonly #name: string;
  readonly #server: Server;
  /** Connections of processes that wait for the lock. They connect again if one is closed. */
  readonly #watchers: ConnectionLimit;

  private constructor(folder: FileHandle, name: string, server: Server) {
    this.#folder = folder;
    this.#name = name;
    this.#server = server;
    this.#watchers = new ConnectionLimit(server, { total: 64 });
    server.on("connection", (socket) => socket.on("data", () => socket.destroy()));
  }

  /**
   * Tries to lock `directory` by creating a socket called `name` in it, which no process may ever
   * have used before. Removes the sockets of dead processes. Returns `taken` if another process has
   * the lock. If two try at the same moment, both may get `taken`. Throws `FileSystemUnsupported`
   * if the file system doesn't support sockets.
   */
  static async acquire(directory: string, name: string): Promise<InstanceLock | "taken"> {
    const folder = await openFolder(directory);
    let server: Server;
    try {
      server = await listen(pathIn(folder, `${name}${starting}`));
    } catch (error) {
      await folder.close();
      if (noSockets.has(errnoOf(error) ?? "")) throw socketsUnsupportedError(directory, error);
      throw fileError(error, "create a socket in", directory);
    }

    const instanceLock = new InstanceLock(folder, name, server);
    try {
      await rename(pathIn(folder, `${name}${starting}`), pathIn(folder, name));
      const others = await connectAll(folder, name);
      for (const other of others) other.destroy();
      if (others.length === 0) return instanceLock;
    } catch (error) {
      await instanceLock.release();
      throw fileError(error, "check for other processes in", directory);
    }

    await instanceLock.release();
    return "taken";
  }

  /** Releases the lock: removes the socket, and disconnects the processes that wait for it. */
  async release(): Promise<void> {
    await rm(pathIn(this.#folder, this.#name), { force: true });
    const closed = new Promise<void>((resolve) => this.#server.close(() => resolve()));
    this.#watchers.closeAll();
    await closed;
    await this.#folder.close();
  }
}

/** Returns whether a living process has locked `directory`. Removes the sockets of dead ones. */
export async function probeLock(directory: string): Promise<boolean> {
  const folder = await openFolder(directory);
  try {
    const sockets = await connectAll(folder);
    for (const socket of sockets) socket.destroy();
    return sockets.length > 0;
  } finally {
    await folder.close();
  }
}

/**
 * Waits until no living process has locked `directory`, and removes the sockets of dead ones.
 * Rejects with the signal's reason.
 */
export async function untilUnlocked(directory: string, signal: AbortSignal): Promise<void> {
  const folder = await openFolder(directory);
  try {
    for (;;) {
      signal.throwIfAborted();
      const sockets = await connectAll(folder);
      if (sockets.length === 0) return;
      await Promise.all(sockets.map(async (socket) => await untilClosed(socket, signal)));
    }
  } finally {
    await folder.close();
  }
}

/**
 * Connects to the lock socket of every living process in `folder` except `self`, and returns the
 * connections. Removes the sockets of dead processes, which is safe because no name is reused.
 */
async function connectAll(folder: FileHandle, self?: string): Promise<Socket[]> {
  const names = (await readdir(pathIn(folder, "."), { withFileTypes: true }))
    .filter((entry) => entry.isSocket())
    .map(({ name }) => name)
    .filter((name) => name !== self && !name.endsWith(starting));
  const sockets: Socket[] = [];
  for (const name of names) {
    const socket = await connectTo(pathIn(folder, name));
    if (socket === undefined) await rm(pathIn(folder, name), { force: true });
    else sockets.push(socket);
  }
  return sockets;
}

/**
 * Connects to the lock socket of a process. Returns undefined if the process is dead. The kernel
 * answers at once, even for a suspended process.
 */
function connectTo(path: string): Promise<Socket | undefined> {
  return new Promise((resolve, reject) => {
    const socket = connect(path);
    socket.once("connect", () => resolve(socket));
    socket.once("error", (error) => {
      const errno = errnoOf(error);
      if (errno !== undefined && dead.has(errno)) resolve(undefined);
      // The connection queue of a suspended process is full.
      else if (errno === "EAGAIN") resolve(socket);
      else reject(error);
    });
  });
}

/** Waits until `socket` closes. If `signal` is aborted, destroys the socket and rejects. */
function untilClosed(socket: Socket, signal: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    const onAbort = (): void => {
      socket.destroy();
      reject(signal.reason);
    };
    signal.addEventListener("abort", onAbort, { once: true });
    socket.on("error", () => undefined);
    socket.once("close", () => {
      signal.removeEventListener("abort", onAbort);
      resolve();
    });
    socket.resume();
    if (signal.aborted) onAbort();
    else if (socket.destroyed) socket.emit("close");
  });
}

/** Starts a server on the Unix socket `path`. The server doesn't keep the process alive. */
function listen(path: string): Promise<Server> {
  return new Promise((resolve, reject) => {
    const server = createServer();
    server.once("error", reject);
    server.listen(path, () => {
      server.off("error", reject);
      server.on("error", () => undefined);
      server.unref();
      resolve(server);
    });
  });
}

function socketsUnsupportedError(directory: string, cause: unknown): MetaMasterError {
  return new MetaMasterError(
    "FileSystemUnsupported",
    `The file system of ${directory} does not support Unix sockets (${errnoOf(cause)}). MetaMaster needs one to keep a second process out of the data directory.`,
    {
      cause,
      hint: "Put the data directory on a local file system such as ext4 or XFS.",
      details: { path: directory },
    },
  );
}

async function openFolder(directory: string): Promise<FileHandle> {
  try {
    return await open(directory, constants.O_RDONLY | constants.O_DIRECTORY);
  } catch (error) {
    throw fileError(error, "open", directory);
  }
}

/**
 * Returns a short path to `name` in an open folder, through /proc/self/fd. The real path could
 * exceed the 107 bytes that the path of a socket may have.
 */
function pathIn(folder: FileHandle, name: string): string {
  return `/proc/self/fd/${folder.fd}/${name}`;
}
