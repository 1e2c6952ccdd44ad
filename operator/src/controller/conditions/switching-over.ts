import { SWITCHOVER_ANNOTATION } from "../../../../api/src/labels.ts";
import { findCondition } from "../../../../crds/src/index.ts";
import { primaryOf, type Member } from "../../members/member.ts";
import type { ClusterState } from "../cluster-state.ts";

/**
 * How long a planned change of the primary may take before it counts as an outage. The time that
 * the new master needs to start is added to this.
 */
export const HANDOVER_MS_MAX = 30_000;

/**
 * Whether an interruption now is part of a planned change of the primary: it began when the primary
 * was asked to hand over, and it is still short.
 */
export function isSwitchingOver({ cluster, members, replicas, nowMs }: ClusterState): boolean {
  if (replicas === 0 || cluster.metadata.deletionTimestamp !== undefined) return false;
  // Switching back from a master that keeps failing is not a planned change.
  if (members.some(({ report }) => report?.ineligibleReason === "MasterKeepsFailing")) return false;

  const before = cluster.status?.primary;
  const ready = findCondition(cluster.status, "Ready");
  if (ready?.reason === "SwitchingOver") {
    return nowMs - Date.parse(ready.lastTransitionTime) < HANDOVER_MS_MAX + startMsOf(members);
  }
  if (ready?.status !== "True") return false;

  // The primary also hands over for an undo, which needs neither a request from the operator nor a
  // second member.
  const epoch = cluster.status?.epoch ?? -1;
  if (members.some(({ report }) => report?.handedOverEpoch === epoch)) return true;

  if (members.length < 2) return false;
  const { name, report } = primaryOf(members) ?? {};
  if (name !== undefined && name !== before) return report?.lastFailover?.cause === "Released";
  return members.some((member) => member.name === before && isHandingOver(member));
}

/**
 * Returns how many milliseconds the next primary's master has been starting, or took to start.
 * Returns 0 if that is unknown.
 */
function startMsOf(members: readonly Member[]): number {
  const next = members.find(({ role }) => role === "Promoting") ?? primaryOf(members);
  const { masterStart, epoch, handedOverEpoch, role } = next?.report ?? {};
  const hasStarted = role === "Primary" && epoch !== handedOverEpoch;
  return masterStart?.elapsedMs ?? (hasStarted ? masterStart?.lastMs : undefined) ?? 0;
}

/**
 * Whether this primary was asked for a switchover or its pod is being deleted, which also makes it
 * hand over. Always false if its node has failed.
 */
function isHandingOver({ pod, deleting, nodeFailure }: Member): boolean {
  const isAsked = pod.metadata?.annotations?.[SWITCHOVER_ANNOTATION] !== undefined;
  return (isAsked || deleting) && nodeFailure === undefined;
}
