import { MetaMasterError } from "../../src/base/errors.ts";
import type { Link } from "./link.ts";
import { never, type SimulatedProcess } from "./sim-process.ts";
import type { MachineClock } from "./sim-clock.ts";
import type { SeededRandom } from "./seeded-random.ts";
import type { Scheduler, Timer } from "./scheduler.ts";

/** Faults on the way to a server. Shares are fractions of all calls. */
export interface NetworkFaults {
  /** Milliseconds in each direction, uniformly distributed. */
  readonly delayMsMax: number;
  readonly listDelayMsMax: number;
  /** The call fails and has no effect. */
  readonly failedShare: number;
  /** The call takes effect, but its response is lost. */
  readonly lostResponseShare: number;
  /**
   * The response is lost and the call takes effect up to `lateMsMax` later, possibly after the
   * caller gave up.
   */
  readonly lateShare: number;
  readonly lateMsMax: number;
  /** The request is lost, and no response arrives. */
  readonly swallowedShare: number;
  /** The server gets the request twice and the second response arrives. */
  readonly duplicatedShare: number;
  /** One bit of the response is flipped; the next read of that object is correct. */
  readonly flippedShare: number;
  /**
   * Milliseconds to the first byte of a response. A shorter deadline of the call takes precedence.
   */
  readonly deadlineMs: number;
}

export const noFaults: NetworkFaults = {
  delayMsMax: 4,
  listDelayMsMax: 8,
  failedShare: 0,
  lostResponseShare: 0,
  lateShare: 0,
  lateMsMax: 0,
  swallowedShare: 0,
  duplicatedShare: 0,
  flippedShare: 0,
  deadlineMs: 2000,
};

/** Returns the milliseconds that the store adds to a request, or `SlowDown` if it refuses it. */
export type SlowStore = (request: "write" | "read") => number | "SlowDown";

/** The network route from a machine to a server. */
export interface Route {
  faults: NetworkFaults;
  /**
   * `cut`: requests are lost. `mute`: responses are lost. `refused`: calls fail at once. `denied`:
   * the bucket rejects the credentials.
   */
  state: "open" | "cut" | "mute" | "refused" | "denied";
  /** The state for puts alone. `full`: only those with a body are refused. */
  puts?: "refused" | "denied" | "full" | undefined;
  /** If set, it decides for each request to the bucket how the store holds it up. */
  slowStore?: SlowStore | undefined;
  /** Undefined: the bandwidth is unlimited. */
  link?: Link | undefined;
  /** If set, the next large upload is lost. It is called then, and removed. */
  onHungUpload?: (() => void) | undefined;
}

/** The client side of a call. */
export interface NetworkEnd {
  readonly scheduler: Scheduler;
  readonly machine: MachineClock;
  readonly process: SimulatedProcess;
  readonly random: SeededRandom;
  readonly route: Route;
}

export interface NetworkCall<T> {
  /** Describes the call in errors, whose codes start with `codes`. */
  readonly what: string;
  readonly codes: "Bucket" | "Kube";
  readonly deadlineMs?: number | undefined;
  readonly signal?: AbortSignal | undefined;
  /** Has the delay of a list call. */
  readonly slow?: boolean;
  /** What a slow store does with this call. */
  readonly holdUp?: ReturnType<SlowStore> | undefined;
  /**
   * The effect on the server. It happens even if the caller crashed or was frozen in the meantime.
   */
  readonly effect: () => Promise<T>;
}

/** Makes one call over an unreliable network. */
export function callOver<T>(end: NetworkEnd, call: NetworkCall<T>): Promise<T> {
  const { process, random, route, scheduler } = end;
  const { effect, holdUp = 0 } = call;
  if (!process.beginOperation()) return never();
  if (call.signal?.aborted === true) return Promise.reject(call.signal.reason);
  const response = new Response<T>(end, call);
  const { faults } = route;
  const delayMs = random.float() * (call.slow === true ? faults.listDelayMsMax : faults.delayMsMax);
  const outcome = outcomeOf(random, faults);
  if (route.state === "cut" || outcome === "swallowed") return response.promise;
  if (route.state === "refused" || route.state === "denied" || outcome === "failed") {
    const error =
      route.state === "denied"
        ? new MetaMasterError("BucketAccessDenied", `${call.what}: access is denied.`)
        : new MetaMasterError(`${call.codes}Unavailable`, `${call.what}: the connection broke.`);
    response.later(delayMs, () => response.fail(error));
    return response.promise;
  }
  if (holdUp === "SlowDown") {
    const error = new MetaMasterError("BucketUnavailable", `${call.what}: 503 SlowDown.`);
    response.later(delayMs, () => response.fail(error));
    return response.promise;
  }
  const arriveMs = holdUp + (outcome === "late" ? random.float() * faults.lateMsMax : delayMs);
  const returnMs = random.chance(0.3) ? random.float() * faults.delayMsMax : 0;
  scheduler.after(arriveMs, () => {
    if (outcome === "duplicated") effect().catch(() => undefined);
    effect().then(
      (value) => {
        const heard =
          outcome !== "lost" &&
          outcome !== "late" &&
          route.state !== "mute" &&
          route.state !== "cut";
        if (heard) response.later(returnMs, () => response.give(value));
        return heard;
      },
      (error: unknown) => response.later(returnMs, () => response.fail(error)),
    );
  });
  return response.promise;
}

function outcomeOf(
  random: SeededRandom,
  faults: NetworkFaults,
): "right" | "failed" | "lost" | "late" | "duplicated" | "swallowed" {
  let dice = random.float();
  if ((dice -= faults.failedShare) < 0) return "failed";
  if ((dice -= faults.lostResponseShare) < 0) return "lost";
  if ((dice -= faults.lateShare) < 0) return "late";
  if ((dice -= faults.duplicatedShare) < 0) return "duplicated";
  if ((dice -= faults.swallowedShare) < 0) return "swallowed";
  return "right";
}

/** The response to the caller: at most one, before the deadline, unless the caller aborted. */
class Response<T> {
  readonly promise: Promise<T>;
  readonly #process: SimulatedProcess;
  readonly #signal: AbortSignal | undefined;
  readonly #deadline: Timer;
  readonly #resolve: (value: T) => void;
  readonly #reject: (error: unknown) => void;
  readonly #onAbort = (): void => this.fail(this.#signal?.reason);
  #open = true;

  constructor(end: NetworkEnd, call: NetworkCall<T>) {
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    this.promise = promise;
    this.#resolve = resolve;
    this.#reject = reject;
    this.#process = end.process;
    this.#signal = call.signal;
    this.#signal?.addEventListener("abort", this.#onAbort, { once: true });
    const ms = Math.min(call.deadlineMs ?? Infinity, end.route.faults.deadlineMs);
    this.#deadline = end.process.after(end.machine.virtualMs(ms), () => {
      this.fail(
        new MetaMasterError(`${call.codes}Timeout`, `${call.what}: no answer within ${ms} ms.`),
      );
    });
  }

  later(ms: number, action: () => void): void {
    if (ms === 0) this.#process.deliver(action);
    else this.#process.after(ms, action);
  }

  give(value: T): void {
    if (!this.#end()) return;
    this.#resolve(value);
  }

  fail(error: unknown): void {
    if (!this.#end()) return;
    this.#reject(error);
  }

  #end(): boolean {
    if (!this.#open) return false;
    this.#open = false;
    this.#deadline.cancel();
    this.#signal?.removeEventListener("abort", this.#onAbort);
    return true;
  }
}
