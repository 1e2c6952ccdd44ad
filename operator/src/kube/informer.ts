import { Watch, type KubeConfig, type KubernetesObject } from "@kubernetes/client-node";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import type { Logger } from "../../../sidecar/src/base/logger.ts";
import { keyOf } from "../base/object.ts";
import { pathOf, type Kind } from "./kinds.ts";
import { trimToEntry, objectOf, type Entry, type ObjectCache } from "./object-cache.ts";
import { listEach } from "./object-list.ts";

/**
 * A watch that receives nothing for this long is restarted from its last version, because its
 * connection may be dead. The API server sends a bookmark every minute.
 */
const WATCH_TIMEOUT_MS = 90_000;
const RETRY_MS_MIN = 1000;
const RETRY_MS_MAX = 30_000;
/**
 * The HTTP status which says that the changes since the requested version are no longer available.
 */
const GONE = 410;

/**
 * A watch that requests bookmarks. They keep the version of a quiet watch recent, so that it can be
 * resumed without listing all objects again.
 */
export class BookmarkedWatch extends Watch {
  readonly #stopped: AbortSignal;

  constructor(kubeConfig: KubeConfig, stopped: AbortSignal) {
    super(kubeConfig);
    this.#stopped = stopped;
    // Set a private field, because the library has no setting for this. Its default of 30 s would
    // cost two requests per minute for each kind.
    Reflect.set(this, "requestTimeoutMs", WATCH_TIMEOUT_MS);
  }

  /**
   * Starts a watch with bookmarks, which is also aborted by the signal given to the constructor.
   */
  override async watch(
    path: string,
    query: Parameters<Watch["watch"]>[1],
    onEvent: Parameters<Watch["watch"]>[2],
    onEnd: Parameters<Watch["watch"]>[3],
  ): Promise<AbortController> {
    const watch = await super.watch(path, { ...query, allowWatchBookmarks: true }, onEvent, onEnd);
    if (this.#stopped.aborted) watch.abort();
    else this.#stopped.addEventListener("abort", () => watch.abort(), { signal: watch.signal });
    return watch;
  }
}

/** What the informers of all kinds share. */
export interface InformerDeps {
  readonly kubeConfig: KubeConfig;
  readonly cache: ObjectCache;
  /** The only namespace to watch, or undefined for all namespaces. */
  readonly namespace: string | undefined;
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * Keeps all objects of a kind in the cache: it lists them once, and then watches for changes. After
 * an error it retries with a growing delay.
 *
 * The library's `makeInformer` keeps every object in a cache that has no limit, so one tenant could
 * exhaust the operator's memory. With the chart's heap limit and resources of 1 MB that consist of
 * empty objects, it runs out of memory at the tenth. This class reads 30 of them within 200 MB.
 *
 * Objects are plain JSON, so fields that the library's types declare as Date are strings.
 */
export class Informer {
  readonly kind: Kind;
  readonly #name: string;
  readonly #path: string;
  readonly #deps: InformerDeps;
  readonly #onChange: (object: KubernetesObject) => void;
  readonly #stopped = new AbortController();
  #watching = new AbortController();
  /** The callers of `listAgain`. Each waits for a list that begins after its call. */
  readonly #waiting: (() => void)[] = [];
  /**
   * The resource version from which the watch continues, or undefined if a list is needed first.
   */
  #version: string | undefined;

  constructor(
    name: string,
    kind: Kind,
    deps: InformerDeps,
    onChange: (object: KubernetesObject) => void,
  ) {
    this.#name = name;
    this.kind = kind;
    this.#path = pathOf(kind, kind.clusterScoped === true ? undefined : deps.namespace);
    this.#deps = deps;
    this.#onChange = onChange;
  }

  /** Starts to list and watch in the background. Resolves once the first list is complete. */
  async start(): Promise<void> {
    const listed = this.listAgain();
    void this.#run();
    await listed;
  }

