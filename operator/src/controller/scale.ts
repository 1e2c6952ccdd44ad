import { primaryOf, type Member } from "../members/member.ts";
import { tailsOf } from "../members/tails.ts";
import { nothing, wait, type Action } from "./action.ts";
import { bestTarget } from "./switchover.ts";

export interface ScaleGoal {
  /** What the StatefulSet is set to now. */
  readonly currentReplicas: number;
  readonly replicas: number;
  readonly maxLagSeconds: number;
}

/**
 * Chooses the next step towards the desired number of members. A StatefulSet removes the pods with
 * the highest ordinals. The primary must not be among them, so another member takes over first.
 * Scaling to zero is different: the primary uploads its last writes when it stops. It needs no
 * switchover, but waits while the primary is changing or the cluster waits for tails.
 */
export function scale(
  members: readonly Member[],
  { currentReplicas, replicas, maxLagSeconds }: ScaleGoal,
): Action {
  if (replicas === currentReplicas) return nothing;
  const message = `Scaling from ${currentReplicas} to ${replicas} members.`;
  const setReplicas: Action = { type: "SetReplicas", replicas, message };
  if (replicas > currentReplicas) return setReplicas;

  const primary = primaryOf(members);
  if (replicas === 0) {
    if (tailsOf(members).waitsFor !== undefined) {
      return wait("Updating", "Waiting for a primary, because the bucket may lack durable writes.");
    }
    const isChanging = members.some(({ role }) => role === "Promoting" || role === "Fencing");
    return isChanging
      ? wait("Updating", "Waiting until the change of the primary is complete.")
      : setReplicas;
  }

  if (primary === undefined) {
    return wait("Updating", "Waiting for a primary before members are removed.");
  }
  if (primary.ordinal < replicas) return setReplicas;
  const target = bestTarget(members, maxLagSeconds, ({ ordinal }) => ordinal < replicas);
  if (target === undefined) {
    return wait(
      "Updating",
      `Waiting before the primary ${primary.name} is removed, because no remaining standby is up to date enough to take over.`,
    );
  }
  return {
    type: "Switchover",
    target: target.name,
    message: `Switching over to ${target.name}, because scaling to ${replicas} members removes ${primary.name}.`,
  };
}
