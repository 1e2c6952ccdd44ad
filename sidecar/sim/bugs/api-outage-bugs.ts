import type { Election } from "../../src/member/election/election.ts";
import { withApiOutage } from "../api-outage-scenario.ts";
import type { ApiFault } from "../profile.ts";
import { overriding } from "./patching.ts";
import { withoutSuccessor, type PlantedBug, type PlantedBugDeps } from "./planted-bug.ts";

function inElection(
  fault: ApiFault,
  changes: (election: Election, deps: PlantedBugDeps) => Partial<Election>,
): PlantedBug {
  return {
    scenario: "ApiOutage",
    // A successor's grants would hide a mistake about the Lease or the log.
    adjust: (profile) => withApiOutage(withoutSuccessor(profile), fault),
    election: (election, deps) => overriding(election, changes(election, deps)),
  };
}

/** Only the Lease keeps a primary alive. */
export function leadByLeaseAlone(): PlantedBug {
  return inElection("All", (election) => ({
    lead: (term, signal) => {
      const writer = overriding(term.writer, { lastSentMs: term.writer.lastSentMs });
      return election.lead({ ...term, writer }, signal);
    },
  }));
}

/** A standby claims once it has the Lease, although the log continues. */
export function claimDespiteLog(): PlantedBug {
  return inElection("Primary", (election, { leaseMs }) => ({
    recordEntry: (entry, atMs) => election.recordEntry(entry, atMs - 2 * leaseMs),
  }));
}

/** A primary without its Lease doesn't say so, and new standbys take themselves for copies. */
export function hideLastRenewal(): PlantedBug {
  return inElection("Primary", () => ({ leaseRenewedWallMs: undefined }));
}

/** A standby claims once the log is quiet, although the Lease is renewed. */
export function claimDespiteLease(): PlantedBug {
  return inElection("Standbys", (election, { leaseMs }) => {
    let lastMs = Infinity;
    return {
      recordEntry: (entry, atMs) => {
        lastMs = atMs;
        election.recordEntry(entry, atMs);
      },
      candidacy: (nowMs) =>
        nowMs - lastMs > leaseMs
          ? { reason: "LeaseExpired", detectMs: 0, leaseMs }
          : election.candidacy(nowMs),
    };
  });
}

/** An entry counts from its response, not from its request. */
export function countEntryFromResponse(): PlantedBug {
  return inElection("ApiThenBucket", (election, { clock }) => {
    let answeredMs = 0;
    return {
      updateDeadlines: () => {
        answeredMs = clock.monotonicMs();
        election.updateDeadlines();
      },
      lead: (term, signal) => {
        const writer = overriding(term.writer, {
          get lastSentMs() {
            return Math.max(answeredMs, term.writer.lastSentMs);
          },
        });
        return election.lead({ ...term, writer }, signal);
      },
    };
  });
}

/** A release frees the Lease although the last poll is older than the read of the Lease. */
export function trustOldRelease(): PlantedBug {
  return inElection("OldRelease", (election, { leaseMs }) => {
    let aheadMs = 0;
    return {
      recordEntry: (entry, atMs) => {
        aheadMs = entry.header.kind === "release" ? leaseMs : 0;
        election.recordEntry(entry, atMs);
      },
      recordEmptyPoll: (atMs) => election.recordEmptyPoll(atMs + aheadMs),
    };
  });
}

/** A standby accepts a switchover although it can't take the Lease. */
export function switchOverWithoutApi(): PlantedBug {
  return inElection("All", () => ({ ineligibleReason: undefined }));
}

/** A primary that alone is cut off from the API server stays forever. */
export function neverAskForHandover(): PlantedBug {
  return inElection("Primary", () => ({ wantsHandover: false }));
}
