import type { ProblemSource } from "../../../../api/src/problems.ts";
import type { Clock } from "../clock.ts";
import { messageOf, MetaMasterError } from "../errors.ts";
import type { Logger } from "../logger.ts";
import type { Problems } from "../problems.ts";
import { Backoff, type BackoffPolicy } from "./backoff.ts";
import { pause, Scope } from "./scope.ts";

/** A single failure is usual, and so are conflicts while the primary changes. */
const FAILING_MS = 2000;
const STALLED_MS = 60_000;

/** What a long round reports before it ends. */
export interface Round {
  /** It doesn't hang. */
  readonly progressed: () => void;
  /** Earlier failures are over, too. */
  readonly succeeded: () => void;
}

export interface Task {
  readonly source: ProblemSource;
  /** Completes "Can't", for example "verify the files". */
  readonly name: string;
  /** One round. `Done` ends the task. */
  readonly work: (round: Round) => Promise<"Done" | void>;
  /** Between two rounds: milliseconds, or a wait. It may reject once the signal has aborted. */
  readonly pause: number | (() => Promise<unknown>);
  readonly beginsWithPause?: boolean;
  /** Replaces `pause` after a failure. */
  readonly retry?: BackoffPolicy;
  /** Waits out a pause of `retry`, if a plain sleep is not right. */
  readonly sleep?: (ms: number, error: unknown) => Promise<unknown>;
  /**
   * A round without progress for so long is a problem; a minute by default. `Infinity` is for work
   * that waits for events, or only for requests that have time limits.
   */
  readonly stalledMs?: number;
  /** Such an error ends the task, which rejects with it. */
  readonly isFatal?: (error: unknown) => boolean;
}

export interface TaskDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly problems: Problems;
}

/**
 * Runs a background task until `signal` aborts. If its rounds keep failing, or one hangs, that is a
 * problem of the member until a round succeeds.
 */
export async function runTask(task: Task, deps: TaskDeps, signal: AbortSignal): Promise<void> {
  const scope = new Scope(signal);
  const rounds = new Rounds(task, { ...deps, problems: deps.problems.until(scope.signal) });
  const { pause: between, sleep = (ms) => pause(deps.clock, ms, signal) } = task;
  const wait = typeof between === "number" ? () => pause(deps.clock, between, signal) : between;
  try {
    if (task.beginsWithPause === true) await wait();
    while (!signal.aborted) {
      try {
        rounds.begin();
        if ((await task.work(rounds)) === "Done") return;
        rounds.succeeded();
        rounds.end();
      } catch (error) {
        if (signal.aborted || task.isFatal?.(error) === true) throw error;
        const retryMs = rounds.failed(error);
        await (retryMs === undefined ? wait() : sleep(retryMs, error));
        continue;
      }
      await wait();
    }
  } catch (error) {
    if (!signal.aborted) throw error;
  } finally {
    scope.abort(new Error("the task has ended"));
  }
}

/** Turns the outcomes of one task's rounds into its problem. */
class Rounds implements Round {
  readonly #task: Task;
  readonly #deps: TaskDeps;
  readonly #backoff: Backoff | undefined;
  /** Infinity between two rounds. */
  #progressMs = Infinity;
  #failingSinceMs: number | undefined;

  constructor(task: Task, deps: TaskDeps) {
    this.#task = task;
    this.#deps = deps;
    this.#backoff = task.retry && new Backoff(task.retry);
    const { source, name, stalledMs = STALLED_MS } = task;
    deps.problems.until().watch(source, () => {
      if (deps.clock.monotonicMs() - this.#progressMs < stalledMs) return undefined;
      const message = `Can't ${name}: there was no progress for ${stalledMs / 1000} s.`;
      return new MetaMasterError("TaskStalled", message);
    });
  }

  begin(): void {
    this.#progressMs = this.#deps.clock.monotonicMs();
  }

  end(): void {
    this.#progressMs = Infinity;
  }

  readonly progressed = (): void => {
    if (this.#progressMs !== Infinity) this.begin();
  };

  readonly succeeded = (): void => {
    this.progressed();
    this.#failingSinceMs = undefined;
    this.#backoff?.reset();
    this.#deps.problems.clear(this.#task.source);
  };

  /** Returns the pause of `retry`. */
  failed(error: unknown): number | undefined {
    const { clock, logger, problems } = this.#deps;
    const what = `Can't ${this.#task.name}, retrying`;
    const nowMs = clock.monotonicMs();
    this.end();
    this.#failingSinceMs ??= nowMs;
    if (nowMs - this.#failingSinceMs >= FAILING_MS) problems.set(this.#task.source, error, what);
    else logger.debug({ err: error }, `${what}: ${messageOf(error)}`);
    return this.#backoff?.nextMs();
  }
}
