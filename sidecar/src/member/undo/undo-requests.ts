import type { Clock, Timer } from "../../base/clock.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import { Scope, untilAborted } from "../../base/concurrency/scope.ts";
import { hasCode, MetaMasterError } from "../../base/errors.ts";
import type { PreparedUndo, UndoDownload } from "../../replica/undo/prepared-undo.ts";
import type { UndoRequest } from "../../replica/undo/undo-watch.ts";

/** A command asks again within seconds, and a person within minutes. */
const KEPT_MS = 600_000;

export interface UndoResult {
  /** The slot that takes the undo back. */
  readonly replaced: number;
  /** The member that was asked to take over. */
  readonly target: string;
}

export interface PendingUndo {
  readonly request: UndoRequest;
  readonly prepared: PreparedUndo;
  readonly result: PromiseWithResolvers<UndoResult>;
}

export interface UndoSteps {
  download(
    onProgress: (download: UndoDownload) => void,
    signal: AbortSignal,
  ): Promise<PreparedUndo>;
  /** Removes what a failed download has left. Never rejects. */
  readonly discard: () => Promise<void>;
  /** Resolves when this member leads or may claim. */
  untilAble(signal: AbortSignal): Promise<void>;
  /** Throws unless a term of this member can take the request now. */
  check(prepared: PreparedUndo): void;
  onWaiting(): void;
}

/**
 * The current undo, from the request until its group is in the log. There is at most one. A request
 * is for one epoch, but its download is not: it continues through all roles, and the next request
 * for that target finds it.
 */
export class UndoRequests {
  /** Set while the target is downloaded. */
  download: UndoDownload | undefined;
  readonly #clock: Clock;
  readonly #changes = new Notify();
  /** Set from the request on. Ends an undo that no term has taken. */
  #scope: Scope | undefined;
  #waiting: PendingUndo | undefined;
  #running: { readonly request: UndoRequest; readonly work: Promise<UndoResult> } | undefined;
  #kept: Omit<PendingUndo, "result"> | undefined;
  /** Removes the files of the last download, complete or not. */
  #expiry: Timer | undefined;
  /** All downloads use one folder. */
  #discarded: Promise<void> | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get isRunning(): boolean {
    return this.#scope !== undefined;
  }

  /** The request that is prepared, and that no term has taken yet. */
  get waiting(): UndoRequest | undefined {
    return this.#waiting?.request;
  }

  hasDownloaded(request: UndoRequest): boolean {
    return hasSameTarget(this.#kept?.request, request);
  }

  /** The result of this request, if it is running. A refusal would hide that it may take effect. */
  resultOf(wanted: UndoRequest): Promise<UndoResult> | undefined {
    const { request, work } = this.#running ?? {};
    return request?.epoch === wanted.epoch && hasSameTarget(request, wanted) ? work : undefined;
  }

  /** Aborting withdraws the request. Once a term has taken it, aborting ends only the wait. */
  async run(request: UndoRequest, steps: UndoSteps, signal: AbortSignal): Promise<UndoResult> {
    const scope = new Scope(signal);
    this.#scope = scope;
    const work = this.#run(request, steps, scope.signal).finally(() => {
      scope.close();
      this.#scope = undefined;
      this.#running = undefined;
    });
    this.#running = { request, work };
    return await untilAborted(work, signal);
  }

  async untilWaiting(signal: AbortSignal): Promise<void> {
    while (this.#waiting === undefined) await this.#changes.wait(signal);
  }

  /** The caller must settle its result. */
  take(): PendingUndo | undefined {
    const pending = this.#waiting;
    this.#waiting = undefined;
    return pending;
  }

  /** Ends a request that waits for a term, but no download. */
  refuse(error: Error): void {
    this.take()?.result.reject(error);
  }

  /** Also ends a download. Has no effect on an undo that a term has taken. */
  abort(error: Error): void {
    this.#scope?.abort(error);
  }

  /** Another member has claimed this epoch. */
  claimed(member: string, epoch: number): void {
    if (epoch >= (this.waiting?.epoch ?? Infinity))
      this.refuse(new MetaMasterError("NotPrimary", `${member} has claimed epoch ${epoch}.`));
  }

  async #run(request: UndoRequest, steps: UndoSteps, signal: AbortSignal): Promise<UndoResult> {
    const prepared = await this.#prepare(request, steps, signal);
    const result = Promise.withResolvers<UndoResult>();
    const withdraw = (): void => this.take()?.result.reject(signal.reason);
    try {
      await steps.untilAble(signal);
      signal.throwIfAborted();
      steps.check(prepared);
      signal.addEventListener("abort", withdraw, { once: true });
      this.#waiting = { request, prepared, result };
      this.#changes.notify();
      steps.onWaiting();
      return await result.promise;
    } catch (error) {
      if (error === signal.reason || hasCode(error, "NotPrimary", "UndoRefused", "TargetTooOld")) {
        this.#kept = { request, prepared };
        this.#discardLater(() => prepared.discard());
      }
      throw error;
    } finally {
      signal.removeEventListener("abort", withdraw);
      if (this.#kept === undefined) await prepared.discard();
    }
  }

  async #prepare(
    request: UndoRequest,
    steps: UndoSteps,
    signal: AbortSignal,
  ): Promise<PreparedUndo> {
    const kept = this.hasDownloaded(request) ? this.#kept?.prepared : undefined;
    this.#kept = undefined;
    this.#expiry?.cancel();
    if (kept !== undefined) return kept;
    // Another request may need the same tables. The download removes the others.
    this.download = { doneBytes: 0, totalBytes: 0 };
    try {
      await this.#discarded;
      return await steps.download((download) => (this.download &&= download), signal);
    } catch (error) {
      this.#discardLater(steps.discard);
      throw error;
    } finally {
      this.download = undefined;
    }
  }

  #discardLater(discard: () => Promise<void>): void {
    this.#expiry = this.#clock.after(KEPT_MS, () => {
      this.#kept = undefined;
      this.#discarded = discard();
    });
  }
}

function hasSameTarget(one: UndoRequest | undefined, other: UndoRequest): boolean {
  return one !== undefined && one.slot === other.slot && one.staged === other.staged;
}
