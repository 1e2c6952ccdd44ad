import { extname, join } from "node:path";
import { Worker } from "node:worker_threads";
import { CANCELLED, pause } from "../../base/concurrency/scope.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Address } from "../config/address.ts";
import type { CertificateFiles } from "./certificate-files.ts";
import type { HttpDeps } from "./server.ts";
import type {
  Answer,
  MemberState,
  Question,
  ThreadConfig,
  ToMember,
  ToThread,
} from "./thread-messages.ts";

/**
 * The worker thread's program. It is next to this file, both in the sources (.ts) and in the bundle
 * (.js).
 */
const PROGRAM = join(import.meta.dirname, `remote-main${extname(import.meta.filename)}`);
const HEAP = { maxYoungGenerationSizeMb: 3, maxOldGenerationSizeMb: 64 };
/**
 * Keeps the worker from looking up its clients' host names for `process.report`. Where `ldd` is
 * missing, as in our image, a native package requests that report when it is imported, to identify
 * the C library. The member's thread would have to wait for the lookups.
 */
const FLAGS = ["--report-exclude-network"];
const RESTART_MS = 1000;
/** How long the worker gets to answer the waiting calls before `close` terminates it. */
const CLOSE_MS_MAX = 500;

export interface RemoteListenerDeps extends HttpDeps {
  /** The certificate for HTTPS. Undefined means plain HTTP. */
  readonly certificate: Pick<CertificateFiles, "current"> | undefined;
  /** The credential for the status over plain HTTP. Undefined outside a pod. */
  readonly statusToken?: string | undefined;
}

/**
 * Serves the read-only HTTP API for other machines in a worker thread (remote-main.ts), so that
 * their calls can't delay the lease or the barrier. The member's thread only answers the worker's
 * rate-limited questions.
 */
export class RemoteListener {
  readonly #deps: RemoteListenerDeps;
  readonly #closing = new AbortController();
  #address: Address;
  #thread: { readonly worker: Worker; readonly ended: Promise<unknown> } | undefined;

  constructor(address: Address, deps: RemoteListenerDeps) {
    this.#address = address;
    this.#deps = deps;
  }

  /**
   * Starts the worker thread, and returns the address on which it listens. From then on, a thread
   * that exits is restarted. Throws `AddressInUse` or `HttpAddressInvalid`.
   */
  async listen(): Promise<Address> {
    this.#address = await this.#start();
    void this.#keepRunning();
    return this.#address;
  }

  /**
   * Stops the worker thread, which answers waiting calls with an error and closes every connection.
   * Terminates the thread if that takes longer than `CLOSE_MS_MAX`.
   */
  async close(): Promise<void> {
    this.#closing.abort(CANCELLED);
    if (this.#thread === undefined) return;
    const { worker, ended } = this.#thread;
    send(worker, { type: "close" });
    const timer = this.#deps.clock.after(CLOSE_MS_MAX, () => {
      void worker.terminate();
    });
    await ended;
    timer.cancel();
  }

  /** Logs an error and restarts the worker thread whenever it exits, until `close` is called. */
  async #keepRunning(): Promise<void> {
    const { clock, logger } = this.#deps;
    const { signal } = this.#closing;
    for (;;) {
      const reason = await this.#thread?.ended;
      if (signal.aborted) return;
      logger.error({}, `Other machines can't read the status, retrying: ${messageOf(reason)}`);
      if (!(await pause(clock, RESTART_MS, signal))) return;
      // If this start fails, the next iteration gets the error from `ended`.
      await this.#start().catch(() => undefined);
    }
  }

  /**
   * Starts a worker thread, and handles its messages from then on. Resolves with the address once
   * the thread listens, and rejects if it exits before that.
   */
  #start(): Promise<Address> {
    const { member, certificate, statusToken, logger } = this.#deps;
    const workerData: ThreadConfig = {
      address: this.#address,
      name: member.name,
      hasCertificate: certificate !== undefined,
      statusToken,
      state: this.#state,
    };
    const worker = new Worker(PROGRAM, { workerData, resourceLimits: HEAP, execArgv: FLAGS });
    const listening = Promise.withResolvers<Address>();
    const ended = Promise.withResolvers<unknown>();
    const open = new Map<number, AbortController>();
    let failure: unknown = new Error("the thread of `http.remoteAddress` has ended");

    const reply = async (id: number, question: Question): Promise<void> => {
      const cancelled = new AbortController();
      open.set(id, cancelled);
      const answer = await this.#answer(question, cancelled.signal).catch((error: unknown) => ({
        error: messageOf(error),
      }));
      if (open.delete(id)) send(worker, { type: "answer", id, answer, state: this.#state });
    };

    worker.on("message", (message: ToMember) => {
      if (message.type === "ask") {
        void reply(message.id, message.question);
      } else if (message.type === "log") {
        logger[message.level]({}, message.message);
      } else if (message.type === "listening") {
        listening.resolve(message.address);
      } else if (message.type === "cancel") {
        open.get(message.id)?.abort(new Error("the caller disconnected"));
        open.delete(message.id);
      } else {
        const { code, hint } = message;
        failure = new MetaMasterError(code, message.message, { hint });
        void worker.terminate();
      }
    });

    worker.on("error", (error) => {
      failure = error;
    });
    worker.once("exit", () => {
      for (const cancelled of open.values()) cancelled.abort(failure);
      listening.reject(failure);
      ended.resolve(failure);
    });

    this.#thread = { worker, ended: ended.promise };
    return listening.promise;
  }

  /** Returns the member's current state, which goes to the worker thread with every answer. */
  get #state(): MemberState {
    const { board, primary, generation, isPaused, handover, gate } = this.#deps.member;
    return { role: board.state, primary, generation, isPaused, handover, isGateOpen: gate?.isOpen };
  }

  /**
   * Answers a question of the worker thread. For `gate` and `role` it waits for the change, and for
   * `preStop` it runs the hook. These three and `state` have an empty answer.
   */
  async #answer(question: Question, signal: AbortSignal): Promise<Answer> {
    const { member, certificate } = this.#deps;
    switch (question.ask) {
      case "certificate":
        return { certificate: await certificate?.current() };
      case "metrics":
        return { metrics: await member.metrics() };
      case "probe":
        return { probe: await member.probes?.check(question.type, question.host, signal) };
      case "status":
        return { status: await member.status() };
      case "gate":
        await member.gate?.untilOpen(signal);
        break;
      case "preStop":
        await member.preStop?.(signal);
        break;
      case "role":
        await member.board.after(question.after, signal);
        break;
      case "state":
        break;
    }
    return {};
  }
}

function send(worker: Worker, message: ToThread): void {
  worker.postMessage(message, []);
}
