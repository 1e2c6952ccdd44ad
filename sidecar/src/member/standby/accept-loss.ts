import { errorWithContext, MetaMasterError } from "../../base/errors.ts";
import { findProblemFrom } from "../../../../api/src/problems.ts";
import type { AcceptedLoss } from "../../log/format/entry.ts";
import { readUnlessDamaged } from "../../log/log-positions.ts";
import { tailOwners } from "../tail/named-tails.ts";
import type { KnownTerms } from "../known-terms.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import type { RoleBoard } from "../role-board.ts";
import type { PrimaryLink } from "../successor/primary-link.ts";
import type { Standby } from "./standby-state.ts";

/** How often `acceptLoss` checks for a result. A check only reads this member's memory. */
const CHECK_EVERY_MS = 20;

/** What `accept-loss` would do. */
export interface LossPlan {
  /** The slot of the log's last entry. `epoch` is that entry's epoch. */
  readonly slot: number;
  readonly epoch: number;
  /** The time of that entry in ISO 8601, or undefined if the entry is damaged. */
  readonly time?: string | undefined;
  /** The primary of that epoch. A person must confirm that its process has exited. */
  readonly oldPrimary: string;
  /** The other members whose tails the entry lists. */
  readonly waitsFor: readonly string[];
  /** The member in `waitsFor` whose tail is on this volume, if any. */
  readonly tailOf?: string | undefined;
}

/** The result of a successful `accept-loss`. */
export interface LossAccepted {
  /** The slot of the entry that has ended the epoch. */
  readonly at: number;
}

interface Context {
  readonly config: MemberConfig;
  readonly deps: Pick<MemberDeps, "clock" | "logger" | "election" | "problems">;
  readonly board: RoleBoard;
  readonly terms: KnownTerms;
  readonly link: Pick<PrimaryLink, "mayBeLeading">;
  readonly memory: {
    readonly standby?: Standby | undefined;
    readonly replication?: Replication | undefined;
  };
}

/**
 * Describes what `accept-loss` would give up: where the log ends, and whose tails the cluster waits
 * for. Throws unless this member is a standby that waits for them.
 */
export function planLoss(context: Context): LossPlan {
  const { standby } = context.memory;
  const { waitsFor, tailOf } = standby?.successor?.() ?? {};
  if (standby === undefined || waitsFor === undefined) throw refused(whyNotWaiting(context));
  const { last, tracker } = standby;
  const time = last && new Date(last.wallTimeMs).toISOString();
  const oldPrimary = last?.writer.member ?? context.terms.lastPrimary?.member ?? "unknown";
  return { slot: tracker.end.slot, epoch: tracker.epoch, time, oldPrimary, waitsFor, tailOf };
}

/**
 * Throws `AcceptLossRefused` unless `exited`, the name that a person has given, is the plan's old
 * primary. Silence proves nothing: that primary and its successor may be cut off from this member
 * and from the bucket, and still serve clients.
 */
export function checkPrimaryExited({ oldPrimary }: LossPlan, exited: unknown): void {
  if (exited === oldPrimary) return;
  throw refused(
    `You have not confirmed that the process of the old primary ${oldPrimary} has exited. If it still runs, two masters would acknowledge writes.`,
    `Make sure that it has exited, or that its machine is off. Then add \`--primary-exited ${oldPrimary}\`.`,
  );
}

/**
 * Gives up the writes after `slot` at a person's request, so that a member can take over without
 * the missing tails. It waits until the standby's loop has done the work (standby-duties.ts), and
 * returns the slot that records the loss.
 *
 * Throws `AcceptLossRefused` if the member doesn't wait for tails at `slot`, or if another member
 * continued the log first. Throws `AcceptLossUnconfirmed` if the outcome can't be read.
 */
