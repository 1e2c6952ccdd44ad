import type { Clock } from "../../base/clock.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { ReadEntry } from "../../log/format/entry.ts";
import { Notify } from "../../base/concurrency/notify.ts";

export interface SwitchoverRequest {
  /** Undefined: any standby. */
  readonly to?: string | undefined;
  /** The primary asks because its disk has failed. None of these members may take over. */
  readonly ofDisk?: { readonly except: readonly string[] } | undefined;
}

export interface SwitchoverResult {
  /** The new primary. */
  readonly primary: string;
  readonly epoch: number;
  /** What it has observed. `Running`: it has no health check, and the process has kept running. */
  readonly master: "Healthy" | "Running";
  /** Milliseconds for the announcement and the checkpoint, while the master still runs ... */
  readonly prepareMs: number;
  /** ... for stopping the master ... */
  readonly stopMs: number;
  /** ... for shipping its last writes and the release ... */
  readonly shipMs: number;
  /** ... until the next claim ... */
  readonly claimMs: number;
  /** ... and until the new primary has reported on its master. */
  readonly openMs: number;
}

/** The current switchover, from the request until the new master serves. There is at most one. */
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

  /** Only the target's first epoch after the release can complete the switchover. */
  claimed(primary: string, epoch: number): void {
    const pending = this.#pending;
    if (pending?.release === undefined || epoch <= pending.release.epoch) return;
    const { to } = pending.release;
    if (epoch > pending.release.epoch + 1) {
      const why = `The term of ${to} ended before it reported that its master serves.`;
      this.fail(switchoverFailed(`${why} ${primary} has claimed epoch ${epoch}.`));
    } else if (primary === to) pending.lap("claimMs");
    else
      this.fail(switchoverFailed(`${to} did not claim in time. ${primary} has claimed instead.`));
  }

  /** Entries may come twice, and from before the release. */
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

  /** The target has withdrawn its answer after the release of this epoch. */
  refused(epoch: number, why: string): void {
    if (this.#pending?.release?.epoch === epoch)
      this.fail(switchoverFailed(`${why} Any member may take over.`));
  }

  /** Leadership was lost before the release was written. */
  failUnreleased(error: Error): void {
    if (this.#pending?.release === undefined) this.fail(error);
  }

  fail(error: Error): void {
    const pending = this.#pending;
    this.#pending = undefined;
    pending?.reject(error);
  }
}

type Lap = "prepareMs" | "stopMs" | "shipMs" | "claimMs" | "openMs";

export class PendingSwitchover {
  readonly request: SwitchoverRequest;
  readonly result: Promise<SwitchoverResult>;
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

  lap(name: Lap): void {
    const nowMs = this.#clock.monotonicMs();
    this.#laps[name] += nowMs - this.#lastMs;
    this.#lastMs = nowMs;
  }

  resolve(primary: string, epoch: number, master: SwitchoverResult["master"]): void {
    this.lap("openMs");
    this.#settle.resolve({ primary, epoch, master, ...this.#laps });
  }

  reject(error: Error): void {
    this.#settle.reject(error);
  }
}

export function switchoverFailed(message: string, cause?: unknown): MetaMasterError {
  return new MetaMasterError("SwitchoverFailed", message, { cause });
}

/**
 * The primary that has switched over to `member` with this entry. A release that lists failures
 * goes back to an earlier primary, which has no member to return to, unless a disk has failed.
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
