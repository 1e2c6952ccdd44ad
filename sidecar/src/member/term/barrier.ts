import { exponentialBackoff } from "../../base/concurrency/backoff.ts";
import type { Resolvers } from "../../base/concurrency/resolvers.ts";
import type { Waiter } from "../../base/concurrency/shared-flush.ts";
import type { Position } from "../../log/format/entry.ts";
import type { ShippedCut } from "../../replica/ship/ship-types.ts";
import {
  barrierRefusal,
  leads,
  type BarrierCaller,
  type PrimaryFacts,
} from "../rules/acknowledgement.ts";
import type { BarrierWaits } from "./barrier-waits.ts";

/** The result of a successful barrier. */
export interface Barrier {
  /** The end of the log when the barrier was answered. */
  readonly position: Position;
  readonly waitedMs: number;
}

/** A call of the barrier. */
export interface BarrierRequest {
  readonly caller: BarrierCaller;
  /** Ends the waits that follow the shipping. It does not reject the barrier before that. */
  readonly signal: AbortSignal;
  readonly resolvers: Resolvers<Barrier>;
}

/** The pauses between the attempts of a barrier that must succeed. */
export const BARRIER_RETRY = exponentialBackoff({ minMs: 20, maxMs: 1000 });

/** The part of a `Term` that a barrier needs. */
export interface Primary {
  readonly facts: PrimaryFacts;
  /** Resolves once this member leads. Rejects with the signal's reason. */
  untilLeads(signal: AbortSignal): Promise<void>;
  /** See `MemberHooks.inspectIfDue`. */
  inspectIfDue(request: BarrierRequest): Promise<void> | undefined;
  /** See `MemberHooks.findUnprotected`. */
  findUnprotected(caller: BarrierCaller, shipped: ShippedCut): Error | undefined;
  /** Called after each barrier that has succeeded. */
  recordAcknowledged(waitedMs: number): void;
  /** Ends the term, because of an error that no caller can be told. */
  lose(reason: string, cause: unknown): void;
}

/**
 * A barrier that has no answer yet. The shipper resolves it once everything that the master wrote
 * before the call is durable. It then waits until this primary leads, and checks that it may
 * acknowledge the writes (rule 19 in docs/protocol.md).
 *
 * It fails with `NotPrimary`, `BarrierFailed`, `WritesUnprotected`, or the reason for the end of
 * the term.
 */
export class PendingBarrier implements Waiter<ShippedCut> {
  open = true;
  sinceMs = 0;
  #isAcknowledged = false;
  readonly #primary: Primary;
  readonly #waits: BarrierWaits;
  readonly #request: BarrierRequest;

  constructor(primary: Primary, waits: BarrierWaits, request: BarrierRequest) {
    this.#primary = primary;
    this.#waits = waits;
    this.#request = request;
    waits.begin(this);
  }

  /** Continues the barrier, because its writes are durable. Never throws. */
  resolve(shipped: ShippedCut): void {
    if (!this.open) return;
    try {
      const inspection = this.#primary.inspectIfDue(this.#request);
      if (inspection === undefined) this.#checkProtection(shipped);
      else void this.#continueAfter(inspection, () => this.#checkProtection(shipped));
    } catch (error) {
      this.#fail(error);
    }
  }

  /** Fails the barrier, unless it has its answer already. */
  reject(error: unknown): void {
    if (!this.open) return;
    this.open = false;
    this.#waits.end(this);
    this.#request.resolvers.reject(error);
  }

  /** Handles an error of the barrier's own steps. After the answer, that can only be a bug. */
  #fail(error: unknown): void {
    if (this.#isAcknowledged) this.#primary.lose("it can't complete a barrier", error);
    else this.reject(error);
  }

  /** Looks for evidence of unprotected writes, and decides as soon as this member leads. */
  #checkProtection(shipped: ShippedCut): void {
    const { caller, signal } = this.#request;
    const unprotected = this.#primary.findUnprotected(caller, shipped);

    // Check only after the waits, during which leadership may expire, or be renewed by the new
    // entry.
    const { facts } = this.#primary;
    if (leads(facts)) return this.#decide(facts, shipped, unprotected);
    void this.#continueAfter(this.#primary.untilLeads(signal), () =>
      this.#decide(this.#primary.facts, shipped, unprotected),
    );
  }

  /** Acknowledges the writes, or refuses that. */
  #decide(facts: PrimaryFacts, { absent, position }: ShippedCut, unprotected?: Error): void {
    const refusal = barrierRefusal(facts, this.#request.caller, { absent, unprotected });
    if (refusal !== undefined) return this.reject(refusal);

    this.open = false;
    this.#isAcknowledged = true;
    const waitedMs = this.#waits.end(this);
    this.#request.resolvers.resolve({ position, waitedMs });
    this.#primary.recordAcknowledged(waitedMs);
  }

  /** Calls `step` after `wait`, unless the barrier has failed by then. Never rejects. */
  async #continueAfter(wait: Promise<void>, step: () => void): Promise<void> {
    try {
      await wait;
      if (this.open) step();
    } catch (error) {
      this.#fail(error);
    }
  }
}
