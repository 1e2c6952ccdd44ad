import { exponentialBackoff } from "../../base/concurrency/backoff.ts";
import { Scope } from "../../base/concurrency/scope.ts";
import type { Position } from "../../log/format/entry.ts";
import type { ShippedCut } from "../../replica/ship/ship-types.ts";
import {
  barrierRefusal,
  leads,
  type BarrierCaller,
  type PrimaryFacts,
} from "../rules/acknowledgement.ts";

/** The result of a successful barrier. */
export interface Barrier {
  /** The end of the log when the barrier was answered. */
  readonly position: Position;
  readonly waitedMs: number;
}

/** The pauses between the attempts of a barrier that must succeed. */
export const BARRIER_RETRY = exponentialBackoff({ minMs: 20, maxMs: 1000 });

/** The part of a `Term` that a barrier needs. */
export interface Primary {
  /** Aborts when the term ends. */
  readonly signal: AbortSignal;
  readonly facts: PrimaryFacts;
  /**
   * Waits until all writes that are on the disk now are durable (`Shipper.barrier`). Rejects if
   * files are damaged or the master has lost durable writes.
   */
  ship(signal: AbortSignal): Promise<ShippedCut>;
  /** Resolves once this member leads. Rejects with the signal's reason. */
  untilLeads(signal: AbortSignal): Promise<void>;
  /** See `MemberHooks.findUnprotected`. */
  findUnprotected?(
    caller: BarrierCaller,
    shipped: ShippedCut,
    signal: AbortSignal,
  ): Promise<Error | undefined>;
}

/**
 * Waits until everything that the master wrote before the call is durable and this primary leads,
 * and then checks that it may acknowledge the writes (rule 19 in docs/protocol.md). Rejects with
 * `NotPrimary`, `BarrierFailed`, `WritesUnprotected`, or the reason for the end of the term.
 */
export async function barrier(
  primary: Primary,
  caller: BarrierCaller,
  signal: AbortSignal,
): Promise<Barrier> {
  const wait = new Scope(signal, primary.signal);
  try {
    const shipped = await primary.ship(wait.signal);
    const unprotected = await primary.findUnprotected?.(caller, shipped, wait.signal);
    // Check only after the waits, during which leadership may expire, or be renewed by the new
    // entry.
    if (!leads(primary.facts)) await primary.untilLeads(wait.signal);
    const refusal = barrierRefusal(primary.facts, caller, { absent: shipped.absent, unprotected });
    if (refusal !== undefined) throw refusal;
    return { position: shipped.position, waitedMs: shipped.waitedMs };
  } finally {
    wait.close();
  }
}
