import type {
  V1LabelSelector,
  V1Node,
  V1NodeSelector,
  V1NodeSelectorRequirement,
  V1PersistentVolume,
  V1Pod,
} from "@kubernetes/client-node";
import { ZONE_LABEL } from "../../../../api/src/labels.ts";
import { nameOf } from "../../base/object.ts";
import { parseQuantity } from "../../base/quantity.ts";
import { blockingTaint, nodeState } from "../../kube/node-state.ts";
import { exceeds, podAmount } from "./resource-usage.ts";

type Labels = Readonly<Record<string, string>>;

/** A pod that would have to be scheduled, and what limits the choice of its node. */
export interface PendingPod {
  readonly pod: V1Pod;
  /** The pod's volume. Undefined if the pod gets a new one, or the volume is not known. */
  readonly volume: V1PersistentVolume | undefined;
  /** The nodes of the cluster's other members. */
  readonly peerNodes: readonly V1Node[];
}

/** Lists the zone of each node that would accept one of these pods, if it had a new volume. */
export function usableZones(
  nodes: readonly V1Node[],
  pods: readonly V1Pod[],
): (string | undefined)[] {
  const accepts = (node: V1Node): boolean =>
    pods.some((pod) => whyUnfit(node, { pod, volume: undefined, peerNodes: [] }) === undefined);
  return nodes.filter(accepts).map(({ metadata }) => metadata?.labels?.[ZONE_LABEL]);
}

/** Whether a pod on this node could use its volume, according to the volume's node affinity. */
export function reachesVolume(node: V1Node, { volume }: PendingPod): boolean {
  return matchesNodeSelector(volume?.spec?.nodeAffinity?.required, node);
}

/**
 * Returns why the scheduler would not put the pod on the node, such as "is not Ready", or undefined
 * if no reason is known. It checks only the scheduler's common rules, and ignores the resources
 * that other pods use.
 */
export function whyUnfit(node: V1Node, pending: PendingPod): string | undefined {
  const { tolerations, nodeSelector = {}, affinity } = pending.pod.spec ?? {};
  const { drained, notReady } = nodeState(node, tolerations);
  if (notReady) return "is not Ready";
  if (drained !== undefined) return drained;
  const taint = blockingTaint(node, tolerations);
  if (taint !== undefined) return `has the taint ${taint.key}`;
  if (!hasLabels({ matchLabels: nodeSelector }, node.metadata?.labels)) {
    return "doesn't match the template's nodeSelector";
  }
  if (
    !matchesNodeSelector(
      affinity?.nodeAffinity?.requiredDuringSchedulingIgnoredDuringExecution,
      node,
    )
  ) {
    return "doesn't match the template's nodeAffinity";
  }
  if (isNextToPeer(node, pending)) return "is ruled out by the template's podAntiAffinity";
  return whyFull(node, pending.pod, []);
}

/**
 * Says which resource the node lacks for the pod, or returns undefined if the pod fits. `others`
 * are the pods on the node. Those that the pod would preempt don't count.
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
    return of(pod) > 0 && exceeds(needed, parseQuantity(total));
  });
  return lacking && `lacks resources for the pod (${lacking[0]})`;
}

/** Returns whether the pod's required anti-affinity to the other members rules out this node. */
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

/** Returns whether the node matches a node selector. Without a selector, every node matches. */
function matchesNodeSelector(selector: V1NodeSelector | undefined, node: V1Node): boolean {
  return (
    selector?.nodeSelectorTerms.some(
      ({ matchExpressions = [], matchFields = [] }) =>
        matchExpressions.every((each) => matchesExpression(each, node.metadata?.labels ?? {})) &&
        matchFields.every((each) => matchesExpression(each, { "metadata.name": nameOf(node) })),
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
    matchExpressions.every((each) => matchesExpression(each, labels))
  );
}

function matchesExpression(
  { key, operator, values = [] }: V1NodeSelectorRequirement,
  labels: Labels,
): boolean {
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
