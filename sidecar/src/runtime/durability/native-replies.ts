import { spawn, spawnSync, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { Socket, type Server } from "node:net";
import { fileURLToPath } from "node:url";
import type { Clock } from "../../base/clock.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { addressesOf } from "../../base/system/last-addresses.ts";
import type { Address } from "../config/address.ts";
import type { CachedBarrier } from "../../member/cached-barrier.ts";

/** `make build` compiles it from sidecar/native/. */
export const REPLY_PROGRAM = fileURLToPath(new URL("hold-replies", import.meta.url));

/** Throws `NativeCodeMissing` if the program was not built, or if this machine can't execute it. */
export function checkReplyProgram(program: string): void {
  // Without arguments it only ends.
  const { status, signal, error } = spawnSync(program, { stdio: "ignore", timeout: 30_000 });
  if (status === 0) return;
  const problem = error?.message ?? `it ends with ${signal ?? `exit code ${status}`}`;
  throw new MetaMasterError(
    "NativeCodeMissing",
    `\`durability: OnReply\` needs ${program}, which can't be executed: ${problem}.`,
    {
      hint: "Install gcc and run `make install` again. If the file exists, check that no `noexec` mount or security policy forbids it.",
      details: { program },
    },
  );
}

/** More would take longer to compare than a barrier. */
const FILES_MAX = 32;
/** How long the program may take until it passes no more requests on. */
const FINISHING_MS_MAX = 500;
/** A program that hangs would keep its clients waiting: it is killed after so many silent checks. */
const CHECK_MS = 500;
const SILENT_CHECKS_MAX = 4;
/** A client that takes no byte of a durable reply for so long is reset. */
const UNREAD_MS_MAX = 30_000;
/** Starts a line that reports a failed connection to the master. */
const REFUSED = "refused: ";

interface Running {
  readonly program: ChildProcess;
  readonly connection: Socket;
  /** Resolves when it passes no more requests on. */
  readonly finishing: PromiseWithResolvers<void>;
}

export interface NativeRepliesDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Where the master listens. */
  readonly master: Address;
  /** Clients beyond this number are refused. */
  readonly connectionsMax: number;
  /** A client was reset, because no connection to the master could be opened. */
  readonly onRefused: (reason: string) => void;
  /** A connection from this local port to the master has begun or ended. */
  readonly onConnection?: ((port: number, isOpen: boolean) => void) | undefined;
  /** Resolves when the replies that the master has sent may pass. Rejects only with `signal`. */
  readonly durable: (signal: AbortSignal) => Promise<CachedBarrier>;
}

/**
 * Runs the program that holds replies (native/hold-replies.c). It passes a reply on in a few
 * microseconds if the master has written nothing new, and otherwise asks for a barrier.
 */
export class NativeReplies {
  readonly #program: string;
  readonly #deps: NativeRepliesDeps;
  readonly #unreadMsMax: number;
  #running: Running | undefined;

  constructor(program: string, deps: NativeRepliesDeps, unreadMsMax = UNREAD_MS_MAX) {
    this.#unreadMsMax = unreadMsMax;
    this.#program = program;
    this.#deps = deps;
  }

