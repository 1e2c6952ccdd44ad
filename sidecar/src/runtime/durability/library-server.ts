import { once } from "node:events";
import { chmod, lstat, mkdir, rm } from "node:fs/promises";
import { createServer, type Server, type Socket } from "node:net";
import { dirname } from "node:path";
import { CANCELLED, Scope } from "../../base/concurrency/scope.ts";
import { ConnectionLimit } from "../../base/serving/connection-limit.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";

/** The limit on a question's length, which fits the longest path that the library sends. */
const QUESTION_LENGTH_MAX = 8192;
/** The limit on reads per question. The library sends a question with one system call. */
const READS_MAX = 8;
/** The size of `sun_path`. The library pads the name of an abstract socket to this size. */
const ADDRESS_BYTES = 108;

/** The byte that is sent for each answer. */
const ANSWERS = { Continue: "1", ExitWithSuccess: "0" } as const;

/** What the process that has asked must do next. */
export type Answer = keyof typeof ANSWERS;

export interface LibraryServerDeps {
  readonly logger: Logger;
  /** Beyond this number a connection is closed. Its process then asks again. Default: 512. */
  readonly connectionsMax?: number;
  /**
   * Resolves when the asking process may continue or must exit. `signal` aborts when its connection
   * closes or the server stops. If this rejects, the process asks again.
   */
  readonly answer: (question: string, signal: AbortSignal) => Promise<Answer>;
}

/**
 * The Unix socket server that the preloaded library and the `hold` program (sidecar/native/) ask
 * whether the master may continue. Each connection carries one NUL-terminated question, and stays
 * open until the answer, which is one byte.
 */
export class LibraryServer {
  readonly #socket: string;
  readonly #deps: LibraryServerDeps;
  readonly #ended = new AbortController();
  /** Connections whose question is complete. */
  readonly #asking = new WeakSet<Socket>();
  #server: Server | undefined;
  #abstract: Server | undefined;

  /** `socket`: the path of the Unix socket. */
  constructor(socket: string, deps: LibraryServerDeps) {
    this.#socket = socket;
    this.#deps = deps;
  }

  /**
   * Listens at the socket's path, replacing a stale socket, and lets every user connect. Call it
   * before the master starts, and then call `run`. Throws `SyncSocketInvalid`.
   */
  async listen(): Promise<void> {
    // A previous run may have left it behind.
    const left = await lstat(this.#socket).catch(() => undefined);
    if (left?.isSocket() === true) await rm(this.#socket, { force: true });
    this.#server = await this.#listenAt(this.#socket, this.#socket);
    // In a pod, the master may run as another user.
    await chmod(this.#socket, 0o666);
  }

  /**
   * Also listens at an abstract socket, which a process reaches after a chroot. Throws like
   * `listen`.
   */
  async listenAbstract(name: string): Promise<void> {
    this.#abstract = await this.#listenAt(`\0${name}`.padEnd(ADDRESS_BYTES, "\0"), `@${name}`);
  }

  /** Starts a server at `path`. Throws `SyncSocketInvalid`, which shows the socket as `name`. */
  async #listenAt(path: string, name: string): Promise<Server> {
    const server = createServer((socket) => this.#serveConnection(socket));
    const priority = (socket: Socket): number => Number(this.#asking.has(socket));
    void new ConnectionLimit(server, { total: this.#deps.connectionsMax ?? 512, priority });

    server.listen(path);
    try {
      await once(server, "listening");
    } catch (cause) {
      throw new MetaMasterError(
        "SyncSocketInvalid",
        `Can't listen at ${name}: ${messageOf(cause)}.`,
        { cause },
      );
    }

    server.on("error", (error) =>
      this.#deps.logger.error(
        { err: error },
        `The master can't reach the sidecar: ${error.message}`,
      ),
    );
    return server;
  }

  /**
   * Recreates the socket and logs a warning if its file was removed, for example by a cleaner of
   * temporary files. Otherwise every question would wait forever. Throws like `listen`.
   */
  async listenAgainIfGone(): Promise<void> {
    if ((await lstat(this.#socket).catch(() => undefined))?.isSocket() === true) return;

    const { logger } = this.#deps;
    // Close the old server first, because closing removes the path. Open connections stay.
    this.#server?.close();
    this.#server = undefined;

    // Create no parent directories, because nothing may replace a data directory that is gone.
    await mkdir(dirname(this.#socket), 0o755).catch(() => undefined);
    await this.listen();
    logger.warn({}, `${this.#socket} was removed, and is created again. Find out what removed it.`);
  }

  /** Waits until `signal` aborts, and then closes the server. Pending questions get no answer. */
  async run(signal: AbortSignal): Promise<void> {
    if (!signal.aborted) await once(signal, "abort");
    this.#ended.abort(new Error("the member has ended"));
    this.#abstract?.close();
    await new Promise((resolve) => {
      if (this.#server === undefined) resolve(undefined);
      else this.#server.close(resolve);
    });
  }

  /**
   * Reads one question from a new connection, sends the answer, and closes the connection. Closes
   * it without an answer if the question is malformed or can't be answered.
   */
  #serveConnection(socket: Socket): void {
    const scope = new Scope(this.#ended.signal);
    let question = "";
    let reads = 0;
    socket.setEncoding("utf8");
    socket.on("close", () => scope.abort(CANCELLED));
    scope.signal.addEventListener("abort", () => socket.destroy(), { once: true });

    socket.on("data", (text: string) => {
      question += text;
      const isTooLong = question.length > QUESTION_LENGTH_MAX || ++reads > READS_MAX;
      if (isTooLong || this.#asking.has(socket)) socket.destroy();
      if (socket.destroyed || !question.endsWith("\0")) return;

      this.#asking.add(socket);
      this.#deps.answer(question.slice(0, -1), scope.signal).then(
        (answer) => socket.end(ANSWERS[answer], () => socket.destroy()),
        (error: unknown) => {
          if (!scope.signal.aborted) {
            this.#deps.logger.warn(
              { err: error },
              `Can't answer the master, which asks again: ${messageOf(error)}`,
            );
          }
          socket.destroy();
        },
      );
    });
  }
}
