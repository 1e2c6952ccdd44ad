// While the bucket is unavailable, the service depends on two running pods: the primary and its
// successor. A new pod can't take the place of either without the bucket, and their volumes have the
// only copies of the backlog. The other members can't catch up then, so replacing one gains nothing.

import { presumedPrimary } from "../../members/member.ts";
import { backlogHolders } from "../../members/tails.ts";
import { wait, type Action } from "../action.ts";
import type { ClusterState } from "../cluster-state.ts";

/** What `guardBacklog` decides by. `currentReplicas` is what the StatefulSet is set to now. */
export interface BacklogFacts extends Pick<ClusterState, "cluster" | "members"> {
  readonly currentReplicas: number;
}

/**
 * Returns a `Wait` in place of any action that interrupts a member, while there is a backlog or the
 * tails stand in for an unavailable bucket. A `Wait` gets that explanation too, because it is
 * usually an effect of the outage. Every action of the operator must pass this function.
 */
export function guardBacklog(facts: BacklogFacts, action: Action): Action {
  const holders = backlogHolders(facts.members, facts.cluster.status?.successor);
  if (holders.length === 0 || action.type === "Nothing" || isAllowed(facts, action)) return action;

  const why = `Changes wait until the bucket is available and has all writes, because only ${holders.join(" and ")} may have the newest ones.`;
  return action.type === "Wait"
    ? { ...action, message: `${why} ${action.message}` }
    : wait("ChangeBlocked", `${why} The next step will be: ${action.message}`);
}

/** Returns whether the action may go ahead during a backlog. */
function isAllowed({ members, currentReplicas }: BacklogFacts, action: Action): boolean {
  if (action.type === "SetReplicas") return action.replicas > currentReplicas;
  if (action.type === "DeletePod") {
    // Without a primary nobody serves, and a pod with corrected bucket settings may be the remedy.
    return presumedPrimary(members) === undefined && action.withVolume !== true;
  }
  return action.type === "MarkCanary";
}
