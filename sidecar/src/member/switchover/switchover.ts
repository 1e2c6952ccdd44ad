import type { Clock } from "../../base/clock.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { ReadEntry } from "../../log/format/entry.ts";
import { Notify } from "../../base/concurrency/notify.ts";

/** A request to hand the primary role to a standby. */
export interface SwitchoverRequest {
  /** The member that should take over, or undefined for any standby. */
  readonly to?: string | undefined;
  /**
   * Set if the primary itself asks because its disk has failed. Members in `except` are not chosen.
   */
  readonly ofDisk?: { readonly except: readonly string[] } | undefined;
}

/** The outcome of a successful switchover, with the duration of each step. */
export interface SwitchoverResult {
  /** The new primary. */
  readonly primary: string;
  readonly epoch: number;
  /**
   * The state of the new master. `Running` means that it has no health check, but keeps running.
   */
  readonly master: "Healthy" | "Running";
  /** The time for the announcement and the checkpoint, while the old master still runs. */
  readonly prepareMs: number;
  /** The time for stopping the old master. */
  readonly stopMs: number;
  /** The time for shipping its last writes, and for the release. */
  readonly shipMs: number;
  /** The time from the release until the target's claim was seen. */
  readonly claimMs: number;
  /** The time from then until the new primary reported that its master serves. */
  readonly openMs: number;
}

/**
 * Tracks the current switchover on the old primary, from the request until the new master serves.
 * There is at most one at a time.
 */
export class Switchovers {
  readonly #clock: Clock;
  readonly #changes = new Notify();
  #pending: PendingSwitchover | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Returns the switchover that has been requested and has not finished yet, if there is one. */
  get pending(): PendingSwitchover | undefined {
    return this.#pending;
  }

  /** Registers a switchover, and wakes the primary to run it. No other one may be pending. */
  begin(request: SwitchoverRequest): PendingSwitchover {
    this.#pending = new PendingSwitchover(request, this.#clock);
    this.#changes.notify();
    return this.#pending;
  }

  /** Waits for a switchover that the primary has not started yet, and returns it. */
  async next(signal: AbortSignal): Promise<PendingSwitchover> {
    for (;;) {
      if (this.#pending !== undefined && !this.#pending.taken) return this.#pending;
      await this.#changes.wait(signal);
    }
  }

  /**
   * Tells the pending switchover about a claim after its release. If the target has claimed the
   * next epoch, this records how long that took. Any other claim fails the switchover.
   */
  recordClaim(primary: string, epoch: number): void {
    const pending = this.#pending;
    if (pending?.release === undefined || epoch <= pending.release.epoch) return;

    const { to } = pending.release;
    if (epoch > pending.release.epoch + 1) {
      const why = `The term of ${to} ended before it reported that its master serves.`;
      this.fail(switchoverFailed(`${why} ${primary} has claimed epoch ${epoch}.`));
    } else if (primary === to) {
      pending.lap("claimMs");
    } else {
      this.fail(switchoverFailed(`${to} did not claim in time. ${primary} has claimed instead.`));
    }
  }

  /**
   * Settles the pending switchover from a log entry of the epoch after its release. It succeeds if
   * the entry reports that the new master serves, and fails if the entry is a release. All other
   * entries are ignored, so old or repeated ones do no harm.
   */
  observe({ header: { kind, epoch, writer }, operations }: ReadEntry): void {
    const pending = this.#pending;
    if (pending?.release === undefined || epoch !== pending.release.epoch + 1) return;

    if (kind === "healthy" || kind === "running") {
      this.#pending = undefined;
      pending.resolve(writer.member, epoch, kind === "healthy" ? "Healthy" : "Running");
    }

    if (kind !== "release") return;
    const failure = operations.findLast((operation) => operation.type === "failure");
    const next = operations.find((operation) => operation.type === "handover")?.to ?? "";
    const who = next === "" ? "Any member may take over" : `Going back to ${next}`;
    const why = failure?.member === writer.member ? failure.reason : "its member stopped it";
    this.fail(
      switchoverFailed(`The master did not start on ${writer.member}. ${who}. Cause: ${why}`),
    );
  }

  /**
   * Fails the switchover that released `epoch`, if it is pending, because its target has withdrawn.
   */
  failRefused(epoch: number, why: string): void {
    if (this.#pending?.release?.epoch === epoch) {
      this.fail(switchoverFailed(`${why} Any member may take over.`));
    }
  }

  /** Fails the pending switchover, unless it has already released the epoch. */
  failUnreleased(error: Error): void {
    if (this.#pending?.release === undefined) this.fail(error);
  }

  /** Rejects the pending switchover with `error` and removes it. Does nothing if there is none. */
  fail(error: Error): void {
    const pending = this.#pending;
    this.#pending = undefined;
    pending?.reject(error);
  }
}

type Lap = "prepareMs" | "stopMs" | "shipMs" | "claimMs" | "openMs";

/** One switchover in progress, with the promise of its result and the times of its steps. */
export class PendingSwitchover {
  readonly request: SwitchoverRequest;
  readonly result: Promise<SwitchoverResult>;
  /** The primary has started to run this switchover. */
  taken = false;
  /** Set once this member has released its epoch to the target. */
  release: { readonly epoch: number; readonly to: string } | undefined;
  readonly #clock: Clock;
  readonly #settle: PromiseWithResolvers<SwitchoverResult>;
  readonly #laps: Record<Lap, number> = {
    prepareMs: 0,
    stopMs: 0,
    shipMs: 0,
    claimMs: 0,
    openMs: 0,
  };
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

  /** Adds the time since the previous step ended to the step `name`, and starts timing the next. */
  lap(name: Lap): void {
    const nowMs = this.#clock.monotonicMs();
    this.#laps[name] += nowMs - this.#lastMs;
    this.#lastMs = nowMs;
  }

  /** Ends the last step, and resolves `result` with the new primary and the times of all steps. */
  resolve(primary: string, epoch: number, master: SwitchoverResult["master"]): void {
    this.lap("openMs");
    this.#settle.resolve({ primary, epoch, master, ...this.#laps });
  }

  /** Rejects `result` with the error. */
  reject(error: Error): void {
    this.#settle.reject(error);
  }
}

/** Builds an error with the code `SwitchoverFailed`. */
export function switchoverFailed(message: string, cause?: unknown): MetaMasterError {
  return new MetaMasterError("SwitchoverFailed", message, { cause });
}

/**
 * Returns the name of the old primary if the entry is its release in a switchover to `member`, and
 * otherwise undefined. A release because of a failed disk counts as a switchover. A release after
 * any other failure doesn't, because it returns the role to an earlier primary, which has no member
 * to fall back to.
 */
export function switchedOverBy(
  { header, operations }: ReadEntry,
  member: string,
): string | undefined {
  const failure = operations.findLast((operation) => operation.type === "failure");
  const isSwitchover =
    header.kind === "release" &&
    header.by === undefined &&
    operations.some((operation) => operation.type === "handover" && operation.to === member) &&
    (failure === undefined || failure.cause === "DiskFailed");
  return isSwitchover ? header.writer.member : undefined;
}
