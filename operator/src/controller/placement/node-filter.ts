import type {
  V1LabelSelector,
  V1Node,
  V1NodeSelector,
  V1NodeSelectorRequirement,
  V1PersistentVolume,
  V1Pod,
} from "@kubernetes/client-node";
import { nameOf } from "../../base/object.ts";
import { amountOf } from "../../base/quantity.ts";
import { blockingTaint, nodeState } from "../../kube/node-state.ts";
import { exceeds, podAmount } from "./resource-usage.ts";

type Labels = Readonly<Record<string, string>>;

export interface PendingPod {
  readonly pod: V1Pod;
  /** Undefined: the pod gets a new volume, or its volume is not known. */
  readonly volume: V1PersistentVolume | undefined;
  /** The nodes of the cluster's other members. */
  readonly peerNodes: readonly V1Node[];
}

/** Whether a pod on this node could use its volume, according to the volume's node affinity. */
export function reachesVolume(node: V1Node, { volume }: PendingPod): boolean {
  return selects(volume?.spec?.nodeAffinity?.required, node);
}

/**
 * Why the scheduler would not put the pod on the node, as the rest of a sentence about the node.
 * The rules here are the common ones: the scheduler knows more.
 */
export function whyUnfit(node: V1Node, pending: PendingPod): string | undefined {
  const { tolerations, nodeSelector = {}, affinity } = pending.pod.spec ?? {};
  const { drained, notReady } = nodeState(node, tolerations);
  if (notReady) return "is not Ready";
  if (drained !== undefined) return drained;
  const taint = blockingTaint(node, tolerations);
  if (taint !== undefined) return `has the taint ${taint.key}`;
  if (!hasLabels({ matchLabels: nodeSelector }, node.metadata?.labels))
    return "doesn't match the template's nodeSelector";
  if (!selects(affinity?.nodeAffinity?.requiredDuringSchedulingIgnoredDuringExecution, node))
    return "doesn't match the template's nodeAffinity";
  if (isNextToPeer(node, pending)) return "is ruled out by the template's podAntiAffinity";
  return whyFull(node, pending.pod, []);
}

/**
 * Says which resource the node lacks for the pod, or returns undefined if the pod fits. `others`:
 * the pods on the node. Those with a lower priority would be preempted.
 */
export function whyFull(node: V1Node, pod: V1Pod, others: readonly V1Pod[]): string | undefined {
  const { priority = 0, preemptionPolicy } = pod.spec ?? {};
  const staying = others.filter(
    ({ spec }) => preemptionPolicy === "Never" || (spec?.priority ?? 0) >= priority,
  );
  const lacking = Object.entries(node.status?.allocatable ?? {}).find(([resource, total]) => {
    const of = (each: V1Pod): number =>
      resource === "pods" ? 1 : podAmount(each, "requests", resource);
    const needed = staying.reduce((sum, each) => sum + of(each), of(pod));
    return of(pod) > 0 && exceeds(needed, amountOf(total));
  });
  return lacking && `has no room for the pod (${lacking[0]})`;
}

function isNextToPeer(node: V1Node, { pod, peerNodes }: PendingPod): boolean {
  const terms = pod.spec?.affinity?.podAntiAffinity?.requiredDuringSchedulingIgnoredDuringExecution;
  return (terms ?? []).some(({ labelSelector, topologyKey }) => {
    const domain = node.metadata?.labels?.[topologyKey];
    return (
      labelSelector !== undefined &&
      hasLabels(labelSelector, pod.metadata?.labels) &&
      domain !== undefined &&
      peerNodes.some(({ metadata }) => metadata?.labels?.[topologyKey] === domain)
    );
  });
}

function selects(selector: V1NodeSelector | undefined, node: V1Node): boolean {
  return (
    selector?.nodeSelectorTerms.some(
      ({ matchExpressions = [], matchFields = [] }) =>
        matchExpressions.every((each) => holds(each, node.metadata?.labels ?? {})) &&
        matchFields.every((each) => holds(each, { "metadata.name": nameOf(node) })),
    ) ?? true
  );
}

/** Returns whether the labels satisfy a selector. An empty selector matches all labels. */
export function hasLabels(
  { matchLabels = {}, matchExpressions = [] }: V1LabelSelector,
  labels: Labels = {},
): boolean {
  return (
    Object.entries(matchLabels).every(([key, value]) => labels[key] === value) &&
    matchExpressions.every((each) => holds(each, labels))
  );
}

function holds({ key, operator, values = [] }: V1NodeSelectorRequirement, labels: Labels): boolean {
  const value = labels[key];
  const isListed = value !== undefined && values.includes(value);
  const results: Readonly<Record<string, boolean>> = {
    In: isListed,
    NotIn: !isListed,
    Exists: value !== undefined,
    DoesNotExist: value === undefined,
    Gt: Number(value) > Number(values[0]),
    Lt: Number(value) < Number(values[0]),
  };
  return results[operator] ?? false;
}
