import { withDeadline } from "../../src/base/concurrency/deadline.ts";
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
import { bucketTimeout, type ErrorContext } from "../../src/bucket/bucket-errors.ts";
import { bytesSource, readExactly } from "../../src/bucket/byte-source.ts";
import { ProgressWatch } from "../../src/bucket/progress-watch.ts";
import { transferDefaults, transferMs } from "../../src/bucket/transfer.ts";
import type { Link } from "./link.ts";
import { callOver, type NetworkEnd } from "./network.ts";
import { SimulatedClock } from "./sim-clock.ts";
import { never } from "./sim-process.ts";
import type { ObjectStore, StoreView } from "./object-store.ts";

export interface SimBucketDeps extends NetworkEnd {
  readonly store: ObjectStore;
}

type Request = Pick<ErrorContext, "operation"> & { readonly key: string };
type Effect<T> = (store: StoreView) => T;

/** How often a transfer checks whether its route is open again. */
const STALLED_CHECK_MS = 100;

/**
 * The store as seen by one process over an unreliable network. Requests take effect even if the
 * caller crashed in the meantime, once their body has passed the link.
 */
export class SimulatedBucket implements Bucket {
  readonly url: string;
  readonly #deps: SimBucketDeps;
  readonly #clock: SimulatedClock;
  readonly #watch: ProgressWatch;
  #closed = false;

  constructor(deps: SimBucketDeps) {
    this.url = deps.store.url;
    this.#deps = deps;
    this.#clock = new SimulatedClock(deps.machine, deps.process);
    this.#watch = new ProgressWatch(this.#clock);
  }

  putIfAbsent(key: string, body: Uint8Array, call: CallOptions): Promise<"created" | "exists"> {
    // Copied when it is sent, like in a real client. This finds callers that reuse the buffer too
    // early.
    return this.#upload({ operation: "putIfAbsent", key }, body.length, call, (store) =>
      store.putIfAbsent(key, new Uint8Array(body)),
    );
  }

  async put(key: string, source: ByteSource, call: CallOptions): Promise<void> {
    call.signal?.throwIfAborted();
    const bytes = new Uint8Array(await readExactly(source, 0, source.size));
    const { route } = this.#deps;
    const { onHungUpload } = route;
    if (onHungUpload === undefined || bytes.length <= SLICE_BYTES) {
      return await this.#upload({ operation: "put", key }, bytes.length, call, (store) =>
        store.put(key, bytesSource(bytes)),
      );
    }
    route.onHungUpload = undefined;
    onHungUpload();
    // As in a real store, only the watch or the deadline ends it.
    const context = { url: this.url, operation: "put" as const, key };
    await new ProgressWatch(this.#clock).run({ context, signal: call.signal }, (signal) =>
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
    const startMs = this.#clock.monotonicMs();
    const response = this.#call(`get ${key}`, call, (store) =>
      store.get(key, { maxBytes, range, ...(flips ? { flipAt: at } : {}) }),
    );
    const { link } = route;
    if (link === undefined) return response;
    return response.then(async (bytes) => {
      if (bytes === undefined) return undefined;
      call.onBody?.(bytes.length);
      const rest = this.#restOf(call, startMs);
      await this.#transfer(link, { operation: "get", key }, bytes.length, rest);
      return bytes;
    });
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

  #upload<T>(
    request: Request,
    bytes: number,
    call: CallOptions,
    effect: Effect<Promise<T>>,
  ): Promise<T> {
    const { route } = this.#deps;
    const { link, puts } = route;
    const what = `${request.operation} ${request.key}`;
    if (puts !== undefined && (puts !== "full" || bytes > 0)) {
      return callOver<T>(
        { ...this.#deps, route: { ...route, state: puts === "full" ? "refused" : puts } },
        { what, codes: "Bucket", ...call, effect: never },
      );
    }
    if (link === undefined) return this.#call(what, call, effect);
    const startMs = this.#clock.monotonicMs();
    return this.#transfer(link, request, bytes, call).then(() =>
      this.#call(what, this.#restOf(call, startMs), effect),
    );
  }

  #restOf<Call extends CallOptions>(call: Call, startMs: number): Call {
    if (call.deadlineMs === undefined) return call;
    const spentMs = this.#clock.monotonicMs() - startMs;
    return { ...call, deadlineMs: Math.max(1, call.deadlineMs - spentMs) };
  }

  /** Moves a body over the link. As in a real store, the deadline or the watch may end it. */
  #transfer(link: Link, request: Request, bytes: number, call: Partial<GetOptions>): Promise<void> {
    const { route } = this.#deps;
    const clock = this.#clock;
    const context = { url: this.url, ...request };
    const isDownload = request.operation === "get";
    const move = async (signal: AbortSignal, onProgress: () => void): Promise<void> => {
      for (let left = bytes; left > 0;) {
        if (route.state === "refused") {
          throw new MetaMasterError("BucketUnavailable", `${request.key}: the connection broke.`);
        }
        if (route.state === "cut" || (isDownload && route.state === "mute")) {
          await clock.sleep(STALLED_CHECK_MS, signal);
          continue;
        }
        const turn = (isDownload ? link.down : link.up).takeTurn(left);
        await clock.sleep(turn.ms, signal);
        left -= turn.bytes;
        onProgress();
        call.onReceived?.(turn.bytes);
      }
    };
    const ms = call.deadlineMs ?? transferMs(transferDefaults, bytes);
    const timeoutError = (): Error => bucketTimeout(context, ms);
    return withDeadline({ clock, ms, signal: call.signal, timeoutError }, (signal) =>
      this.#watch.run({ context, part: call.range?.offset ?? "", signal }, move),
    );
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
      holdUp: this.#deps.route.slowStore?.(what.startsWith("put") ? "write" : "read"),
      effect: () => effect(view),
    });
  }
}
