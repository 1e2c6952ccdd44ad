import type {
  KubernetesObject,
  V1Node,
  V1Pod,
  V1Taint,
  V1Toleration,
} from "@kubernetes/client-node";
import { ZONE_LABEL } from "../../../api/src/labels.ts";

export interface NodeState {
  /** Why no pod like this one would be placed on the node now; undefined: it would. */
  readonly drained: string | undefined;
  /** Kubernetes removes the pods of such a node from all Services, even if they still work. */
  readonly notReady: boolean;
}

/**
 * Taints for a state that passes. Kubernetes sets `node.kubernetes.io/disk-pressure` and others,
 * Cilium sets `node.cilium.io/agent-not-ready` while its agent restarts.
 */
const PASSING_TAINT = /^node\.kubernetes\.io\/|not-ready|uninitialized/;

/**
 * `tolerations`: those of a pod on the node. Autoscalers, Karpenter and the handlers of spot
 * instances taint a node before they drain it, each with a key of its own.
 */
export function nodeState(node: V1Node, tolerations: readonly V1Toleration[] = []): NodeState {
  const { spec, status } = node;
  const ready = status?.conditions?.find(({ type }) => type === "Ready");
  const taint = blockingTaint(node, tolerations, PASSING_TAINT);
  const tainted = taint && `has the taint ${taint.key}`;
  return {
    drained: spec?.unschedulable === true ? "is cordoned" : tainted,
    // A new node without the condition has no pods that were ever ready.
    notReady: ready?.status === "False" || ready?.status === "Unknown",
  };
}

/** `node`: undefined if the operator may not read nodes. */
export function zoneOf(pod: V1Pod, node: V1Node | undefined): string | undefined {
  return (node ?? pod).metadata?.labels?.[ZONE_LABEL];
}

/** A taint that keeps new pods away. By default only those of the condition Ready are ignored. */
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
 * After an outage of the API server, the controller manager may mark all nodes as not Ready until
 * its watches are back. That took 82 s, and in that time the Service would not follow a switchover.
 * Kubernetes evicts the pods after 300 s.
 */
const NOT_READY_GRACE_MS = 180_000;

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

/** Removes everything that the operator doesn't need: a node can have 50 KB. */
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
