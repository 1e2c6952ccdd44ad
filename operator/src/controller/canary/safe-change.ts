import type { V1ServiceSpec, V1StatefulSet } from "@kubernetes/client-node";
import type { MetaMasterCluster } from "../../../../crds/src/index.ts";
import type { Member } from "../../members/member.ts";
import { withLiveMetadata } from "../../objects/live-metadata.ts";
import {
  changeDigest,
  offeredRevision,
  storedRendering,
  type Rendering,
} from "../../objects/rendering.ts";
import type { Action } from "../action.ts";
import { offersCanary, type CanaryStepGoal } from "./canary-step.ts";
import { planRollout, type RolloutPlan } from "./rollout-plan.ts";
import { safePorts, type SafePorts } from "./service-ports.ts";

export interface Observed {
  readonly cluster: MetaMasterCluster;
  readonly members: readonly Member[];
  readonly set: V1StatefulSet | undefined;
}

/** Which parts of the spec may reach the objects now. */
export interface SafeChange extends RolloutPlan {
  /** The rendering of the current spec, which a canary gets. */
  readonly candidate: Rendering;
  readonly ports: SafePorts;
}

/**
 * Plans how a changed spec reaches the cluster: which pod template and which ports of the Service
 * are safe to apply now.
 */
export function safeChange(observed: Observed, candidate: Rendering, nowMs: number): SafeChange {
  const { cluster, members, set } = observed;
  const stored = storedRendering(set);
  const currentReplicas = set?.spec?.replicas ?? 0;
  const plan = planRollout({ cluster, members, stored, candidate, currentReplicas, nowMs });
  const ports = currentSafePorts(observed);
  // During a rollout no new ports are recorded as good, because ports that work with a canary may
  // not work after a rollback.
  const { ports: applied }: V1ServiceSpec = ports.cluster.spec.primaryService.spec;
  const servicePorts = plan.status === undefined ? applied : stored?.servicePorts;
  return { ...plan, proven: { ...plan.proven, servicePorts }, candidate, ports };
}

/**
 * Returns the cluster with the ports that its Service may get now. New ports are held back until
 * the primary listens on them, in favor of the last good ones that the StatefulSet records. Without
 * that record, or without members, the spec applies as it is.
 */
export function currentSafePorts({ cluster, members, set }: Observed): SafePorts {
  const stored = storedRendering(set);
  if (stored === undefined || members.length === 0) return { cluster, problem: undefined };
  return safePorts(cluster, members, stored.servicePorts);
}

/**
 * Returns the unproven pod template if new pods should get it while `action` is carried out, or
 * undefined if they should get the proven one.
 */
export function offeredCanary(
  { cluster, members, set }: Observed,
  change: SafeChange,
  goal: CanaryStepGoal,
  action: Action,
): Rendering | undefined {
  if (goal.updatePolicy === "OnDelete") {
    return change.candidate.inputs === change.proven.inputs ? undefined : change.candidate;
  }
  // A pod that is missing when a change arrives may be what the change corrects.
  const isOffered =
    isNewChange(cluster, change) ||
    (set !== undefined && offeredRevision(set) === goal.canary?.revision);
  return offersCanary({ members, goal, action, isOffered }) ? change.candidate : undefined;
}

/** Whether a change of the spec needs a canary, and the status doesn't have it yet. */
export function isNewChange({ status }: MetaMasterCluster, change: SafeChange): boolean {
  return change.status !== undefined && status?.rollout?.change !== change.status.change;
}

/** Returns the StatefulSet with the canary's pod template, or as it is if no canary is planned. */
export function withCandidate({ cluster, set }: Observed, change: SafeChange): Observed["set"] {
  if (set?.spec === undefined || change.canary === undefined) return set;
  const template = withLiveMetadata(cluster, change.candidate.template, set.spec.serviceName);
  return { ...set, spec: { ...set.spec, template } };
}

/**
 * Returns an error if the StatefulSet was deleted after a failed rollout, pods still exist, and the
 * spec still has the failed template. No pod can be created then, because only the StatefulSet
 * recorded the last good template.
 */
export function lostTemplateError(
  { cluster, members, set }: Observed,
  candidate: () => Rendering,
): string | undefined {
  const { state, change } = cluster.status?.rollout ?? {};
  if (set !== undefined || members.length === 0 || state !== "Failed") return undefined;
  if (change !== changeDigest(cluster, candidate())) return undefined;
  return "The StatefulSet was deleted with the last good pod template, and the template of the spec has failed. The pods continue to run, but no new pod is created. Correct spec.template.";
}
