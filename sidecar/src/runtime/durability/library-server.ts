import { once } from "node:events";
import { chmod, lstat, mkdir, rm } from "node:fs/promises";
import { createServer, type Server, type Socket } from "node:net";
import { dirname } from "node:path";
import { CANCELLED, Scope } from "../../base/concurrency/scope.ts";
import { ConnectionLimit } from "../../base/serving/connection-limit.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";

/** The longest path that the library sends. */
const QUESTION_LENGTH_MAX = 8192;
/** It sends a question with one system call. */
const READS_MAX = 8;
/** The library sends an abstract name with all bytes of `sun_path`. */
const ADDRESS_BYTES = 108;

/** The byte that is sent. */
const ANSWERS = { Continue: "1", ExitWithSuccess: "0" } as const;

export type Answer = keyof typeof ANSWERS;

export interface LibraryServerDeps {
  readonly logger: Logger;
  /** Beyond this number a connection is closed. Its process then asks again. Default: 512. */
  readonly connectionsMax?: number;
  /**
   * Resolves when the process may continue or must exit. `signal` aborts when it has ended. If this
   * rejects, the process asks again.
   */
  readonly answer: (question: string, signal: AbortSignal) => Promise<Answer>;
}

/**
 * Answers the library and the program in the master's container (native/). Each connection is one
 * question, and stays open until the answer, which is one byte.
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

  /** Throws `SyncSocketInvalid`. Call it before the master starts, and then `run`. */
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

  async #listenAt(path: string, name: string): Promise<Server> {
    const server = createServer((socket) => this.#connected(socket));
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

  /** If a cleaner has removed the socket, every question would wait forever. Throws like `listen`. */
  async listenAgainIfGone(): Promise<void> {
    if ((await lstat(this.#socket).catch(() => undefined))?.isSocket() === true) return;
    const { logger } = this.#deps;
    // First, because closing removes the path. Open connections stay.
    this.#server?.close();
    this.#server = undefined;
    // Only the last directory: if the data directory is gone, nothing may replace it.
    await mkdir(dirname(this.#socket), 0o755).catch(() => undefined);
    await this.listen();
    logger.warn({}, `${this.#socket} was removed, and is created again. Find out what removed it.`);
  }

  /** Serves until `signal` aborts. Questions that still wait then get no answer. */
  async run(signal: AbortSignal): Promise<void> {
    if (!signal.aborted) await once(signal, "abort");
    this.#ended.abort(new Error("the member has ended"));
    this.#abstract?.close();
    await new Promise((resolve) => this.#server?.close(resolve) ?? resolve(undefined));
  }

  #connected(socket: Socket): void {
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
          if (!scope.signal.aborted)
            this.#deps.logger.warn(
              { err: error },
              `Can't answer the master, which asks again: ${messageOf(error)}`,
            );
          socket.destroy();
        },
      );
    });
  }
}
