import { rethrowFailedAssertion } from "../../base/assert.ts";
import { hasCode, messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Position } from "../../log/format/entry.ts";
import type { Candidacy } from "../election/election.ts";
import { haltFor, type Halt } from "../rules/halt-reasons.ts";
import type { Resync } from "../failures/repeated-failures.ts";
import type { MemberDeps } from "../member-deps.ts";
import type { MemberEnd } from "../member-end.ts";
import { afterFollowError, type ErrorAction } from "../rules/decisions.ts";
import type { Standby } from "../standby/standby-state.ts";
import type { StatusRecord } from "../status/status-record.ts";
import type { Term } from "../term/term.ts";

/** The next state of a member, with what it needs. */
export type Next =
  /** It counts as a failure unless `isPlanned`. */
  | (Resync & { readonly to: "Syncing"; readonly pauseMs?: number; readonly isPlanned?: boolean })
  | { readonly to: "Standby"; readonly standby: Standby; readonly reason: string }
  | { readonly to: "Promoting"; readonly standby: Standby; readonly candidacy: Candidacy }
  | { readonly to: "Primary"; readonly term: Term }
  | { readonly to: "Fencing"; readonly reason: string; readonly after: Next }
  | { readonly to: "Halted"; readonly halt: Halt }
  | { readonly to: "End"; readonly end: MemberEnd }
  /** The member can't start with its configuration. */
  | { readonly to: "Failed"; readonly error: unknown };

/**
 * Returns the final state of a member that was told to stop. `unshipped` says that the master's
 * last writes may not be in the log.
 */
export function stopped({ masterExit }: StatusRecord, unshipped = false): Next {
  return { to: "End", end: { reason: "Stopped", masterExit, unshipped } };
}

/**
 * Returns the state Syncing for a member whose disk was ahead of the log when a new entry appeared.
 * That is normal after a switchover, so it counts as a repeated failure only at the same slot.
 */
export function afterStale({ slot }: Position): Next {
  const reason = `the log has a new entry in slot ${slot}, and this disk was ahead of it`;
  return { to: "Syncing", reason, kind: `Ahead of ${slot}` };
}

/**
 * Returns the state Syncing for a member whose next slot is empty although a later snapshot exists.
 * The resync restores that snapshot. If the member gets stuck at the same slot again, entries are
 * lost, and it halts with `LogGap`.
 */
export function afterTrim({ slot }: Position): Next {
  const cause = new MetaMasterError(
    "LogGap",
    `Slot ${slot + 1} of the log is empty, but the bucket has a snapshot that was made later.`,
    { details: { slot: slot + 1 } },
  );
  return { to: "Syncing", reason: cause.message, cause, haltIfRepeated: "LogGap" };
}

/**
 * Decides how a standby continues after an error in following the log at this position. Returns
 * Halted or Syncing as the next state. If the standby should simply retry, it reports the error as
 * a problem and returns undefined. Rethrows failed assertions.
 */
export function afterPollError(
  { clock, logger, problems }: Pick<MemberDeps, "clock" | "logger" | "problems">,
  { slot }: Position,
  error: unknown,
): Next | undefined {
  rethrowFailedAssertion(error);
  const needsRestore = hasCode(error, "DiskFull") && error.details["needsRestore"] === true;
  const decided: ErrorAction = needsRestore ? { action: "Resync" } : afterFollowError(error);
  switch (decided.action) {
    case "Halt":
      return { to: "Halted", halt: haltFor(error, decided.reason, clock.wallMs()) };
    case "Resync": {
      const reason = messageOf(error);
      logger.warn(
        { err: error, slot },
        `Can't apply the log, comparing the disk with it again: ${reason}`,
      );
      return { to: "Syncing", reason, cause: error, haltIfRepeated: decided.haltIfRepeated };
    }
    case "Retry":
      break;
  }
  problems.set("Follow", error, `Can't follow the log at slot ${slot}, retrying`);
  return undefined;
}
