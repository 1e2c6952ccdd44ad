import type { Clock } from "../../base/clock.ts";
import { untilAborted } from "../../base/concurrency/scope.ts";
import { sharedCall } from "../../base/concurrency/shared-call.ts";
import type { ServedMember } from "./served-member.ts";
import type { Answer, MemberState, Question, ThreadConfig, ToMember } from "./thread-messages.ts";

/**
 * The shortest time between two questions for the state. Every HTTP call asks for it, and it costs
 * little.
 */
const STATE_EVERY_MS = 10;
/** The shortest time between two equal questions of any other kind. */
const OTHERS_EVERY_MS = 100;

export interface MemberViewDeps {
  readonly clock: Clock;
  readonly send: (message: ToMember) => void;
}

/**
 * Stands in for the member in the worker thread that serves `http.remoteAddress`. It gets its data
 * by sending questions to the member's thread.
 *
 * No HTTP call is answered from a cache. Callers with the same question share the next answer, so
 * `/livez` fails if the member's thread hangs.
 */
export class MemberView implements ServedMember {
  readonly name: string;
  readonly #deps: MemberViewDeps;
  /** For each distinct question, as JSON, the rate-limited function that asks it. */
  readonly #calls = new Map<string, (signal?: AbortSignal) => Promise<Answer>>();
  /** For each unanswered question, by ID, the function that delivers its answer. */
  readonly #pending = new Map<number, (answer: Answer) => void>();
  #state: MemberState;
  #lastId = 0;

  constructor({ name, state }: ThreadConfig, deps: MemberViewDeps) {
    this.name = name;
    this.#state = state;
    this.#deps = deps;
  }

  /**
   * Delivers an answer from the member's thread to the callers that wait for the question `id`, and
   * stores the member's state that came with it.
   */
  deliverAnswer(id: number, answer: Answer, state: MemberState): void {
    // The question about the old role version won't be asked again.
    if (state.role.version !== this.#state.role.version) {
      this.#calls.delete(JSON.stringify(this.#nextRoleQuestion));
    }
    this.#state = state;
    this.#pending.get(id)?.(answer);
  }

  /** Fetches the member's current state, which the getters then return. */
  readonly refresh = async (signal: AbortSignal): Promise<void> => {
    await this.ask({ ask: "state" }, signal);
  };

  /** Returns the primary and its epoch, as of the last answer from the member's thread. */
  get primary(): ServedMember["primary"] {
    return this.#state.primary;
  }

  /**
   * Returns `Member.generation` as of the last answer. A hot standby's master reopens its databases
   * when this value changes.
   */
  get generation(): ServedMember["generation"] {
    return this.#state.generation;
  }

  /** Returns whether the master was paused at the time of the last answer. */
  get isPaused(): boolean {
    return this.#state.isPaused;
  }

  /** Returns the state of the clients' handover at the time of the last answer. */
  get handover(): ServedMember["handover"] {
    return this.#state.handover;
  }

  /**
   * Returns the member's role as of the last answer, with a function that waits for a newer role.
   */
  get board(): ServedMember["board"] {
    return {
      state: this.#state.role,
      after: async (version, signal) => {
        while (this.#state.role.version <= version) await this.ask(this.#nextRoleQuestion, signal);
        return this.#state.role;
      },
    };
  }

  /**
   * Returns whether the master's container may start, with a function that waits until it may.
   * Returns undefined if the master is a child process.
   */
  get gate(): ServedMember["gate"] {
    const { isGateOpen: isOpen } = this.#state;
    if (isOpen === undefined) return undefined;
    const opened = async (signal: AbortSignal): Promise<void> => {
      if (!isOpen) await this.ask({ ask: "gate" }, signal);
    };
    return { isOpen, untilOpen: opened };
  }

  /**
   * Has the member's thread answer the kubelet's probes of the master's container. `check` returns
   * undefined if the member doesn't answer for that probe.
   */
  readonly probes: ServedMember["probes"] = {
    check: async (type, called, signal) => {
      // Each local address makes a distinct question, with a rate limit of its own. A machine has
      // only a few addresses, except in 127.0.0.0/8, so those count as one.
      const host = called.startsWith("127.") ? "127.0.0.1" : called;
      return (await this.ask({ ask: "probe", type, host }, signal)).probe;
    },
  };

  /** Runs the preStop hook in the member's thread, and waits until the master can be stopped. */
  readonly preStop = async (signal: AbortSignal): Promise<void> => {
    await this.ask({ ask: "preStop" }, signal);
  };

  /** Fetches the status document from the member's thread. */
  async status(): Promise<NonNullable<Answer["status"]>> {
    return (await this.ask({ ask: "status" })).status ?? unavailable();
  }

  /** Fetches the metrics, in Prometheus' text format, from the member's thread. */
  async metrics(): Promise<NonNullable<Answer["metrics"]>> {
    return (await this.ask({ ask: "metrics" })).metrics ?? unavailable();
  }

  /**
   * Stubs that throw. They are never reached, because `checkRequest` refuses these calls from other
   * machines.
   */
  readonly control = {
    barrier: unavailable,
    waitForStaged: unavailable,
    checkpoint: unavailable,
    switchover: unavailable,
    undo: unavailable,
    resume: unavailable,
    planLoss: unavailable,
    acceptLoss: unavailable,
  };

  /**
   * Asks the member's thread a question, and returns the answer. Equal questions are rate-limited
   * and share one answer. Rejects with the member's error or the signal's reason.
   */
  ask(question: Question, signal?: AbortSignal): Promise<Answer> {
    const key = JSON.stringify(question);
    const everyMs = question.ask === "state" ? STATE_EVERY_MS : OTHERS_EVERY_MS;
    const call =
      this.#calls.get(key) ??
      sharedCall(this.#deps.clock, everyMs, (inner) => this.#send(question, inner));
    this.#calls.set(key, call);
    return call(signal);
  }

  /**
   * Returns the question that is answered once the role is newer than the one that this thread
   * knows.
   */
  get #nextRoleQuestion(): Question {
    return { ask: "role", after: this.#state.role.version };
  }

  /**
   * Sends one question to the member's thread, and waits for the answer. Throws if the answer is an
   * error. If `signal` aborts, it cancels the question and rejects.
   */
  async #send(question: Question, signal: AbortSignal): Promise<Answer> {
    const { send } = this.#deps;
    const id = ++this.#lastId;
    const { promise, resolve } = Promise.withResolvers<Answer>();
    this.#pending.set(id, resolve);
    send({ type: "ask", id, question });
    try {
      const answer = await untilAborted(promise, signal);
      if (answer.error !== undefined) throw new Error(answer.error);
      return answer;
    } finally {
      this.#pending.delete(id);
      if (signal.aborted) send({ type: "cancel", id });
    }
  }
}

/** Throws the error for a call that other machines can't make. */
function unavailable(): never {
  throw new Error("Other machines can't make this call");
}
