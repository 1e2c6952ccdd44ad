import { MetaMasterError } from "../../src/base/errors.ts";
import { SLICE_BYTES } from "../../src/base/sliced-body.ts";
import type {
  Bucket,
  ByteSource,
  CallOptions,
  GetOptions,
  ListOptions,
  ListPage,
} from "../../src/bucket/bucket.ts";
import { bytesSource, readExactly } from "../../src/bucket/byte-source.ts";
import { ProgressWatch } from "../../src/bucket/progress-watch.ts";
import { callOver, type NetworkEnd } from "./network.ts";
import { SimulatedClock } from "./sim-clock.ts";
import type { ObjectStore, StoreView } from "./object-store.ts";

export interface SimBucketDeps extends NetworkEnd {
  readonly store: ObjectStore;
}

type Effect<T> = (store: StoreView) => T;

/**
 * The store as seen by one process over an unreliable network. Requests take effect even if the
 * caller crashed in the meantime.
 */
export class SimulatedBucket implements Bucket {
  readonly url: string;
  readonly #deps: SimBucketDeps;
  #closed = false;

  constructor(deps: SimBucketDeps) {
    this.url = deps.store.url;
    this.#deps = deps;
  }

  putIfAbsent(key: string, body: Uint8Array, call: CallOptions): Promise<"created" | "exists"> {
    // Copied when it is sent, like in a real client. This finds callers that reuse the buffer too
    // early.
    return this.#call(`putIfAbsent ${key}`, call, (store) =>
      store.putIfAbsent(key, new Uint8Array(body)),
    );
  }

  async put(key: string, source: ByteSource, call: CallOptions): Promise<void> {
    call.signal?.throwIfAborted();
    const bytes = new Uint8Array(await readExactly(source, 0, source.size));
    const { route, machine, process } = this.#deps;
    const { onHungUpload } = route;
    if (onHungUpload === undefined || bytes.length <= SLICE_BYTES)
      return await this.#call(`put ${key}`, call, (store) => store.put(key, bytesSource(bytes)));
    route.onHungUpload = undefined;
    onHungUpload();
    // As in a real store, only the watch or the deadline ends it.
    const context = { url: this.url, operation: "put" as const, key };
    await new ProgressWatch(new SimulatedClock(machine, process)).run(
      { context, signal: call.signal },
      (signal) =>
        callOver(
          { ...this.#deps, route: { ...route, state: "cut" } },
          { what: `put ${key}`, codes: "Bucket", ...call, signal, effect: async () => undefined },
        ),
    );
  }

  get(key: string, call: GetOptions): Promise<Uint8Array | undefined> {
    const { random, route } = this.#deps;
    const flips = random.chance(route.faults.flippedShare);
    const at = random.float();
    const { maxBytes, range } = call;
    return this.#call(`get ${key}`, call, (store) =>
      store.get(key, { maxBytes, range, ...(flips ? { flipAt: at } : {}) }),
    );
  }

  head(key: string, call: CallOptions): Promise<number | undefined> {
    return this.#call(`head ${key}`, call, (store) => store.head(key));
  }

  list(prefix: string, call: ListOptions): Promise<ListPage> {
    const { startAfter, limit } = call;
    return this.#call(
      `list ${prefix}`,
      call,
      (store) => store.list(prefix, { startAfter, limit }),
      true,
    );
  }

  delete(key: string, call: CallOptions): Promise<void> {
    return this.#call(`delete ${key}`, call, (store) => store.delete(key));
  }

  async close(): Promise<void> {
    this.#closed = true;
  }

  #call<T>(what: string, call: CallOptions, effect: Effect<Promise<T>>, slow = false): Promise<T> {
    const { process, store } = this.#deps;
    if (this.#closed && process.alive) {
      return Promise.reject(
        new MetaMasterError("BucketClosed", `The bucket ${this.url} was closed.`),
      );
    }
    const { signal, deadlineMs } = call;
    const view = store.as(process.name);
    return callOver(this.#deps, {
      what,
      codes: "Bucket",
      signal,
      deadlineMs,
      slow,
      effect: () => effect(view),
    });
  }
}
