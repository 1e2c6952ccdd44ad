import type { Clock } from "../../base/clock.ts";
import { untilAborted } from "../../base/concurrency/scope.ts";
import { sharedCall } from "../../base/concurrency/shared-call.ts";
import type { ServedMember } from "./served-member.ts";
import type { Answer, MemberState, Question, ThreadConfig, ToMember } from "./thread-messages.ts";

/** The least time between two equal questions. Every call asks for the state, which costs little. */
const STATE_EVERY_MS = 10;
const OTHERS_EVERY_MS = 100;

export interface MemberViewDeps {
  readonly clock: Clock;
  readonly send: (message: ToMember) => void;
}

/**
 * The member as the thread of `http.remoteAddress` sees it. Nothing is cached: callers share the
 * next answer of the member's thread. So `/livez` fails if that thread hangs.
 */
export class MemberView implements ServedMember {
  readonly name: string;
  readonly #deps: MemberViewDeps;
  readonly #calls = new Map<string, (signal?: AbortSignal) => Promise<Answer>>();
  readonly #open = new Map<number, (answer: Answer) => void>();
  #state: MemberState;
  #lastId = 0;

  constructor({ name, state }: ThreadConfig, deps: MemberViewDeps) {
    this.name = name;
    this.#state = state;
    this.#deps = deps;
  }

  answered(id: number, answer: Answer, state: MemberState): void {
    if (state.role.version !== this.#state.role.version)
      this.#calls.delete(JSON.stringify(this.#nextRole));
    this.#state = state;
    this.#open.get(id)?.(answer);
  }

  readonly refresh = async (signal: AbortSignal): Promise<void> => {
    await this.ask({ ask: "state" }, signal);
  };

  get primary(): ServedMember["primary"] {
    return this.#state.primary;
  }

  get generation(): ServedMember["generation"] {
    return this.#state.generation;
  }

  get board(): ServedMember["board"] {
    return {
      state: this.#state.role,
      after: async (version, signal) => {
        while (this.#state.role.version <= version) await this.ask(this.#nextRole, signal);
        return this.#state.role;
      },
    };
  }

  get gate(): ServedMember["gate"] {
    const { isGateOpen: isOpen } = this.#state;
    if (isOpen === undefined) return undefined;
    const opened = async (signal: AbortSignal): Promise<void> => {
      if (!isOpen) await this.ask({ ask: "gate" }, signal);
    };
    return { isOpen, opened };
  }

  readonly probes: ServedMember["probes"] = {
    check: async (type, called, signal) => {
      // Each address has its own calls. A machine has only a few, except in 127.0.0.0/8.
      const host = called.startsWith("127.") ? "127.0.0.1" : called;
      return (await this.ask({ ask: "probe", type, host }, signal)).probe;
    },
  };

  readonly preStop = async (signal: AbortSignal): Promise<void> => {
    await this.ask({ ask: "preStop" }, signal);
  };

  async status(): Promise<NonNullable<Answer["status"]>> {
    return (await this.ask({ ask: "status" })).status ?? unavailable();
  }

  async metrics(): Promise<NonNullable<Answer["metrics"]>> {
    return (await this.ask({ ask: "metrics" })).metrics ?? unavailable();
  }

  /** `checkRequest` refuses these calls from other machines. */
  readonly control = {
    barrier: unavailable,
    checkpoint: unavailable,
    switchover: unavailable,
    undo: unavailable,
    resume: unavailable,
    planLoss: unavailable,
    acceptLoss: unavailable,
  };

  /** Rejects with the signal's reason. */
  ask(question: Question, signal?: AbortSignal): Promise<Answer> {
    const key = JSON.stringify(question);
    const everyMs = question.ask === "state" ? STATE_EVERY_MS : OTHERS_EVERY_MS;
    const call =
      this.#calls.get(key) ??
      sharedCall(this.#deps.clock, everyMs, (inner) => this.#send(question, inner));
    this.#calls.set(key, call);
    return call(signal);
  }

  get #nextRole(): Question {
    return { ask: "role", after: this.#state.role.version };
  }

  async #send(question: Question, signal: AbortSignal): Promise<Answer> {
    const { send } = this.#deps;
    const id = ++this.#lastId;
    const { promise, resolve } = Promise.withResolvers<Answer>();
    this.#open.set(id, resolve);
    send({ type: "ask", id, question });
    try {
      const answer = await untilAborted(promise, signal);
      if (answer.error !== undefined) throw new Error(answer.error);
      return answer;
    } finally {
      this.#open.delete(id);
      if (signal.aborted) send({ type: "cancel", id });
    }
  }
}

function unavailable(): never {
  throw new Error("Other machines can't make this call");
}
