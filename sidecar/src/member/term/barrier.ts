import { exponentialBackoff } from "../../base/concurrency/backoff.ts";
import { Scope } from "../../base/concurrency/scope.ts";
import type { Position } from "../../log/format/entry.ts";
import type { ShippedCut } from "../../replica/ship/ship-types.ts";
import { barrierRefusal, type BarrierScope, type PrimaryFacts } from "../rules/acknowledgement.ts";

export interface Barrier {
  /** The end of the log when the barrier was answered. */
  readonly position: Position;
  readonly waitedMs: number;
}

/** The pauses between the attempts of a barrier that must succeed. */
export const BARRIER_RETRY = exponentialBackoff({ minMs: 20, maxMs: 1000 });

/** A term as primary. */
export interface Primary {
  /** Aborts when the term ends. */
  readonly signal: AbortSignal;
  readonly facts: PrimaryFacts;
  /** `Shipper.barrier`. It rejects if files are damaged or the master has lost durable writes. */
  ship(signal: AbortSignal): Promise<ShippedCut>;
}

/**
 * Resolves when everything that the master wrote before the call may be acknowledged. Rejects with
 * `NotPrimary`, `BarrierFailed`, or the reason for the end of the term.
 */
export async function barrier(
  primary: Primary,
  scope: BarrierScope,
  signal: AbortSignal,
): Promise<Barrier> {
  const wait = new Scope(signal, primary.signal);
  try {
    const shipped = await primary.ship(wait.signal);
    // Only now: the wait can outlast the leadership, and its entry can renew it.
    const refusal = barrierRefusal(primary.facts, scope, shipped);
    if (refusal !== undefined) throw refusal;
    return { position: shipped.position, waitedMs: shipped.waitedMs };
  } finally {
    wait.close();
  }
}
