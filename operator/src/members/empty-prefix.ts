import { findProblemFrom } from "../../../api/src/problems.ts";
import type { Member } from "./member.ts";

/**
 * Whether the member is waiting for the cluster to be initialized. It has found neither a cluster
 * in the bucket nor the data of one on its disk.
 */
export function awaitsFounding({ role, report }: Member): boolean {
  const code = findProblemFrom(report?.problems, "Sync")?.code;
  return role === "Syncing" && (code === "ClusterNotFounded" || code === "BootstrapSourceUnusable");
}

/**
 * Whether the member has halted because the bucket no longer has the cluster that it belonged to.
 */
function hasLostCluster({ report }: Member): boolean {
  const { code, details = {} } = report?.halt ?? {};
  // Without `expected`, or with `hasLog`, the log is still in the bucket.
  if (code === "ClusterMissing") return details["expected"] !== undefined;
  return code === "ClusterDeleted" && details["hasLog"] !== true;
}

/**
 * Whether the member has no data, and has halted instead of initializing a cluster because the
 * prefix contains parts of a log.
 */
export function findsLeftovers(member: Member): boolean {
  return member.report?.halt?.code === "ClusterMissing" && !hasLostCluster(member);
}

/**
 * Whether the member is a standby, is primary or is being promoted. For a member that doesn't
 * answer, its pod's role label counts.
 */
export function hasJoined({ role, maybePrimary, maybeStandby }: Member): boolean {
  return ["Primary", "Promoting", "Standby"].includes(role) || maybePrimary || maybeStandby;
}

/** Whether the member has joined a cluster, and still answers the operator or receives clients. */
function isWorkingMember(member: Member): boolean {
  return hasJoined(member) && (member.report !== undefined || member.serving);
}

/**
 * Whether a member reports that the prefix has no cluster, and no member is working with one. A
 * report alone isn't enough, because a canary may have a wrong bucket endpoint.
 */
export function isPrefixEmpty(members: readonly Member[]): boolean {
  return (
    members.some((each) => awaitsFounding(each) || hasLostCluster(each)) &&
    !members.some(isWorkingMember)
  );
}
