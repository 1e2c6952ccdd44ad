import type {
  KubernetesObject,
  V1Node,
  V1Pod,
  V1Taint,
  V1Toleration,
} from "@kubernetes/client-node";
import { ZONE_LABEL } from "../../../api/src/labels.ts";

/** What the state of a node means for a pod on it. */
export interface NodeState {
  /** Why the node would not accept the pod now, such as "is cordoned". Undefined if it would. */
  readonly drained: string | undefined;
  /**
   * Whether the node is not Ready. Kubernetes then removes its pods from all Services, even if they
   * still work.
   */
  readonly notReady: boolean;
}

/**
 * Taints for a temporary state, which don't announce a drain. Kubernetes sets
 * `node.kubernetes.io/disk-pressure` and others, and Cilium sets `node.cilium.io/agent-not-ready`
 * while its agent restarts.
 */
const TEMPORARY_TAINT = /^node\.kubernetes\.io\/|not-ready|uninitialized/;

/**
 * Returns whether a node is not Ready, and whether it is being drained for a pod with these
 * tolerations. A cordon or any lasting taint that blocks the pod counts as a drain, because
 * autoscalers, Karpenter and the handlers of spot instances each use their own taint.
 */
export function nodeState(node: V1Node, tolerations: readonly V1Toleration[] = []): NodeState {
  const { spec, status } = node;
  const ready = status?.conditions?.find(({ type }) => type === "Ready");
  const taint = blockingTaint(node, tolerations, TEMPORARY_TAINT);
  const tainted = taint && `has the taint ${taint.key}`;
  return {
    drained: spec?.unschedulable === true ? "is cordoned" : tainted,
    // A new node without the condition has no pods that were ever ready.
    notReady: ready?.status === "False" || ready?.status === "Unknown",
  };
}

/**
 * Returns the zone label of the pod's node. If `node` is undefined, as when the operator may not
 * read nodes, it returns the pod's own zone label.
 */
export function zoneOf(pod: V1Pod, node: V1Node | undefined): string | undefined {
  return (node ?? pod).metadata?.labels?.[ZONE_LABEL];
}

/**
 * Returns the first taint that keeps a new pod with these tolerations off the node, if any. It
 * skips keys that match `ignored`, by default the taints of a node that is not Ready.
 */
export function blockingTaint(
  { spec }: V1Node,
  tolerations: readonly V1Toleration[] = [],
  ignored = /^node\.kubernetes\.io\/(not-ready|unreachable)$/,
): V1Taint | undefined {
  return spec?.taints?.find(
    (each) =>
      each.effect !== "PreferNoSchedule" &&
      !ignored.test(each.key) &&
      !tolerations.some((toleration) => tolerates(toleration, each)),
  );
}

/**
 * How long a node's state "not Ready" may be a false alarm. After an outage of the API server, the
 * controller manager may mark all nodes as not Ready until its watches are back. That has taken 82
 * s, during which the Service would not follow a switchover. Kubernetes evicts the pods after 300
 * s.
 */
const NOT_READY_GRACE_MS = 180_000;

/** Whether the node is not Ready, and has been so for less than three minutes at `wallMs`. */
export function hasJustTurnedNotReady(node: V1Node, wallMs: number): boolean {
  const ready = node.status?.conditions?.find(({ type }) => type === "Ready");
  const ageMs = wallMs - new Date(ready?.lastTransitionTime ?? 0).getTime();
  // The time comes from another clock, so it may be in the future.
  return nodeState(node).notReady && Math.abs(ageMs) < NOT_READY_GRACE_MS;
}

function tolerates({ key, operator, value, effect }: V1Toleration, taint: V1Taint): boolean {
  if (effect !== undefined && effect !== "" && effect !== taint.effect) return false;
  if (operator === "Exists") return key === undefined || key === "" || key === taint.key;
  return key === taint.key && (value ?? "") === (taint.value ?? "");
}

/**
 * Removes the fields that the operator doesn't need from a node, in place. A node can take 50 KB.
 */
export function trimNode(object: KubernetesObject): void {
  const node: V1Node = object;
  const { name, resourceVersion, labels } = node.metadata ?? {};
  const { unschedulable, taints } = node.spec ?? {};
  const ready = node.status?.conditions?.filter(({ type }) => type === "Ready") ?? [];
  node.metadata = { name, resourceVersion, labels } as NonNullable<V1Node["metadata"]>;
  node.spec = { unschedulable, taints } as NonNullable<V1Node["spec"]>;
  const conditions = ready.map(({ type, status, lastTransitionTime }) => ({
    type,
    status,
    ...(lastTransitionTime && { lastTransitionTime }),
  }));
  node.status = { allocatable: node.status?.allocatable ?? {}, conditions };
}