  /**
   * Serves the clients of the server that `listen` returns, until `signal` aborts. Then their
   * connections are reset.
   */
  async serve(listen: () => Promise<Server>, signal: AbortSignal): Promise<void> {
    const addresses = await addressesOf(this.#deps.master.host);
    const program = this.#start(await listen(), addresses);
    const end = (): void => kill(program);
    signal.addEventListener("abort", end, { once: true });
    if (signal.aborted) end();
    const finishing = Promise.withResolvers<void>();
    const ended = new AbortController();
    try {
      const exited = once(program, "exit");
      const connection: unknown = program.stdio?.[4];
      // Otherwise it could not be started, and `exited` has the reason.
      if (connection instanceof Socket) {
        this.#running = { program, connection, finishing };
        this.#listenTo(connection, finishing.resolve, signal);
        void this.#killIfSilent(program, connection, ended.signal);
      }
      const [code, killedBy] = await exited;
      if (signal.aborted) return;
      throw new Error(`${this.#program} has ended with ${killedBy ?? `exit code ${code}`}`);
    } finally {
      signal.removeEventListener("abort", end);
      ended.abort();
      finishing.resolve();
      this.#running = undefined;
    }
  }

  /**
   * Resolves when no more requests are passed on, until the next `serve`. Running ones get a
   * moment, then their connections to the master end.
   */
  async stopRequests(): Promise<void> {
    if (this.#running === undefined) return;
    const { program, connection, finishing } = this.#running;
    connection.write("finish\0\0");
    const answered = new AbortController();
    const { clock } = this.#deps;
    const killIfLate = async (): Promise<void> => {
      // Twice, because after a stall of this process a timer comes before an answer that is there.
      for (let half = 0; half < 2; half++)
        if (!(await pause(clock, FINISHING_MS_MAX / 2, answered.signal))) return;
      // A request that it passed on later could be answered and never written.
      kill(program);
      finishing.resolve();
    };
    void killIfLate();
    await finishing.promise;
    answered.abort();
  }

  /** The program takes over the listening socket. */
  #start(server: Server, addresses: readonly string[]): ChildProcess {
    const { connectionsMax, master } = this.#deps;
    const numbers = [connectionsMax, this.#unreadMsMax, master.port].map(String);
    try {
      return spawn(this.#program, [...numbers, ...addresses], {
        stdio: ["ignore", "ignore", "ignore", descriptorOf(server), "pipe"],
      });
    } finally {
      server.close();
    }
  }

  #listenTo(connection: Socket, onFinishing: () => void, signal: AbortSignal): void {
    let text = "";
    connection.setEncoding("utf8");
    connection.on("error", () => undefined);
    const ports = new Set<number>();
    const report = (port: number, isOpen: boolean): void => {
      if (isOpen) ports.add(port);
      else ports.delete(port);
      this.#deps.onConnection?.(port, isOpen);
    };
    connection.on("close", () => {
      for (const port of ports) report(port, false);
    });
    connection.on("data", (more: string) => {
      const lines = `${text}${more}`.split("\n");
      text = lines.pop() ?? "";
      let question: string | undefined;
      for (const line of lines) {
        if (/^\d+$/.test(line)) question = line;
        else if (/^[+-]\d+$/.test(line)) report(Number(line.slice(1)), line.startsWith("+"));
        else if (line === "finishing") onFinishing();
        else if (line.startsWith(REFUSED)) this.#deps.onRefused(line.slice(REFUSED.length));
        else if (line !== "alive") this.#deps.logger.warn({}, line);
      }
      // The answer to a question also answers those before it.
      if (question !== undefined) void this.#answer(question, connection, signal);
    });
  }

  async #killIfSilent(
    program: ChildProcess,
    connection: Socket,
    signal: AbortSignal,
  ): Promise<void> {
    const { clock, logger } = this.#deps;
    let silentChecks = 0;
    connection.on("data", () => (silentChecks = 0));
    // After a stall of this process, a check takes no time, but the next ones do.
    while (silentChecks < SILENT_CHECKS_MAX) {
      silentChecks++;
      connection.write("check\0\0");
      if (!(await pause(clock, CHECK_MS, signal))) return;
    }
    logger.warn({}, `${this.#program} doesn't answer: killing it`);
    kill(program);
  }

  async #answer(question: string, connection: Socket, signal: AbortSignal): Promise<void> {
    let cachedBarrier: CachedBarrier;
    try {
      cachedBarrier = await this.#deps.durable(signal);
    } catch {
      // The term has ended, and the program with it.
      return;
    }
    const { files, leadershipMs } = cachedBarrier;
    const watched = files.length > FILES_MAX ? [] : files;
    const names = watched.map(({ path, onlyGrows }) => (onlyGrows ? `+${path}` : path));
    const message = [`${question} ${Math.floor(leadershipMs)}`, ...names, ""];
    connection.write(message.map((each) => `${each}\0`).join(""));
  }
}

/** After a failed start, Node may send the signal to any process. */
function kill(program: ChildProcess): void {
  if (program.pid !== undefined) program.kill("SIGKILL");
}

/** Node.js has no public way to pass a listening socket to another program. */
function descriptorOf(server: Server): number {
  const handle: unknown = Reflect.get(server, "_handle");
  const descriptor: unknown =
    typeof handle === "object" && handle !== null ? Reflect.get(handle, "fd") : undefined;
  if (typeof descriptor !== "number") throw new Error("This Node.js hides its sockets");
  return descriptor;
}
