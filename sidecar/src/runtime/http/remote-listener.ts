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

/** Next to this file, both in the sources (.ts) and in the bundle (.js). */
const PROGRAM = join(import.meta.dirname, `remote-main${extname(import.meta.filename)}`);
const HEAP = { maxYoungGenerationSizeMb: 3, maxOldGenerationSizeMb: 64 };
/**
 * Without `ldd`, as in our image, a native package asks `process.report` for the C library when it
 * is imported. The member's thread would wait while this one looks up the name of each client.
 */
const FLAGS = ["--report-exclude-network"];
const RESTART_MS = 1000;
/** For the answers to calls that are waiting. */
const CLOSE_MS_MAX = 500;

export interface RemoteListenerDeps extends HttpDeps {
  /** Serves HTTPS with it; undefined: HTTP. */
  readonly certificate: Pick<CertificateFiles, "current"> | undefined;
}

/**
 * Serves other machines in a thread of its own (remote-main.ts), so that they don't share one with
 * the lease and the barrier. The member's thread only answers a few questions per second.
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

  /** Resolves with the address it listens on; throws `AddressInUse` or `HttpAddressInvalid`. */
  async listen(): Promise<Address> {
    this.#address = await this.#start();
    void this.#keepRunning();
    return this.#address;
  }

  /** Answers waiting calls with an error and closes every connection. */
  async close(): Promise<void> {
    this.#closing.abort(CANCELLED);
    if (this.#thread === undefined) return;
    const { worker, ended } = this.#thread;
    send(worker, { type: "close" });
    const timer = this.#deps.clock.after(CLOSE_MS_MAX, () => void worker.terminate());
    await ended;
    timer.cancel();
  }

  async #keepRunning(): Promise<void> {
    const { clock, logger } = this.#deps;
    const { signal } = this.#closing;
    for (;;) {
      const reason = await this.#thread?.ended;
      if (signal.aborted) return;
      logger.error({}, `Other machines can't read the status, retrying: ${messageOf(reason)}`);
      if (!(await pause(clock, RESTART_MS, signal))) return;
      // `ended` has the error.
      await this.#start().catch(() => undefined);
    }
  }

  #start(): Promise<Address> {
    const { member, certificate, logger } = this.#deps;
    const workerData: ThreadConfig = {
      address: this.#address,
      name: member.name,
      hasCertificate: certificate !== undefined,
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
      if (message.type === "ask") void reply(message.id, message.question);
      else if (message.type === "log") logger[message.level]({}, message.message);
      else if (message.type === "listening") listening.resolve(message.address);
      else if (message.type === "cancel") {
        open.get(message.id)?.abort(new Error("the caller disconnected"));
        open.delete(message.id);
      } else {
        const { code, hint } = message;
        failure = new MetaMasterError(code, message.message, { hint });
        void worker.terminate();
      }
    });
    worker.on("error", (error) => (failure = error));
    worker.once("exit", () => {
      for (const cancelled of open.values()) cancelled.abort(failure);
      listening.reject(failure);
      ended.resolve(failure);
    });
    this.#thread = { worker, ended: ended.promise };
    return listening.promise;
  }

  get #state(): MemberState {
    const { board, primary, generation, gate } = this.#deps.member;
    return { role: board.state, primary, generation, isGateOpen: gate?.isOpen };
  }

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
        await member.gate?.opened(signal);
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