export async function acceptLoss(
  context: Context,
  slot: number,
  signal: AbortSignal,
): Promise<LossAccepted> {
  const { deps, memory } = context;
  const { standby } = memory;
  const plan = planLoss(context);
  if (standby === undefined || plan.slot !== slot) {
    const hint = "Run the command without --slot and --yes to see the new plan.";
    throw refused(`The log ends at slot ${plan.slot}, not at slot ${slot}.`, hint);
  }

  deps.logger.warn({ slot }, `A person has accepted the loss of the writes after slot ${slot}`);
  standby.acceptedLossSlot = slot;
  try {
    deps.election.changed.notify();
    while (isUndecided(context, plan)) await deps.clock.sleep(CHECK_EVERY_MS, signal);
  } finally {
    standby.acceptedLossSlot = undefined;
  }

  const at = slot + 1;
  const next = await memory.replication?.reader.read(at, signal).catch(() => undefined);
  if (next === undefined) {
    const message = `Can't read slot ${at} of the log. This member is ${context.board.state.role} now.`;
    throw new MetaMasterError("AcceptLossUnconfirmed", message);
  }
  const { acceptedLoss, by, writer } = next.header;
  if (acceptedLoss !== undefined) return { at };
  throw refused(
    `${(by ?? writer).member} is back, and has continued the log.`,
    "Check the status.",
  );
}

/**
 * Returns whether an `accept-loss` request is still pending: this member is a standby or is
 * promoting, and has seen neither a later entry nor a later epoch than the plan.
 */
function isUndecided({ board, memory, terms }: Context, { slot, epoch }: LossPlan): boolean {
  const { role } = board.state;
  if (role !== "Standby" && role !== "Promoting") return false;
  return memory.standby?.tracker.end.slot === slot && (terms.lastPrimary?.epoch ?? 0) <= epoch;
}

/**
 * Returns the accepted loss of writes that this standby's next claim must record, if there is one.
 */
export function lossBeforeClaim({ last, isLossAccepted }: Standby): AcceptedLoss | undefined {
  if (last !== undefined) return last.kind === "release" ? last.acceptedLoss : undefined;
  return isLossAccepted ? {} : undefined;
}

/**
 * Moves the writes in this member's tail to quarantine if a person has accepted their loss.
 * `claims` has the slots of all claims.
 *
 * Returns an error instead of throwing it, unless `signal` aborts. A failure must not keep a member
 * from taking over, because the log has all writes that are still promised.
 */
export async function quarantineLostTail(
  { deps, replication }: { readonly deps: MemberDeps; readonly replication: Replication },
  claims: readonly number[],
  signal: AbortSignal,
): Promise<Error | undefined> {
  try {
    const directory = await deps.quarantineTail(async (epoch) => {
      const slot = claims[epoch];
      if (slot === undefined) return undefined;
      const claim = await readUnlessDamaged(replication.reader, slot, signal);
      // A damaged claim may have recorded a loss, so the tail's writes are kept in quarantine.
      if (claim === "damaged") return { slot, wallTimeMs: deps.clock.wallMs(), acceptedLoss: {} };
      return claim?.header;
    });
    if (directory !== undefined) deps.hooks?.quarantined?.(directory);
    return undefined;
  } catch (error) {
    signal.throwIfAborted();
    const what =
      "Can't check the tail for writes that were given up, so this member can't be the successor";
    return errorWithContext(what, error);
  }
}

/** Returns a sentence for the user that says why this member has no loss to accept now. */
function whyNotWaiting({ board, config, deps, link, memory: { standby } }: Context): string {
  const { role } = board.state;
  if (role === "Primary") return "This member is the primary.";
  if (role !== "Standby" || standby === undefined) {
    return `This member is ${role}, and only a standby can accept a loss.`;
  }
  if (standby.acceptedLossSlot !== undefined) return "Another such request is running.";
  const problem = findProblemFrom(deps.problems.list(), "Follow");
  if (problem !== undefined) return problem.message;

  const { last } = standby;
  if (!deps.election.isVacant(deps.clock.monotonicMs())) {
    return `${last?.writer.member ?? "The primary"} is alive, or this member has not yet waited a whole lease for it.`;
  }
  if (last !== undefined && tailOwners(last).length > 0 && link.mayBeLeading(last)) {
    return `${last.writer.member} is alive, and may serve without the bucket.`;
  }
  return last !== undefined && tailOwners(last).includes(config.member)
    ? "This member has a tail, and takes over without a loss."
    : "The log names no tails, so any member can take over.";
}

/** Builds the `AcceptLossRefused` error, which adds that nothing was given up. */
function refused(reason: string, hint?: string): MetaMasterError {
  const options = hint === undefined ? {} : { hint };
  return new MetaMasterError("AcceptLossRefused", `${reason} Nothing was given up.`, options);
}
