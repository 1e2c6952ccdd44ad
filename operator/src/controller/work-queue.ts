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
   * Processes a key. Resolves to the time in ms after which the key must be processed again;
   * undefined: not before it is added.
   */
  readonly work: (key: string) => Promise<number | undefined>;
  /** `failures`: the number of consecutive failures of the key. */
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
  /** By namespace, in the order of their turns. */
  readonly #waiting = new Map<string, Set<string>>();
  readonly #running = new Map<string, Promise<void>>();
  /** Keys that wait for their time. */
  readonly #delayed = new Map<string, AbortController>();
  readonly #failures = new Map<string, number>();
  #stopped = false;

  constructor(config: WorkQueueConfig, deps: WorkQueueDeps) {
    this.#config = config;
    this.#deps = deps;
  }

  /** The number of keys that wait or are being processed. */
  get depth(): number {
    return [...this.#waiting.values()].reduce((sum, { size }) => sum + size, this.#running.size);
  }

  /** A failed key still waits for its backoff. */
  add(key: string): void {
    if (this.#stopped || (this.#failures.has(key) && this.#delayed.has(key))) return;
    this.#cancelDelay(key);
    this.#enqueue(key);
  }

  /** Resolves once no key is being processed. */
  async stop(): Promise<void> {
    this.#stopped = true;
    this.#waiting.clear();
    for (const key of this.#delayed.keys()) this.#cancelDelay(key);
    await Promise.all(this.#running.values());
  }

  #enqueue(key: string): void {
    const namespace = namespaceIn(key);
    this.#waiting.set(namespace, (this.#waiting.get(namespace) ?? new Set<string>()).add(key));
    this.#startNext();
  }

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

  #firstIdle(keys: ReadonlySet<string>): string | undefined {
    for (const key of keys) if (!this.#running.has(key)) return key;
    return undefined;
  }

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

function namespaceIn(key: string): string {
  return key.slice(0, key.indexOf("/") + 1);
}
