import type { Clock, Timer } from "../../base/clock.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import { Scope, untilAborted } from "../../base/concurrency/scope.ts";
import { hasCode, MetaMasterError } from "../../base/errors.ts";
import type { PreparedUndo, UndoDownload } from "../../replica/undo/prepared-undo.ts";
import type { UndoRequest } from "../../replica/undo/undo-watch.ts";

/**
 * How long the download of a failed request is kept for the next one. A command retries within
 * seconds, and a person within minutes.
 */
const KEPT_MS = 600_000;

/** The outcome of a successful undo. */
export interface UndoResult {
  /** The last slot before the undo. Another undo to this slot reverts it. */
  readonly replaced: number;
  /** The member that was asked to take over. */
  readonly target: string;
}

/** An undo whose target has been downloaded, so that a term can run it. */
export interface PendingUndo {
  readonly request: UndoRequest;
  readonly prepared: PreparedUndo;
  readonly result: PromiseWithResolvers<UndoResult>;
}

/** The steps that `UndoRequests` calls for one request. */
export interface UndoSteps {
  /** Downloads and verifies the target of the undo. */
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
  /** Called when the request is ready, and waits for a term to take it. */
  onWaiting(): void;
}

/**
 * Tracks the current undo, from the request until its entries are in the log. There is at most one.
 * A request first downloads its target, and then waits until a term of this member takes and runs
 * it.
 *
 * A request is valid for only one epoch. Its download continues through changes of role, and the
 * next request for the same target reuses it.
 */
export class UndoRequests {
  /** The progress of the download, while one is running. */
  download: UndoDownload | undefined;
  readonly #clock: Clock;
  readonly #changes = new Notify();
  /** Set while a request is running. Aborting it ends an undo that no term has taken yet. */
  #scope: Scope | undefined;
  #waiting: PendingUndo | undefined;
  #running: { readonly request: UndoRequest; readonly work: Promise<UndoResult> } | undefined;
  /** The complete download of a request that was refused or withdrawn. */
  #kept: Omit<PendingUndo, "result"> | undefined;
  /** The timer that deletes the files of the last download, complete or not. */
  #expiry: Timer | undefined;
  /** The last such deletion. A new download waits for it, because all downloads use one folder. */
  #discarded: Promise<void> | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Returns whether an undo is downloading, waiting for a term, or being run. */
  get isRunning(): boolean {
    return this.#scope !== undefined;
  }

  /** Returns the request whose download is complete and that no term has taken yet, if any. */
  get waiting(): UndoRequest | undefined {
    return this.#waiting?.request;
  }

  /** Returns whether a complete download of this target is left from an earlier request. */
  hasDownloaded(request: UndoRequest): boolean {
    return hasSameTarget(this.#kept?.request, request);
  }

  /**
   * Returns the promise of the running undo if it has the same epoch and target, or else undefined.
   * A repeated request shares that result, because a refusal would hide that the undo may take
   * effect.
   */
  resultOf(wanted: UndoRequest): Promise<UndoResult> | undefined {
    const { request, work } = this.#running ?? {};
    return request?.epoch === wanted.epoch && hasSameTarget(request, wanted) ? work : undefined;
  }

  /**
   * Makes `request` the current undo, downloads its target, and waits until a term has run it.
   * Aborting withdraws the request. Once a term has taken it, aborting ends only the wait.
   */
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

  /** Resolves once a request is ready for `take`. Rejects with the signal's reason. */
  async untilWaiting(signal: AbortSignal): Promise<void> {
    while (this.#waiting === undefined) await this.#changes.wait(signal);
  }

  /**
   * Removes and returns the request that waits for a term, if any. The caller must settle its
   * result.
   */
  take(): PendingUndo | undefined {
    const pending = this.#waiting;
    this.#waiting = undefined;
    return pending;
  }

  /**
   * Rejects the request that waits for a term, if any. A request that still downloads continues.
   */
  refuse(error: Error): void {
    this.take()?.result.reject(error);
  }

  /** Rejects the current request and stops its download, unless a term has already taken it. */
  abort(error: Error): void {
    this.#scope?.abort(error);
  }

  /**
   * Rejects the waiting request with `NotPrimary` if it is for `epoch` or an earlier one. Call it
   * when another member has claimed that epoch.
   */
  refuseIfSuperseded(member: string, epoch: number): void {
    if (epoch >= (this.waiting?.epoch ?? Infinity)) {
      this.refuse(new MetaMasterError("NotPrimary", `${member} has claimed epoch ${epoch}.`));
    }
  }

  /**
   * Downloads the target, offers the request to a term, and returns the term's result. Afterwards
   * it deletes the download, but keeps it for a while if the request was refused or withdrawn.
   */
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

  /**
   * Returns the kept download if it has the same target. Otherwise it downloads the target, and
   * shows the progress in `download`. The files of a failed download are deleted later.
   */
  async #prepare(
    request: UndoRequest,
    steps: UndoSteps,
    signal: AbortSignal,
  ): Promise<PreparedUndo> {
    const kept = this.hasDownloaded(request) ? this.#kept?.prepared : undefined;
    this.#kept = undefined;
    this.#expiry?.cancel();
    if (kept !== undefined) return kept;

    // Earlier files are not deleted first, because this request may need the same tables. The
    // download removes the others.
    this.download = { doneBytes: 0, totalBytes: 0 };
    try {
      await this.#discarded;
      const onProgress = (download: UndoDownload): void => {
        if (this.download !== undefined) this.download = download;
      };
      return await steps.download(onProgress, signal);
    } catch (error) {
      this.#discardLater(steps.discard);
      throw error;
    } finally {
      this.download = undefined;
    }
  }

  /** Starts a timer that forgets the kept download and calls `discard` after ten minutes. */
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
