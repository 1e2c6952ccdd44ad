import { problemOf } from "../../../api/src/problems.ts";
import type { Member } from "./member.ts";

/** The member has found neither a cluster in the bucket nor the data of one on its disk. */
export function awaitsFounding({ role, report }: Member): boolean {
  const code = problemOf(report?.problems, "Sync")?.code;
  return role === "Syncing" && (code === "ClusterNotFounded" || code === "BootstrapSourceUnusable");
}

/** The member has belonged to a cluster that the bucket no longer holds. */
function hasLostCluster({ report }: Member): boolean {
  const { code, details = {} } = report?.halt ?? {};
  // Otherwise the log is still there.
  if (code === "ClusterMissing") return details["expected"] !== undefined;
  return code === "ClusterDeleted" && details["hasLog"] !== true;
}

/** The member has no data, and can't found a cluster, because the prefix has parts of a log. */
export function findsLeftovers(member: Member): boolean {
  return member.report?.halt?.code === "ClusterMissing" && !hasLostCluster(member);
}

/** The member works with a cluster, or did so when it last answered. */
export function hasJoined({ role, maybePrimary, maybeStandby }: Member): boolean {
  return ["Primary", "Promoting", "Standby"].includes(role) || maybePrimary || maybeStandby;
}

function works(member: Member): boolean {
  return hasJoined(member) && (member.report !== undefined || member.serving);
}

/** A member reports it, and none shows the opposite. A canary may have a wrong endpoint. */
export function isPrefixEmpty(members: readonly Member[]): boolean {
  return (
    members.some((each) => awaitsFounding(each) || hasLostCluster(each)) && !members.some(works)
  );
}
