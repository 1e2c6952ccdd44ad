/**
 * The loop that background tasks share. A task repeats its `work` with pauses in between, and each
 * call of `work` is a "round". The loop retries after errors, and reports a task that keeps failing
 * or hangs in the member's status.
 */
import type { ProblemSource } from "../../../../api/src/problems.ts";
import type { Clock } from "../clock.ts";
import { messageOf, MetaMasterError } from "../errors.ts";
import type { Logger } from "../logger.ts";
import type { Problems } from "../problems.ts";
import { Backoff, type BackoffPolicy } from "./backoff.ts";
import { pause, Scope } from "./scope.ts";

/**
 * How long a task must keep failing before that is reported as a problem. A single failure is
 * normal, and so are conflicts while the primary changes.
 */
const FAILING_MS = 2000;
const STALLED_MS = 60_000;

/** Lets a long round report how it is doing before it ends. */
export interface Round {
  /** Reports progress, so that the round doesn't count as stalled. */
  readonly progressed: () => void;
  /** Reports progress, and also clears the task's earlier failures. */
  readonly succeeded: () => void;
}

/** A background task for `runTask`. */
export interface Task {
  /** The source under which the task's problem is listed. */
  readonly source: ProblemSource;
  /** What the task does, worded to follow "Can't", for example "verify the files". */
  readonly name: string;
  /** Does one round of the work. Returns `Done` to end the task. */
  readonly work: (round: Round) => Promise<"Done" | void>;
  /**
   * The pause between two rounds: milliseconds, or a function that waits. The function may reject
   * once the signal has aborted.
   */
  readonly pause: number | (() => Promise<unknown>);
  readonly beginsWithPause?: boolean;
  /** The backoff that replaces `pause` after a failure. */
  readonly retry?: BackoffPolicy;
  /** Waits out a pause of `retry`, if a plain sleep is not right. */
  readonly sleep?: (ms: number, error: unknown) => Promise<unknown>;
  /**
   * How long a round may make no progress before that is a problem: a minute by default. Use
   * `Infinity` for work that waits for events, or only for requests that have time limits.
   */
  readonly stalledMs?: number;
  /** Whether an error ends the task instead of being retried. `runTask` then rejects with it. */
  readonly isFatal?: (error: unknown) => boolean;
}

/** What `runTask` needs to wait and to report failures. */
export interface TaskDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly problems: Problems;
}

/**
 * Calls `task.work` again and again, with pauses, until it returns `Done` or `signal` aborts.
 * Errors are retried unless `task.isFatal` says otherwise. While the work keeps failing or hangs,
 * that is reported as a problem of the member.
 */
export async function runTask(task: Task, deps: TaskDeps, signal: AbortSignal): Promise<void> {
  const scope = new Scope(signal);
  const rounds = new Rounds(task, { ...deps, problems: deps.problems.childUntil(scope.signal) });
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
        const retryMs = rounds.recordFailure(error);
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

/** Tracks the rounds of one task, and reports a problem while they keep failing or one hangs. */
class Rounds implements Round {
  readonly #task: Task;
  readonly #deps: TaskDeps;
  readonly #backoff: Backoff | undefined;
  /** When the running round began or last made progress. Infinity between two rounds. */
  #progressMs = Infinity;
  #failingSinceMs: number | undefined;

  /** Registers the check that reports `TaskStalled` while a round makes no progress. */
  constructor(task: Task, deps: TaskDeps) {
    this.#task = task;
    this.#deps = deps;
    this.#backoff = task.retry && new Backoff(task.retry);
    const { source, name, stalledMs = STALLED_MS } = task;
    deps.problems.childUntil().watch(source, () => {
      if (deps.clock.monotonicMs() - this.#progressMs < stalledMs) return undefined;
      const message = `Can't ${name}: there was no progress for ${stalledMs / 1000} s.`;
      return new MetaMasterError("TaskStalled", message);
    });
  }

  /** Starts or restarts the time after which the round counts as stalled. */
  begin(): void {
    this.#progressMs = this.#deps.clock.monotonicMs();
  }

  /** Records that no round is running, so that a pause doesn't count as a stall. */
  end(): void {
    this.#progressMs = Infinity;
  }

  /** Restarts the time after which the round counts as stalled. Does nothing between rounds. */
  readonly progressed = (): void => {
    if (this.#progressMs !== Infinity) this.begin();
  };

  /** Records progress, resets the backoff, and clears the problem of earlier failures. */
  readonly succeeded = (): void => {
    this.progressed();
    this.#failingSinceMs = undefined;
    this.#backoff?.reset();
    this.#deps.problems.clear(this.#task.source);
  };

  /**
   * Records that a round has failed. Reports a problem once the task has been failing for 2 s, and
   * only logs before that. Returns the next backoff in milliseconds, or undefined if the task has
   * no `retry` policy.
   */
  recordFailure(error: unknown): number | undefined {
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
