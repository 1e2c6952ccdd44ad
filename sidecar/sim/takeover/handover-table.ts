/**
 * The rule: the member that can serve soonest without losing a write becomes primary. So clients
 * wait for a master's load only if no other master has loaded. Scenario `Handover` runs one cell
 * for each seed.
 */
import { HOT_STANDBY_MS } from "../../src/member/rules/hot-standby-times.ts";
import { CATCH_UP_MS, SECOND_CATCH_UP_MS } from "../../src/member/switchover/cold-primary.ts";
import { cellsOf, type CellOf } from "../cells.ts";

const dimensions = {
  failure: [
    /** The primary's sidecar is killed, and restarts after half a second. */
    "SidecarCrash",
    "MasterCrash",
    /** The primary's PUT requests fail for a while, in which its master writes and then crashes. */
    "CrashUnshipped",
    /** The primary's sidecar is stopped gracefully, and restarts. */
    "Restart",
    /** All members lose the bucket and the API server for longer than a lease. */
    "Outage",
    /** The primary is lost, and the first standby that moves must load its state again. */
    "ReloadAtRelease",
    "ReloadAtPromotion",
    /** The primary is lost, and every promoted master says for a while that it is loading. */
    "ShortCatchUp",
    /** The same for longer, after the primary has given way because its master has crashed. */
    "LongCatchUp",
    /** The primary's master crashes, and the first master that is promoted must load again. */
    "ReloadAfterCrash",
  ],
  standbys: [
    "Hot",
    /** They have begun to load again, and finish sooner than a master that starts now. */
    "Loading",
    /** They can't read the log for a while. */
    "Behind",
    /** They are hot, but each of their requests to the bucket takes a second longer. */
    "Slow",
    /** They restart at the same moment as the failure. */
    "Restarting",
    "Gone",
    /** Right after the old primary has released its epoch, one or both are lost. */
    "OneDies",
    "BothDie",
    /** One or both have the default gate, as in a rollout between cold and hot. */
    "OneCold",
    "BothCold",
    /** The gate is not `RoleAware`, and no master has anything to load. */
    "NotRoleAware",
  ],
  election: ["Log", "Lease"],
  successor: ["None", "Standby", "Bucket"],
} as const;

export type HandoverCell = CellOf<typeof dimensions>;

/** Returns whether a combination tests anything that the others don't. */
function isUseful({ failure, standbys, election, successor }: HandoverCell): boolean {
  // A successor without a tail only makes a difference for writes that the log lacks.
  if (successor === "Bucket" && failure !== "CrashUnshipped") return false;
  if (/^Reload|CatchUp$/.test(failure)) return standbys === "Hot";
  // Without a Lease, a primary whose PUT requests fail loses its role anyway.
  if (failure === "CrashUnshipped") return standbys === "Hot" && election === "Lease";
  if (standbys.endsWith("Cold")) return failure === "SidecarCrash" || failure === "MasterCrash";
  return (standbys !== "Behind" && standbys !== "Slow") || failure === "SidecarCrash";
}

export const handoverCells: readonly HandoverCell[] = cellsOf(dimensions).filter(isUseful);

export const LOAD_MS = 60_000;
export const catchUpMs = { ShortCatchUp: 3000, LongCatchUp: 20_000 } as const;
/** For how long the PUT requests of `CrashUnshipped` still fail after the crash. */
export const UNSHIPPED_MS = 100_000;
export const OUTAGE_MS = 20_000;
/** When the standbys of the cells `Loading` and `Behind` are ready. */
export const LATE_MS = 30_000;

/** The time for a handover and the opening of the databases, or for asking in vain. */
const HANDOVER_MS = 3500;
/** The longest pause before a failed request to the bucket is repeated. */
const RETRY_MS = 5000;
/** Without connections, a loading primary asks its standbys only so often. */
const ASK_EVERY_MS = 6500;
const IDLE_POLL_MS = 2500;
const LEASE_MS = 15_000;

/** Returns the longest write downtime that a cell may have. */
export function downtimeMsMax({ failure, standbys, successor }: HandoverCell): number {
  // The paused master continues, so it doesn't matter what the standbys do.
  if (failure === "Outage") return OUTAGE_MS + RETRY_MS + HANDOVER_MS;

  const hasPeers = successor !== "None";
  const detectionMs = hasPeers ? 5000 : LEASE_MS + 1000;
  // This is the earliest time at which any member could claim, or know that it should.
  const failureMs = {
    SidecarCrash: 1000,
    MasterCrash: 0,
    Restart: 2000,
    // The other standby counts the reservation from the poll that shows it the release.
    ReloadAtRelease: detectionMs + IDLE_POLL_MS + HOT_STANDBY_MS,
    ReloadAtPromotion: detectionMs + CATCH_UP_MS,
    CrashUnshipped: UNSHIPPED_MS + RETRY_MS,
    ShortCatchUp: detectionMs + catchUpMs.ShortCatchUp,
    LongCatchUp: catchUpMs.LongCatchUp,
    ReloadAfterCrash: HANDOVER_MS + (hasPeers ? 0 : ASK_EVERY_MS) + SECOND_CATCH_UP_MS,
  }[failure];

  const asksLater =
    (failure === "MasterCrash" && !hasPeers) ||
    ["ReloadAtPromotion", "ReloadAfterCrash", "LongCatchUp", "CrashUnshipped"].includes(failure);
  const askMs = hasPeers ? IDLE_POLL_MS : ASK_EVERY_MS;
  switch (standbys) {
    case "NotRoleAware":
      return failureMs + 1500;
    case "Hot":
    case "OneDies":
    case "OneCold":
      return failureMs + HANDOVER_MS + (asksLater ? askMs : 0);
    case "Loading":
      return LATE_MS + HANDOVER_MS + askMs;
    case "Slow":
      // This only shows that clients don't wait for a load.
      return LOAD_MS;
    case "Behind":
      return LATE_MS + RETRY_MS + HANDOVER_MS + askMs;
    case "Restarting":
    case "Gone":
    case "BothDie":
    case "BothCold":
      break;
  }
  // A member that has released its epoch leaves the claim to the others for a lease.
  const seemsHot = failure === "MasterCrash" && hasPeers && standbys !== "BothCold";
  const hasReleased = standbys === "BothDie" || seemsHot;
  const pauseMs = hasReleased ? LEASE_MS : 0;
  return failureMs + pauseMs + 2 * HANDOVER_MS + LOAD_MS;
}