  /**
   * Stops listing and watching for good, and resolves the pending calls of `start` and `listAgain`.
   */
  stop(): void {
    this.#stopped.abort();
    this.#watching.abort();
    for (const resolve of this.#waiting.splice(0)) resolve();
  }

  /**
   * Interrupts the watch so that all objects are listed again. Resolves once each has been offered
   * to the cache, or the informer has stopped.
   */
  async listAgain(): Promise<void> {
    if (this.#stopped.signal.aborted) return;
    this.#watching.abort();
    await new Promise<void>((resolve) => {
      this.#waiting.push(resolve);
    });
  }

  /**
   * Lists and watches until the informer is stopped. Logs errors, and retries with exponential
   * backoff.
   */
  async #run(): Promise<void> {
    const { clock, logger } = this.#deps;
    const { signal } = this.#stopped;
    let retryMs = RETRY_MS_MIN;
    while (!signal.aborted) {
      const startedMs = clock.monotonicMs();
      let pauseMs = 0;
      try {
        if (this.#version === undefined || this.#waiting.length > 0) await this.#list();
        else if (await this.#watch()) pauseMs = startedMs + RETRY_MS_MIN - clock.monotonicMs();
      } catch (error) {
        if (signal.aborted) return;
        // Reset the backoff only after a long watch, because a watch without permission also
        // starts, and fails a moment later.
        if (clock.monotonicMs() - startedMs > RETRY_MS_MAX) retryMs = RETRY_MS_MIN;
        pauseMs = retryMs;
        retryMs = Math.min(RETRY_MS_MAX, 2 * retryMs);
        logger.warn(
          { err: error, kind: this.#name },
          `Can't watch objects of kind ${this.#name}, retrying in ${pauseMs} ms`,
        );
      }

      if (clock.monotonicMs() - startedMs > RETRY_MS_MAX && pauseMs <= 0) retryMs = RETRY_MS_MIN;
      if (pauseMs > 0) await clock.sleep(pauseMs, signal).catch(() => undefined);
    }
  }

  /**
   * Lists all objects into the cache, and removes the cached ones that no longer exist. Then it
   * stores the version for the next watch, and resolves the earlier calls of `listAgain`.
   */
  async #list(): Promise<void> {
    const { kubeConfig, cache } = this.#deps;
    const { apiVersion, labelSelector } = this.kind;
    const waiting = this.#waiting.length;
    const listed = new WeakSet<Entry>();
    this.#version = undefined;
    const version = await listEach(kubeConfig, this.#path, { labelSelector }, (item) => {
      // The items of a list don't have these fields, the objects of a watch do.
      const entry = this.#put(Object.assign(item, { apiVersion, kind: this.#name }));
      if (entry !== undefined) listed.add(entry);
      return !this.#stopped.signal.aborted;
    });
    if (version === undefined) return;

    for (const namespace of cache.namespaces) {
      for (const [name, entry] of cache.entries(this.#name, namespace)) {
        if (!listed.has(entry)) this.#remove(namespace, name);
      }
    }

    this.#version = version;
    for (const resolve of this.#waiting.splice(0, waiting)) resolve();
  }

  /**
   * Runs one watch, and applies its events to the cache. Returns false if this informer aborted it,
   * and true if it timed out or the API server closed it. If the version has expired, it is cleared
   * so that a list follows. Throws any other error.
   */
  async #watch(): Promise<boolean> {
    this.#watching = new AbortController();
    const { signal } = this.#watching;
    const { labelSelector } = this.kind;
    const ended = Promise.withResolvers<unknown>();
    signal.addEventListener("abort", () => ended.resolve(undefined));
    void new BookmarkedWatch(this.#deps.kubeConfig, signal)
      .watch(
        this.#path,
        { labelSelector, resourceVersion: this.#version },
        (phase, object: KubernetesObject) => {
          if (signal.aborted) return;
          if (phase === "ERROR") ended.resolve(object);
          else this.#onEvent(phase, object);
        },
        ended.resolve,
      )
      .catch(ended.resolve);

    const error = await ended.promise;
    if (signal.aborted) return false;
    this.#watching.abort();

    const { name, code, statusCode, message } = (error ?? {}) as Record<string, unknown>;
    if (code === GONE || statusCode === GONE) {
      this.#version = undefined;
    } else if (error !== null && error !== undefined && name !== "TimeoutError") {
      throw error instanceof Error ? error : new Error(String(message));
    }
    return true;
  }

  /** Applies one watch event to the cache, and stores its version as the point to resume from. */
  #onEvent(phase: string, object: KubernetesObject): void {
    const { name = "", resourceVersion } = object.metadata ?? {};
    const namespace = object.metadata?.namespace ?? this.kind.tenantOf?.(name) ?? "";
    if (phase === "DELETED") this.#remove(namespace, name);
    else if (phase !== "BOOKMARK") this.#put(object);
    this.#version = resourceVersion;
  }

  /**
   * Trims an object in place, caches it and calls `onChange`, unless this version is already
   * cached. Returns its entry, or undefined if the cache doesn't accept its namespace.
   */
  #put(object: KubernetesObject): Entry | undefined {
    const { cache, logger } = this.#deps;
    const { name = "", resourceVersion } = object.metadata ?? {};
    const namespace = object.metadata?.namespace ?? this.kind.tenantOf?.(name) ?? "";
    if (!cache.accepts(namespace)) return undefined;
    const before = cache.entries(this.#name, namespace).get(name);
    if (before?.version === resourceVersion) return before;

    const entry = trimToEntry(object, this.kind);
    if (entry.isTooLarge && before?.isTooLarge !== true) {
      logger.warn(
        { kind: this.#name, object: keyOf(object) },
        "Ignoring an object that is too large",
      );
    }

    cache.set(this.#name, namespace, name, entry);
    this.#onChange(object);
    return entry;
  }

  /** Removes an object from the cache and calls `onChange`. Does nothing if it isn't cached. */
  #remove(namespace: string, name: string): void {
    const { cache } = this.#deps;
    const entry = cache.entries(this.#name, namespace).get(name);
    if (entry === undefined) return;
    cache.set(this.#name, namespace, name, undefined);
    this.#onChange(objectOf(entry));
  }
}
