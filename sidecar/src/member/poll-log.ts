import type { PositionFound } from "../log/log-positions.ts";
import { hasCode, messageOf, messageWithHint, MetaMasterError } from "../base/errors.ts";
import type { ReadEntry } from "../log/format/entry.ts";
import { noteEntry, type MemberContext, type Next } from "./member-context.ts";
import { compareSettings } from "./compare-settings.ts";
import { afterFollowError } from "./decisions.ts";
import { haltFor } from "./failures/halt-reasons.ts";
import { answerHandover } from "./switchover/switchover-answers.ts";
import type { LogTracker } from "./log-tracker.ts";

/**
 * Applies the new entries of the log and reports them to the election. Throws the tracker's errors
 * and `DuplicateIdentity`.
 */
export async function pollLog(
  context: MemberContext,
  tracker: LogTracker,
): Promise<readonly ReadEntry[]> {
  const { deps, identity, stop, status } = context;
  const { clock, election } = deps;
  const sentMs = clock.monotonicMs();
  const entries = await tracker.poll(stop);
  const readMs = clock.monotonicMs();
  for (const entry of entries) {
    observeIdentity(context, entry);
    election.observed(entry, readMs);
    noteEntry(context, entry);
    if (entry.header.kind === "claim") compareSettings(context, entry);
  }
  await answerHandover(context, tracker, entries);
  if (entries.length === 0) {
    identity.arm(tracker.end.slot);
    election.observedEnd(sentMs);
  }
  status.lastError = undefined;
  status.polledMs = sentMs;
  return entries;
}

/** The members of a copy in another namespace have the same names. */
export function observeIdentity({ identity, deps }: MemberContext, entry: ReadEntry): void {
  if (deps.election.isElectedHere(entry.header)) identity.observe(entry);
}

/** This is normal after a switchover. With the slot in the reason, only a loop repeats it. */
export function afterStale({ end }: LogTracker): Next {
  const reason = `the log has a new entry in slot ${end.slot}, and this disk was ahead of it`;
  return { to: "Syncing", reason };
}

/** The next state after an error of `pollLog`; undefined: retry after a pause. */
export function afterPollError(
  context: MemberContext,
  tracker: LogTracker,
  error: unknown,
): Next | undefined {
  const { deps, status } = context;
  const { slot } = tracker.end;
  const decided = afterFollowError(error);
  switch (decided.action) {
    case "Halt":
      return { to: "Halted", halt: haltFor(error, decided.reason, deps.clock.wallMs()) };
    case "Resync":
      deps.logger.warn(
        { err: error, slot },
        `Can't apply the log, comparing the disk with it again: ${messageOf(error)}`,
      );
      return {
        to: "Syncing",
        reason: messageOf(error),
        cause: error,
        haltIfRepeated: decided.haltIfRepeated,
      };
    case "Retry":
      break;
  }
  status.lastError = messageWithHint(error);
  deps.logger.warn(
    { err: error, slot, kind: error instanceof MetaMasterError ? error.kind : "unexpected" },
    `Can't follow the log at slot ${slot}, retrying: ${messageOf(error)}`,
  );
  return undefined;
}

/** A resync restores a newer snapshot. If it ends at the same slot again, the log is lost. */
export function afterTrim({ end: { slot } }: LogTracker): Next {
  const cause = new MetaMasterError(
    "LogGap",
    `Slot ${slot + 1} of the log is empty, but the bucket has a snapshot that was made later.`,
    { details: { slot: slot + 1 } },
  );
  return { to: "Syncing", reason: cause.message, cause, haltIfRepeated: "LogGap" };
}

/**
 * If the bucket has lost entries that this disk has, the state is saved first. Without it the next
 * comparison would take them for damage.
 */
export async function findEnd(
  context: MemberContext,
  tracker: LogTracker,
  signal: AbortSignal,
): Promise<PositionFound> {
  try {
    return await context.replication.findEnd(tracker.end, signal);
  } catch (error) {
    if (hasCode(error, "HistoryMismatch")) await tracker.save();
    throw error;
  }
}
