import type { MetaMasterCluster, RolloutStatus } from "../../../../crds/src/index.ts";
import { awaitsFounding, hasJoined } from "../../members/empty-prefix.ts";
import { primaryOf, type Member } from "../../members/member.ts";
import { changeDigest, type Rendering } from "../../objects/rendering.ts";
import { hasHadPrimary } from "../failover.ts";
import type { CanaryGoal } from "./canary-step.ts";
import { canarySettings, proofSeconds } from "./canary-settings.ts";
import { isCollectingLines, judgeCanary } from "./verdict.ts";

// A new pod template is "proven" once a canary has served with it as primary for long enough. Until
// then, the StatefulSet records the last good template in an annotation, and at least one pod keeps
// that template, so that a rollback is possible. A "rendering" is a pod template together with the
// part of the spec that it was built from.

export interface RolloutFacts {
  readonly cluster: MetaMasterCluster;
  readonly members: readonly Member[];
  /** The rendering that the StatefulSet has recorded as the last good one. */
  readonly stored: Rendering | undefined;
  /** The rendering that this version of the operator builds from the current spec. */
  readonly candidate: Rendering;
  /** What the StatefulSet is set to now. */
  readonly currentReplicas: number;
  readonly nowMs: number;
}

export interface RolloutPlan {
  /** The last good rendering. All new pods get it, except a canary. */
  readonly proven: Rendering;
  /** Set while a change is unproven and has not failed. */
  readonly canary: CanaryGoal | undefined;
  /** True if a canary has just failed. Its pod stays until the kubelet has reported its output. */
  readonly keepsPods: boolean;
  /** The number of members, which a rollout may keep above that of the spec. */
  readonly replicas: number;
  readonly status: RolloutStatus | undefined;
}

/**
 * Decides which pod template is the good one, and whether a canary must try a new one. It accepts
 * the new template once the canary has served for long enough, and keeps the old one if the canary
 * has failed. It accepts a change without a canary if the template stays the same, the cluster is
 * not initialized yet, or no member can serve with the old template. With the policy `OnDelete`, it
 * accepts the template once a pod serves with it. The plan also has the rollout's new status and
 * the number of members to run. The function keeps no state, because all that it needs is in the
 * Kubernetes objects.
 */
export function planRollout(facts: RolloutFacts): RolloutPlan {
  const { cluster, members, stored, candidate, nowMs } = facts;
  if (stored === undefined) return planWithoutCanary(facts, candidate);
  // An upgraded operator renders the same spec differently, which must restart no member.
  if (stored.inputs === candidate.inputs) {
    return planWithoutCanary(facts, members.length > 0 ? stored : { ...stored, ...candidate });
  }

  const accepted = { ...stored, ...candidate, previous: stored.source };
  const change = changeDigest(cluster, candidate);
  const before = cluster.status?.rollout?.change === change ? cluster.status.rollout : undefined;
  const { revision } = candidate;
  const skipsCanary =
    isUninitialized(members) || (before === undefined && isOldTemplateUnusable(facts, stored));
  if (revision === stored.revision || skipsCanary) return planWithoutCanary(facts, accepted);
  // The user replaces the pods. Even so, the template counts as good only after it has served.
  if (cluster.spec.update.policy === "OnDelete") {
    const hasServed = members.some((each) => each.revision === revision && each.serving);
    return planWithoutCanary(facts, hasServed ? accepted : stored);
  }

  const status = judgeCanary({ cluster, members, revision, change, before, nowMs });
  if (status.state === "Failed") {
    const keepsPods = isCollectingLines(status, nowMs);
    return { ...planWithoutCanary(facts, stored), keepsPods, status };
  }

  const { paused, policy } = cluster.spec.update;
  const seconds = proofSeconds(cluster.spec);
  const servedMs = status.servingSince === undefined ? -1 : nowMs - Date.parse(status.servingSince);
  // Until its first barrier, nothing shows that the canary's writes become durable.
  const mayGoBack = primaryOf(members)?.report?.isCompletingSwitchover === true;
  if (servedMs >= seconds * 1000 && !paused && !mayGoBack) {
    return planWithoutCanary(facts, accepted);
  }

  const canary: CanaryGoal = {
    revision,
    settings: (member) =>
      canarySettings(cluster.spec, member, members, {
        proven: stored.revision,
        lastSeconds: cluster.status?.masterStart?.lastSeconds,
      }),
    needsReadyMaster: cluster.spec.gate === "HoldProcess",
    isSupervised: policy === "Supervised",
    proofSeconds: seconds,
  };
  const replicas = replicasWithCanary(facts, stored);
  return { proven: stored, canary, keepsPods: false, replicas, status };
}

/**
 * Returns whether the members still wait for the cluster to be initialized. A canary could not
 * serve then, and no member has anything to lose.
 */
function isUninitialized(members: readonly Member[]): boolean {
  return (
    members.some(awaitsFounding) &&
    members.every(
      (each) => awaitsFounding(each) || (each.podFailure !== undefined && !hasJoined(each)),
    )
  );
}

/**
 * Builds a plan without a canary, in which all pods get the template `proven`. A cluster of one
 * keeps its temporary second member until the first has that template, unless the policy is
 * `OnDelete`.
 */
function planWithoutCanary(
  { cluster, members, currentReplicas }: RolloutFacts,
  proven: Rendering,
): RolloutPlan {
  const { replicas, update } = cluster.spec;
  // The member that was added to a cluster of one serves until the first one is replaced.
  const [first] = members;
  const isOutdated = first?.ordinal === 0 && first.revision !== proven.revision;
  const keepsSecond =
    replicas === 1 && currentReplicas > 1 && isOutdated && update.policy !== "OnDelete";
  return {
    proven,
    canary: undefined,
    keepsPods: false,
    replicas: keepsSecond ? 2 : replicas,
    status: undefined,
  };
}

/**
 * Returns whether no member could serve with the old template: the cluster has never had a primary,
 * or has none now and all members with that template are broken. A change then needs no canary.
 */
function isOldTemplateUnusable({ cluster, members }: RolloutFacts, stored: Rendering): boolean {
  const primary = primaryOf(members);
  if (primary === undefined && !hasHadPrimary(cluster.status)) return true;
  if (primary !== undefined || members.some(({ maybePrimary }) => maybePrimary)) return false;
  return members.filter(({ revision }) => revision === stored.revision).every(isBroken);
}

/** Returns whether a member has halted, reports an error, or has a failing pod. */
function isBroken({ role, hasError, podFailure }: Member): boolean {
  return role === "Halted" || hasError || podFailure !== undefined;
}

/**
 * Returns how many members must run while a canary is tried. That can be more than `spec.replicas`,
 * because a member with the good template must remain, even in a cluster of one or after a
 * scale-in.
 */
function replicasWithCanary(
  { cluster, members, currentReplicas }: RolloutFacts,
  stored: Rendering,
): number {
  const { replicas, update } = cluster.spec;
  if (replicas === 0) return 0;
  const good = members.find(({ revision }) => revision === stored.revision);
  const least = update.paused ? Math.min(2, currentReplicas) : 2;
  return Math.max(replicas, least, Math.min(currentReplicas, (good?.ordinal ?? 0) + 1));
}
