import type { MetaMasterCluster, RolloutStatus } from "../../../../crds/src/index.ts";
import { digestOf } from "../../base/digest.ts";
import { awaitsFounding, hasJoined } from "../../members/empty-prefix.ts";
import { primaryOf, type Member } from "../../members/member.ts";
import type { Rendering } from "../../objects/rendering.ts";
import { hasHadPrimary } from "../failover.ts";
import type { CanaryGoal } from "./canary-step.ts";
import { canarySettings, proofSeconds } from "./canary-settings.ts";
import { isCollectingLines, judge } from "./verdict.ts";

// A change is proven by serving, and the last good pod goes last (docs/decisions/0035).

export interface RolloutFacts {
  readonly cluster: MetaMasterCluster;
  readonly members: readonly Member[];
  /** The rendering that the StatefulSet has recorded as the last good one. */
  readonly stored: Rendering | undefined;
  /** What this operator makes of the spec. */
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
  /** A canary has just failed. Its pod stays until the kubelet has reported its last lines. */
  readonly keepsPods: boolean;
  /** The number of members, which a rollout may keep above that of the spec. */
  readonly replicas: number;
  readonly status: RolloutStatus | undefined;
}

/**
 * Decides which pod template is the good one, and whether a canary must try a new one. All that it
 * remembers is in the API.
 */
export function planRollout(facts: RolloutFacts): RolloutPlan {
  const { cluster, members, stored, candidate, nowMs } = facts;
  if (stored === undefined) return settled(facts, candidate);
  // An upgraded operator renders the same spec differently, which must restart no member.
  if (stored.inputs === candidate.inputs)
    return settled(facts, members.length > 0 ? stored : { ...stored, ...candidate });
  const accepted = { ...stored, ...candidate, previous: stored.source };
  const change = changeOf(cluster, candidate);
  const before = cluster.status?.rollout?.change === change ? cluster.status.rollout : undefined;
  const { revision } = candidate;
  // No canary could serve, and none has anything to lose.
  const isUnfounded =
    members.some(awaitsFounding) &&
    members.every(
      (each) => awaitsFounding(each) || (each.podFailure !== undefined && !hasJoined(each)),
    );
  const skipsCanary = isUnfounded || (before === undefined && isBeyondProtection(facts, stored));
  if (revision === stored.revision || skipsCanary) return settled(facts, accepted);
  // The user replaces the pods. The template is still no good one before it has served.
  if (cluster.spec.update.policy === "OnDelete") {
    const hasServed = members.some((each) => each.revision === revision && each.serving);
    return settled(facts, hasServed ? accepted : stored);
  }
  const status = judge({ cluster, members, revision, change, before, nowMs });
  if (status.state === "Failed") {
    const keepsPods = isCollectingLines(status, nowMs);
    return { ...settled(facts, stored), keepsPods, status };
  }
  const { paused, policy } = cluster.spec.update;
  const seconds = proofSeconds(cluster.spec);
  const servedMs = status.servingSince === undefined ? -1 : nowMs - Date.parse(status.servingSince);
  // Until its first barrier, nothing shows that the canary's writes become durable.
  const mayGoBack = primaryOf(members)?.report?.isCompletingSwitchover === true;
  if (servedMs >= seconds * 1000 && !paused && !mayGoBack) return settled(facts, accepted);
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

function settled(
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
 * Computes the digest that identifies a change of the spec, so that a failed rollout is only tried
 * again after a correction. More time for the master's start is a correction too, and so are other
 * ports of the Service.
 */
export function changeOf({ spec }: MetaMasterCluster, { inputs }: Rendering): string {
  return digestOf([inputs, spec.update.startTimeout, spec.primaryService.spec["ports"]]);
}

/** A change arrives while no member could serve with the old template, so it reaches all at once. */
function isBeyondProtection({ cluster, members }: RolloutFacts, stored: Rendering): boolean {
  const primary = primaryOf(members);
  if (primary === undefined && !hasHadPrimary(cluster.status)) return true;
  if (primary !== undefined || members.some(({ maybePrimary }) => maybePrimary)) return false;
  return members.filter(({ revision }) => revision === stored.revision).every(isBroken);
}

function isBroken({ role, hasError, podFailure }: Member): boolean {
  return role === "Halted" || hasError || podFailure !== undefined;
}

/** A canary needs a good member next to it, also in a cluster of one and after a scale-in. */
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
