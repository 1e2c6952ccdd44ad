import type { MetaMasterCluster, Status } from "../../../../crds/src/index.ts";
import { canTakeOver, primaryOf, type Member } from "../../members/member.ts";
import { nothing, type Action } from "../action.ts";
import { bestTarget, CAUGHT_UP_SECONDS, isOnGoodNode } from "../switchover.ts";

/** A move of the primary to a better placed member, as the status records it. */
export type Rebalance = NonNullable<Status["lastRebalance"]>;

/** A cluster is left alone for this long after any of its members has changed its role. */
export const SETTLE_MS = 10 * 60_000;
/**
 * The shorter wait in the first epoch. The first primary is merely the member that started first,
 * and a new cluster has few clients.
 */
const SETTLE_FIRST_MS = 30_000;
/** The pause after a move that has failed or was undone. Otherwise the primary could flap. */
const SETBACK_MS = 24 * 60 * 60_000;
/** A recorded move is requested within this time, or not at all. */
const REQUEST_MS = 30_000;

/**
 * Returns a move of the primary to a better placed member, for the status to record. Returns
 * undefined if there is no such member, the cluster has not settled, or the last move is too
 * recent. `members` must have their `placementRank`.
 */
export function dueRebalance(
  cluster: MetaMasterCluster,
  members: readonly Member[],
  nowMs: number,
): Rebalance | undefined {
  const { metadata, status } = cluster;
  const { generation = 0 } = metadata;
  const target = betterMember(cluster, members);
  const { name: primary, report } = primaryOf(members) ?? {};
  if (target === undefined || report === undefined) return undefined;

  const progressing = status?.conditions?.find(({ type }) => type === "Progressing");
  if (progressing?.status !== "False" || status?.observedGeneration !== generation) {
    return undefined;
  }
  const settleMs = report.epoch === 1 ? SETTLE_FIRST_MS : SETTLE_MS;
  if (!members.every((each) => nowMs - Date.parse(each.report?.since ?? "") >= settleMs)) {
    return undefined;
  }

  const last = status.lastRebalance;
  // A new spec explains why the primary has moved again, and may have removed the cause.
  const isSetback = last?.target !== primary && last?.generation === generation;
  if (last !== undefined && nowMs - Date.parse(last.time) < (isSetback ? SETBACK_MS : SETTLE_MS)) {
    return undefined;
  }

  const time = new Date(nowMs).toISOString();
  return { target: target.name, time, epoch: report.epoch, generation };
}

/**
 * Turns the move in `status.lastRebalance` into a switchover, if it still applies. Only a move that
 * the status has is made, so that a restarted operator doesn't repeat it.
 */
export function recordedRebalance(
  cluster: MetaMasterCluster,
  members: readonly Member[],
  nowMs: number,
): Action {
  const last = cluster.status?.lastRebalance;
  if (last === undefined || nowMs - Date.parse(last.time) >= REQUEST_MS) return nothing;
  const isCurrent =
    last.epoch === primaryOf(members)?.report?.epoch &&
    last.generation === (cluster.metadata.generation ?? 0);
  const target = isCurrent ? betterMember(cluster, members, last.target) : undefined;
  if (target === undefined) return nothing;

  const { preferredZone } = cluster.spec.primaryPlacement;
  const isToZone = target.zone === preferredZone && primaryOf(members)?.zone !== preferredZone;
  const why = isToZone ? "it is in the preferred zone" : "its node or zone has fewer primaries";
  const message = `Switching over to ${target.name} to rebalance the primaries, because ${why}.`;
  return { type: "Switchover", target: target.name, message };
}

/**
 * Returns a caught-up standby that is strictly better placed than the primary, if rebalancing is on
 * and the cluster is healthy. Returns undefined if `spec.switchover` names the primary, because the
 * user has chosen it. `only` restricts the choice to that member.
 *
 * Primaries can't move forever, because each move lowers this tuple: the primaries outside their
 * preferred zone, the sum of squared node loads, and the sum of squared zone loads.
 */
function betterMember(
  { spec }: MetaMasterCluster,
  members: readonly Member[],
  only?: string,
): Member | undefined {
  const primary = primaryOf(members);
  if (!spec.primaryPlacement.rebalance || primary?.serving !== true) return undefined;
  if (spec.switchover?.target === primary.name || members.length !== spec.replicas) {
    return undefined;
  }

  const isHealthy = (member: Member): boolean =>
    (member === primary || canTakeOver(member)) &&
    isOnGoodNode(member) &&
    !member.deleting &&
    !member.hasError &&
    member.podFailure === undefined &&
    member.revision === primary.revision;
  if (!members.every(isHealthy)) return undefined;

  return bestTarget(
    members,
    CAUGHT_UP_SECONDS,
    ({ name, placementRank = Infinity }) =>
      name === (only ?? name) && placementRank < (primary.placementRank ?? 0),
  );
}
