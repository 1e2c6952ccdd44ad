import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { AcceptedLoss, EntryHeader } from "../../log/format/entry.ts";
import { readUnlessDamaged } from "../../log/log-positions.ts";
import { tailOwners } from "../successor/named-tails.ts";
import type { LogTracker } from "../log-tracker.ts";
import type { MemberContext } from "../member-context.ts";

/** Only reads this member's memory. */
const CHECK_EVERY_MS = 20;

/** What `release --accept-loss` would do. */
export interface LossPlan {
  /** The log's last entry, and its epoch. */
  readonly slot: number;
  readonly epoch: number;
  /** Of that entry, ISO 8601. Undefined: it is damaged. */
  readonly time?: string | undefined;
  /** The other members with a named tail. */
  readonly waitsFor: readonly string[];
  /** The one of them whose tail is on this volume. */
  readonly tailOf?: string | undefined;
}

export interface LossAccepted {
  /** The slot of the entry that has ended the epoch. */
  readonly at: number;
}

type Context = Pick<MemberContext, "config" | "deps" | "board" | "memory" | "status">;

export function planLoss(context: Context): LossPlan {
  const { memory, status } = context;
  const { tracker } = memory;
  const { waitsFor, tailOf } = status.successor?.() ?? {};
  if (tracker === undefined || waitsFor === undefined) throw refused(whyNotWaiting(context));
  const last = lastOf(context, tracker);
  const time = last && new Date(last.wallTimeMs).toISOString();
  return { slot: tracker.end.slot, epoch: tracker.epoch, time, waitsFor, tailOf };
}

/** The standby's loop does the work (standby-duties.ts). This reports what the log shows. */
export async function acceptLoss(
  context: Context,
  slot: number,
  signal: AbortSignal,
): Promise<LossAccepted> {
  const { deps, memory } = context;
  const plan = planLoss(context);
  if (plan.slot !== slot) {
    const hint = "Run the command without --slot and --yes to see the new plan.";
    throw refused(`The log ends at slot ${plan.slot}, not at slot ${slot}.`, hint);
  }
  deps.logger.warn({ slot }, `A person has accepted the loss of the writes after slot ${slot}`);
  memory.acceptedLossSlot = slot;
  try {
    deps.election.changed.notify();
    while (isUndecided(context, plan)) await deps.clock.sleep(CHECK_EVERY_MS, signal);
  } finally {
    memory.acceptedLossSlot = undefined;
  }
  const at = slot + 1;
  const next = await memory.replication?.reader.read(at, signal).catch(() => undefined);
  if (next === undefined) {
    const message = `Can't read slot ${at} of the log. This member is ${context.board.state.role} now.`;
    throw new MetaMasterError("ReleaseUnconfirmed", message);
  }
  const { acceptedLoss, by, writer } = next.header;
  if (acceptedLoss !== undefined) return { at };
  throw refused(
    `${(by ?? writer).member} is back, and has continued the log.`,
    "Check the status.",
  );
}

function isUndecided({ board, memory }: Context, { slot, epoch }: LossPlan): boolean {
  const { role } = board.state;
  if (role !== "Standby" && role !== "Promoting") return false;
  return memory.tracker?.end.slot === slot && (memory.lastPrimary?.epoch ?? 0) <= epoch;
}

/** What the claim after the tracker's end must record. */
export function lossBeforeClaim(context: Context, tracker: LogTracker): AcceptedLoss | undefined {
  const last = lastOf(context, tracker);
  if (last !== undefined) return last.kind === "release" ? last.acceptedLoss : undefined;
  return context.memory.acceptedLossSlot === tracker.end.slot ? {} : undefined;
}

/**
 * `claims`: the slots of all claims. False: it has failed. That must not keep a member from taking
 * over, because the log has all that is still promised.
 */
export async function quarantineLostTail(
  { deps, replication }: MemberContext,
  claims: readonly number[],
  signal: AbortSignal,
): Promise<boolean> {
  try {
    const directory = await deps.quarantineTail(async (epoch) => {
      const slot = claims[epoch];
      if (slot === undefined) return undefined;
      const claim = await readUnlessDamaged(replication.reader, slot, signal);
      // It may have recorded a loss, so the pieces are kept.
      if (claim === "damaged") return { slot, wallTimeMs: deps.clock.wallMs(), acceptedLoss: {} };
      return claim?.header;
    });
    if (directory !== undefined) deps.hooks?.quarantined?.(directory);
    return true;
  } catch (error) {
    signal.throwIfAborted();
    const message = `Can't check the tail for writes that were given up, so this member can't be the successor: ${messageOf(error)}`;
    deps.logger.error({ err: error }, message);
    return false;
  }
}

function lastOf({ memory }: Context, { end }: LogTracker): EntryHeader | undefined {
  return memory.lastHeader?.slot === end.slot ? memory.lastHeader : undefined;
}

function whyNotWaiting(context: Context): string {
  const { board, config, deps, memory, status } = context;
  const { role } = board.state;
  if (role === "Primary") return "This member is the primary.";
  if (role !== "Standby" || memory.tracker === undefined)
    return `This member is ${role}, and only a standby can accept a loss.`;
  if (memory.acceptedLossSlot !== undefined) return "Another such request is running.";
  if (status.lastError !== undefined)
    return `This member can't follow the log: ${status.lastError}`;
  const last = lastOf(context, memory.tracker);
  if (!deps.election.isVacant(deps.clock.monotonicMs()))
    return `${last?.writer.member ?? "The primary"} is alive, or this member has missed it for less than a lease.`;
  return last !== undefined && tailOwners(last).includes(config.member)
    ? "This member has a tail, and takes over without a loss."
    : "The log names no tails, so any member can take over.";
}

function refused(reason: string, hint?: string): MetaMasterError {
  const options = hint === undefined ? {} : { hint };
  return new MetaMasterError("ReleaseRefused", `${reason} Nothing was given up.`, options);
}
