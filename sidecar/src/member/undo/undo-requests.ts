import { Notify } from "../../base/concurrency/notify.ts";
import { Scope, untilAborted } from "../../base/concurrency/scope.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { PreparedUndo } from "../../replica/undo/prepared-undo.ts";
import type { UndoRequest } from "../../replica/undo/undo-watch.ts";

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

/** The current undo, from the request until its group is in the log. There is at most one. */
export class UndoRequests {
  readonly #changes = new Notify();
  /** Set from the request on. Ends an undo that no term has taken. */
  #scope: Scope | undefined;
  #waiting: PendingUndo | undefined;
  #running: { readonly request: UndoRequest; readonly work: Promise<UndoResult> } | undefined;

  get isRunning(): boolean {
    return this.#scope !== undefined;
  }

  /** The request that is prepared, and that no term has taken yet. */
  get waiting(): UndoRequest | undefined {
    return this.#waiting?.request;
  }

  /** The result of this request, if it is running. A refusal would hide that it may take effect. */
  resultOf({ slot, epoch }: UndoRequest): Promise<UndoResult> | undefined {
    const { request, work } = this.#running ?? {};
    return request?.slot === slot && request.epoch === epoch ? work : undefined;
  }

  /** Aborting withdraws the request. Once a term has taken it, aborting ends only the wait. */
  async run(
    request: UndoRequest,
    prepare: (signal: AbortSignal) => Promise<PreparedUndo>,
    signal: AbortSignal,
  ): Promise<UndoResult> {
    const scope = new Scope(signal);
    this.#scope = scope;
    const work = this.#run(request, prepare, scope.signal).finally(() => {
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

  /** Has no effect on an undo that a term has taken. */
  refuse(error: Error): void {
    this.#scope?.abort(error);
  }

  /** Another member has claimed this epoch. */
  claimed(member: string, epoch: number): void {
    if (epoch >= (this.waiting?.epoch ?? Infinity))
      this.refuse(new MetaMasterError("NotPrimary", `${member} has claimed epoch ${epoch}.`));
  }

  async #run(
    request: UndoRequest,
    prepare: (signal: AbortSignal) => Promise<PreparedUndo>,
    signal: AbortSignal,
  ): Promise<UndoResult> {
    const prepared = await prepare(signal);
    const result = Promise.withResolvers<UndoResult>();
    const withdraw = (): void => this.take()?.result.reject(signal.reason);
    try {
      signal.throwIfAborted();
      signal.addEventListener("abort", withdraw, { once: true });
      this.#waiting = { request, prepared, result };
      this.#changes.notify();
      return await result.promise;
    } finally {
      signal.removeEventListener("abort", withdraw);
      await prepared.discard();
    }
  }
}
