import type {
  V1Container,
  V1ContainerPort,
  V1PodSpec,
  V1ServicePort,
  V1ServiceSpec,
} from "@kubernetes/client-node";
import { PROXIED_PORTS_LABEL } from "../../../api/src/labels.ts";
import { HTTP_PORT, PROXY_PORT_FIRST, type Spec } from "../../../crds/src/index.ts";
import { sidecarGet } from "./sidecar-tls.ts";
import type { ServedPorts } from "./served-ports.ts";
import { isTcp, masterContainerOf, userPodSpec } from "./user-pod.ts";

export interface ProxiedPort {
  /** The port on which the master listens. */
  readonly port: number;
  /** The port on which the sidecar listens and holds the master's replies back. */
  readonly proxyPort: number;
}

/** The TCP ports of the master's container; empty without `durability: OnReply`. */
export function proxiedPorts(spec: Spec): readonly ProxiedPort[] {
  if (spec.durability !== "OnReply") return [];
  return (masterContainerOf(spec)?.ports ?? []).filter(isTcp).map(({ containerPort }, index) => ({
    port: containerPort,
    proxyPort: PROXY_PORT_FIRST + index,
  }));
}

/** The kubelet calls the sidecar before it stops the master, unless the user has another hook. */
export function stopHook(spec: Spec, { lifecycle }: V1Container): Pick<V1Container, "lifecycle"> {
  if (spec.durability !== "OnReply") return {};
  const preStop = lifecycle?.preStop ?? { httpGet: sidecarGet(spec, "/v1/pre-stop") };
  return { lifecycle: { ...lifecycle, preStop } };
}

/** Why clients could bypass the sidecar; undefined: they can't. */
export function bypassError(spec: Spec): string | undefined {
  if (spec.durability !== "OnReply") return undefined;
  const { clusterIP, ports = [] }: V1ServiceSpec = spec.primaryService.spec;
  const why = "With durability: OnReply, clients must not bypass the sidecar.";
  if (clusterIP === "None")
    return `spec.primaryService.spec.clusterIP is None, so clients would connect to the pod itself. ${why} Remove clusterIP.`;
  if (masterContainerOf(spec)?.ports?.some(({ hostPort }) => hostPort !== undefined))
    return `spec.template.spec: a port of container ${spec.masterContainer} has a hostPort. ${why} Remove hostPort, and use the Service <name>-primary.`;
  const unknown = ports.find((port) => isUnlisted(port, userPodSpec(spec)));
  if (unknown === undefined) return undefined;
  return `spec.primaryService.spec.ports leads to port ${targetOf(unknown)}, which no container in spec.template.spec lists. ${why} Add it to the ports of the container that listens on it.`;
}

/**
 * A spec with a `bypassError`, without the parts of its Service that would bypass the sidecar.
 * `pod`: the primary's; undefined if its sidecar holds no replies.
 */
export function withoutBypass(spec: Spec, pod: V1PodSpec | undefined): Spec {
  const { clusterIP, ports, ...rest }: V1ServiceSpec = spec.primaryService.spec;
  const listed = ports?.filter((port) => pod === undefined || !isUnlisted(port, pod));
  const safe = {
    ...rest,
    ...(clusterIP === undefined || clusterIP === "None" ? {} : { clusterIP }),
    ...(listed === undefined ? {} : { ports: listed }),
  };
  return { ...spec, primaryService: { ...spec.primaryService, spec: safe } };
}

/** The master may listen on such a port, and the sidecar holds none of its replies. */
function isUnlisted(port: V1ServicePort, { containers, initContainers = [] }: V1PodSpec): boolean {
  const target = targetOf(port);
  const listed = [...containers, ...initContainers].flatMap((container) => container.ports ?? []);
  return isTcp(port) && target !== HTTP_PORT && !listed.some((each) => isTarget(each, target));
}

/** The labels of a pod from which `servedPorts` reads its ports. */
export function proxyLabels(spec: Spec): Readonly<Record<string, string>> {
  const ports = proxiedPorts(spec).map(({ port }) => port);
  return { [PROXIED_PORTS_LABEL]: ports.join("-") };
}

/**
 * Changes the ports of a Service so that they lead through the sidecar. `proxied`: the master's
 * ports that the pod's sidecar forwards. Leaves out ports of the master that it doesn't forward
 * yet.
 */
export function portsThroughProxy(
  ports: readonly V1ServicePort[],
  spec: Spec,
  { proxied, master = [] }: Pick<ServedPorts, "proxied" | "master">,
): readonly V1ServicePort[] {
  if (proxied.length === 0) return ports;
  const known = [...master, ...(masterContainerOf(spec)?.ports ?? [])];
  return ports.flatMap((port) => {
    if (!isTcp(port)) return port;
    const target = targetOf(port);
    const own = known.find((each) => isTarget(each, target));
    const index = proxied.findIndex((each) => each === (own?.containerPort ?? target));
    if (index >= 0) return { ...port, targetPort: PROXY_PORT_FIRST + index };
    return own === undefined ? port : [];
  });
}

/** The number or the name of a container's port. */
export function targetOf({ port, targetPort = port }: V1ServicePort): number | string {
  return targetPort;
}

export function isTarget(port: V1ContainerPort, target: number | string): boolean {
  return port.containerPort === target || port.name === target;
}
