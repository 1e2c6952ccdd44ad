import type { Clock } from "../../../sidecar/src/base/clock.ts";

export interface WorkQueueConfig {
  /** The number of keys that are processed at the same time. */
  readonly parallel: number;
  /** The pause after a failure. It doubles with each further failure of the key. */
  readonly backoffMsMin: number;
  readonly backoffMsMax: number;
}

export interface WorkQueueDeps {
  readonly clock: Clock;
  /**
   * Processes a key. Resolves to the milliseconds until the key must be processed again, or to
   * undefined if it can wait until it is added again.
   */
  readonly work: (key: string) => Promise<number | undefined>;
  /** Is called when `work` fails. `failures` counts the key's consecutive failures. */
  readonly onFailure: (key: string, error: unknown, failures: number) => void;
}

/**
 * Schedules the reconciliations of clusters, as a queue of their keys. A key that is added several
 * times is processed once. A key that is added while it is being processed is processed once more
 * afterwards, never twice at the same time.
 *
 * Keys have the form `namespace/name`. Namespaces take turns, so that many slow keys in one don't
 * delay the others.
 */
export class WorkQueue {
  readonly #config: WorkQueueConfig;
  readonly #deps: WorkQueueDeps;
  /** The keys that are ready to run, by namespace. The order of the map is the order of turns. */
  readonly #waiting = new Map<string, Set<string>>();
  readonly #running = new Map<string, Promise<void>>();
  /** The keys that are scheduled for later, each with the controller that cancels its timer. */
  readonly #delayed = new Map<string, AbortController>();
  readonly #failures = new Map<string, number>();
  #stopped = false;

  constructor(config: WorkQueueConfig, deps: WorkQueueDeps) {
    this.#config = config;
    this.#deps = deps;
  }

  /** Returns how many keys are queued or being processed, without those scheduled for later. */
  get depth(): number {
    return [...this.#waiting.values()].reduce((sum, { size }) => sum + size, this.#running.size);
  }

  /**
   * Queues a key to be processed as soon as possible. Does nothing if the queue has stopped, or if
   * the key has failed and still waits for its backoff.
   */
  add(key: string): void {
    if (this.#stopped || (this.#failures.has(key) && this.#delayed.has(key))) return;
    this.#cancelDelay(key);
    this.#enqueue(key);
  }

  /** Stops the queue for good, drops all waiting keys, and resolves once running work has ended. */
  async stop(): Promise<void> {
    this.#stopped = true;
    this.#waiting.clear();
    for (const key of this.#delayed.keys()) this.#cancelDelay(key);
    await Promise.all(this.#running.values());
  }

  /** Puts a key into the queue of its namespace, and starts work if there is capacity. */
  #enqueue(key: string): void {
    const namespace = namespaceIn(key);
    this.#waiting.set(namespace, (this.#waiting.get(namespace) ?? new Set<string>()).add(key));
    this.#startNext();
  }

  /** Starts waiting keys up to the limit `parallel`, one from each namespace in turn. */
  #startNext(): void {
    // The loop also visits a namespace that it has moved to the end.
    for (const [namespace, keys] of this.#waiting) {
      if (this.#running.size >= this.#config.parallel) return;
      const key = this.#firstIdle(keys);
      if (key === undefined) continue;
      keys.delete(key);
      this.#waiting.delete(namespace);
      if (keys.size > 0) this.#waiting.set(namespace, keys);
      this.#running.set(key, this.#process(key));
    }
  }

  /** Returns the first of the keys that is not being processed. */
  #firstIdle(keys: ReadonlySet<string>): string | undefined {
    for (const key of keys) if (!this.#running.has(key)) return key;
    return undefined;
  }

  /**
   * Runs the work for a key and schedules its next run, with a backoff if the work has failed. Then
   * it starts the next waiting keys.
   */
  async #process(key: string): Promise<void> {
    // `#running` must have the key before any work is done.
    await Promise.resolve();
    try {
      const requeueAfterMs = await this.#deps.work(key);
      this.#failures.delete(key);
      if (requeueAfterMs !== undefined) this.#addAfter(key, requeueAfterMs);
    } catch (error) {
      const failures = (this.#failures.get(key) ?? 0) + 1;
      this.#failures.set(key, failures);
      const { backoffMsMin, backoffMsMax } = this.#config;
      this.#addAfter(key, Math.min(backoffMsMax, backoffMsMin * 2 ** Math.min(failures - 1, 20)));
      this.#deps.onFailure(key, error, failures);
    } finally {
      this.#running.delete(key);
      this.#startNext();
    }
  }

  /** Schedules a key to be queued after `ms`, unless it is already queued or the queue stopped. */
  #addAfter(key: string, ms: number): void {
    if (this.#stopped || this.#waiting.get(namespaceIn(key))?.has(key) === true) return;
    this.#cancelDelay(key);
    const delay = new AbortController();
    this.#delayed.set(key, delay);
    const add = (): void => {
      if (delay.signal.aborted) return;
      this.#delayed.delete(key);
      this.#enqueue(key);
    };
    this.#deps.clock.sleep(ms, delay.signal).then(add, () => undefined);
  }

  #cancelDelay(key: string): void {
    this.#delayed.get(key)?.abort();
    this.#delayed.delete(key);
  }
}

/** Returns the `namespace/` part of a key, with the slash. */
function namespaceIn(key: string): string {
  return key.slice(0, key.indexOf("/") + 1);
}
