import type { V1Pod, V1ServicePort, V1ServiceSpec } from "@kubernetes/client-node";
import type { MetaMasterCluster, Spec } from "../../../../crds/src/index.ts";
import { primaryOf, type Member } from "../../members/member.ts";
import { targetOf } from "../../objects/reply-proxy.ts";
import { servedPorts } from "../../objects/served-ports.ts";
import { isTcp } from "../../objects/user-pod.ts";

// `spec.primaryService.spec.ports` reaches clients without a new pod, so no canary can prove it.

export interface SafePorts {
  /** The cluster with the ports that the Service may get now. */
  readonly cluster: MetaMasterCluster;
  /** Why those are not the ports of the spec. */
  readonly problem: string | undefined;
}

/**
 * Returns the cluster with ports that are safe for its Service. Until the primary listens on each
 * new TCP target port of the spec, the result has `good`, the last ports that worked. If the
 * primary doesn't report its open ports, the spec's ports are accepted unchecked.
 */
export function safePorts(
  cluster: MetaMasterCluster,
  members: readonly Member[],
  good: readonly V1ServicePort[] | undefined,
): SafePorts {
  const { ports, ...rest }: V1ServiceSpec = cluster.spec.primaryService.spec;
  const known = new Set((good ?? []).map(targetOf));
  const added = (ports ?? []).filter((port) => isTcp(port) && !known.has(targetOf(port)));
  const primary = primaryOf(members);
  const open = primary?.report?.serving?.ports;
  const closed = added.find((port) => {
    if (primary === undefined) return true;
    const [number] = targetPorts([port], primary.pod);
    return open !== undefined && (number === undefined || !open.includes(number));
  });
  if (closed === undefined) return { cluster, problem: undefined };

  const spec = { ...rest, ...(good === undefined ? {} : { ports: good }) };
  const primaryService = { ...cluster.spec.primaryService, spec };
  return {
    cluster: { ...cluster, spec: { ...cluster.spec, primaryService } },
    problem:
      primary &&
      `spec.primaryService.spec.ports leads to port ${targetOf(closed)}, on which ${primary.name} doesn't listen. The Service keeps its previous ports. Correct targetPort, or let the master listen on it.`,
  };
}

/** Resolves a Service's TCP ports to port numbers of the pod. Unknown port names are left out. */
export function targetPorts(ports: readonly V1ServicePort[], { spec }: V1Pod): number[] {
  const listed = [...(spec?.containers ?? []), ...(spec?.initContainers ?? [])].flatMap(
    (container) => container.ports ?? [],
  );
  return ports
    .filter(isTcp)
    .map(targetOf)
    .flatMap((target) =>
      typeof target === "number"
        ? target
        : (listed.find(({ name }) => name === target)?.containerPort ?? []),
    );
}

/**
 * Returns a message if the canary's pod lacks a port that the Service needs and that the pod `good`
 * declares. Otherwise it returns undefined.
 */
export function missingPortError(spec: Spec, canary: V1Pod, good: V1Pod): string | undefined {
  const { ports }: V1ServiceSpec = spec.primaryService.spec;
  if (ports === undefined) {
    const [has, had] = [canary, good].map((pod) => (servedPorts(pod).master ?? []).length > 0);
    return had === true && has === false
      ? "the master's container lists no port, so the Service would have none"
      : undefined;
  }
  const lost = ports.find(
    (port) => targetPorts([port], canary).length < targetPorts([port], good).length,
  );
  return (
    lost && `no port has the name ${targetOf(lost)}, which spec.primaryService.spec.ports needs`
  );
}
