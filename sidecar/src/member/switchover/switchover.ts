import type { Clock } from "../../base/clock.ts";
import { MetaMasterError } from "../../base/errors.ts";
import { Notify } from "../../base/concurrency/notify.ts";

export interface SwitchoverRequest {
  /** Undefined: any standby. */
  readonly to?: string | undefined;
  /** Refuse the switchover while more bytes than this are not durable. */
  readonly maxLagBytes?: number | undefined;
}

export interface SwitchoverResult {
  /** The new primary. This member itself if no other one took over in time. */
  readonly primary: string;
  readonly epoch: number;
  /** Milliseconds for the announcement and the checkpoint, while the master still runs ... */
  readonly prepareMs: number;
  /** ... for stopping the master ... */
  readonly stopMs: number;
  /** ... for shipping its last writes and the release ... */
  readonly shipMs: number;
  /** ... and until the next claim. */
  readonly claimMs: number;
}

/** The current switchover, from the request to the next claim. There is at most one. */
export class Switchovers {
  readonly #clock: Clock;
  readonly #changes = new Notify();
  #pending: PendingSwitchover | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get pending(): PendingSwitchover | undefined {
    return this.#pending;
  }

  begin(request: SwitchoverRequest): PendingSwitchover {
    this.#pending = new PendingSwitchover(request, this.#clock);
    this.#changes.notify();
    return this.#pending;
  }

  /** The next request that the primary has not started yet. */
  async next(signal: AbortSignal): Promise<PendingSwitchover> {
    for (;;) {
      if (this.#pending !== undefined && !this.#pending.taken) return this.#pending;
      await this.#changes.wait(signal);
    }
  }

  /** A claim completes a switchover whose release is written. */
  claimed(primary: string, epoch: number): void {
    const pending = this.#pending;
    if (pending === undefined || !pending.released) return;
    this.#pending = undefined;
    pending.resolve(primary, epoch);
  }

  /** Leadership was lost before the release was written. */
  failUnreleased(error: Error): void {
    if (this.#pending?.released === false) this.fail(error);
  }

  fail(error: Error): void {
    const pending = this.#pending;
    this.#pending = undefined;
    pending?.reject(error);
  }
}

type Lap = "prepareMs" | "stopMs" | "shipMs" | "claimMs";

export class PendingSwitchover {
  readonly request: SwitchoverRequest;
  readonly result: Promise<SwitchoverResult>;
  taken = false;
  released = false;
  readonly #clock: Clock;
  readonly #settle: PromiseWithResolvers<SwitchoverResult>;
  readonly #laps: Record<Lap, number> = { prepareMs: 0, stopMs: 0, shipMs: 0, claimMs: 0 };
  #lastMs: number;

  constructor(request: SwitchoverRequest, clock: Clock) {
    this.request = request;
    this.#clock = clock;
    this.#lastMs = clock.monotonicMs();
    this.#settle = Promise.withResolvers<SwitchoverResult>();
    this.result = this.#settle.promise;
    // The caller may have stopped waiting before this settles.
    this.result.catch(() => undefined);
  }

  lap(name: Lap): void {
    const nowMs = this.#clock.monotonicMs();
    this.#laps[name] += nowMs - this.#lastMs;
    this.#lastMs = nowMs;
  }

  resolve(primary: string, epoch: number): void {
    this.lap("claimMs");
    this.#settle.resolve({ primary, epoch, ...this.#laps });
  }

  reject(error: Error): void {
    this.#settle.reject(error);
  }
}

export function switchoverFailed(message: string, cause?: unknown): MetaMasterError {
  return new MetaMasterError("SwitchoverFailed", message, { cause });
}
